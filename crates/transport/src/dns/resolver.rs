//! A DNS client for the name servers in `/etc/resolv.conf`.
//!
//! `hickory-resolver` would add 40 crates, among them a cache and Unicode's tables for international names.
//! Only SRV and PTR records are queried here, and the search order and error texts must be Go's.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::message::{Answer, Kind, Record, Service, Unusable, parse, query};

const RESOLVER_FILE: &str = "/etc/resolv.conf";
const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";
const PORT: u16 = 53;

/// Time limit for one query to one server. Source (also of the next two): the defaults in resolv.conf(5).
const TIMEOUT: Duration = Duration::from_secs(5);
const ROUNDS: usize = 2;
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: usize = 15;
const NAME_BYTES_MAX: usize = 253;

const UDP_ANSWER_BYTES_MAX: usize = 4096;

/// The name servers to query, and the search domains for short names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolver {
    servers: Vec<SocketAddr>,
    search: Vec<String>,
    /// Names with fewer dots are tried in the search domains first.
    ndots: usize,
}

impl Resolver {
    /// Reads this machine's current configuration. An unreadable file counts as empty.
    pub fn of_this_machine() -> Resolver {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        Resolver::parse_config(&read(RESOLVER_FILE), read(HOST_NAME_FILE).trim())
    }

    pub fn of(servers: Vec<SocketAddr>) -> Resolver {
        Resolver { servers, search: Vec::new(), ndots: 1 }
    }

    /// Parses a resolv.conf file. The name server defaults to localhost, and the search domain to the domain
    /// of `host_name`. Source: resolv.conf(5), and Go's `net/dnsconfig_unix.go` for the defaults.
    fn parse_config(text: &str, host_name: &str) -> Resolver {
        let mut resolver = Resolver::of(Vec::new());
        let mut search: Option<Vec<String>> = None;
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    let address = words.next().and_then(|word| word.parse().ok());
                    resolver.servers.extend(address.map(|address| SocketAddr::new(address, PORT)));
                }
                // The last `domain` or `search` line wins.
                Some("domain") => search = Some(words.take(1).map(str::to_owned).collect()),
                Some("search") => search = Some(words.map(str::to_owned).collect()),
                Some("options") => {
                    let mut ndots =
                        words.filter_map(|word| word.strip_prefix("ndots:")?.parse::<usize>().ok());
                    resolver.ndots = ndots.next_back().map_or(resolver.ndots, |ndots| ndots.min(NDOTS_MAX));
                }
                _ => {}
            }
        }
        let own_domain = || host_name.split_once('.').map(|(_, domain)| domain.to_owned());
        resolver.search = search.unwrap_or_else(|| own_domain().into_iter().collect());
        resolver.search.retain(|domain| !domain.trim_matches('.').is_empty());
        if resolver.servers.is_empty() {
            let this_machine = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
            resolver.servers = this_machine.map(|address| SocketAddr::new(address, PORT)).to_vec();
        }
        resolver
    }

    /// Returns the full names to try, in order. A name with a trailing dot gets no search domain.
    fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(whole) = name.strip_suffix('.') {
            return vec![whole.to_owned()];
        }
        let searched = self.search.iter().map(|domain| format!("{name}.{}", domain.trim_matches('.')));
        let mut candidates: Vec<String> = searched.filter(|name| name.len() <= NAME_BYTES_MAX).collect();
        let is_long = name.matches('.').count() >= self.ndots;
        candidates.insert(if is_long { 0 } else { candidates.len() }, name.to_owned());
        candidates
    }

    /// Looks up SRV records and sorts them by priority. Compat: like Go's `net.LookupSRV`, except that Go
    /// shuffles records of equal priority by weight. Here they are sorted by weight, then by name.
    ///
    /// # Errors
    /// Fails if there is no record or no name server responds. The error includes the queried name.
    pub async fn services(&self, service: &str, domain: &str) -> io::Result<Vec<Service>> {
        let name = format!("_{service}._tcp.{domain}");
        let mut why = "no such host".to_owned();
        for candidate in self.candidates(&name) {
            match self.records(&candidate, Kind::Service).await {
                Ok(records) => {
                    let mut services = services_of(records.unwrap_or_default());
                    if !services.is_empty() {
                        services.sort();
                        return Ok(services);
                    }
                }
                Err(error) => why = error.to_string(),
            }
        }
        Err(io::Error::other(format!("lookup {name}: {why}")))
    }

    /// Looks up the client endpoints of a domain, each with its URL scheme. `name` is the value of
    /// `--discovery-srv-name`. Source: etcd `client/pkg/srv/srv.go`, `GetClient`.
    ///
    /// # Errors
    /// Fails only if the lookups for both schemes fail.
    pub async fn client_services(
        &self,
        domain: &str,
        name: &str,
    ) -> Result<Vec<(&'static str, Service)>, String> {
        let suffix = if name.is_empty() { String::new() } else { format!("-{name}") };
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        for (scheme, service) in [("https", "etcd-client-ssl"), ("http", "etcd-client")] {
            match self.services(&format!("{service}{suffix}"), domain).await {
                Ok(services) => found.extend(services.into_iter().map(|service| (scheme, service))),
                Err(error) => errors.push(error.to_string()),
            }
        }
        if found.is_empty() { Err(format!("dns lookup errors: {}", errors.join(" and "))) } else { Ok(found) }
    }

    /// Queries the servers in order until one responds. Returns `None` if the name does not exist.
    pub(super) async fn records(&self, name: &str, kind: Kind) -> io::Result<Option<Vec<Record>>> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no name server is known");
        for _ in 0..ROUNDS {
            for server in self.servers.iter().take(SERVERS_MAX) {
                match timeout(TIMEOUT, query_server(*server, name, kind)).await {
                    Ok(Ok(records)) => return Ok(records),
                    Ok(Err(error)) => last = error,
                    Err(_) => last = io::Error::new(io::ErrorKind::TimedOut, "i/o timeout"),
                }
            }
        }
        Err(last)
    }
}

fn services_of(records: Vec<Record>) -> Vec<Service> {
    let service = |record| match record {
        Record::Service(service) => Some(service),
        Record::Name(_) => None,
    };
    records.into_iter().filter_map(service).collect()
}

async fn query_server(server: SocketAddr, name: &str, kind: Kind) -> io::Result<Option<Vec<Record>>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    // A connected socket drops datagrams from other senders.
    socket.connect(server).await?;
    // Derive a random id from the hasher's random keys. The source port is random too.
    let id = RandomState::new().hash_one(()) as u16;
    let Some(query) = query(id, name, kind) else { return Ok(None) };
    socket.send(&query).await?;
    let mut buffer = vec![0; UDP_ANSWER_BYTES_MAX];
    loop {
        let len = socket.recv(&mut buffer).await?;
        match parse(&buffer[..len], id, kind) {
            Ok(Answer::Records(records)) => return Ok(Some(records)),
            Ok(Answer::NoSuchName) => return Ok(None),
            Ok(Answer::Truncated) => return query_over_tcp(server, &query, id, kind).await,
            // Keep waiting for the response to this query.
            Err(Unusable::Foreign) => {}
            Err(unusable) => return Err(unusable.into()),
        }
    }
}

async fn query_over_tcp(
    server: SocketAddr,
    query: &[u8],
    id: u16,
    kind: Kind,
) -> io::Result<Option<Vec<Record>>> {
    let mut stream = TcpStream::connect(server).await?;
    let len = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&len.to_be_bytes(), query].concat()).await?;
    let len = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(len)];
    stream.read_exact(&mut answer).await?;
    match parse(&answer, id, kind)? {
        Answer::Records(records) => Ok(Some(records)),
        Answer::NoSuchName => Ok(None),
        Answer::Truncated => Err(Unusable::Malformed.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::message::tests::{answer, names};
    use super::*;

    #[test]
    fn the_machines_name_servers() {
        let found =
            Resolver::parse_config("nameserver 10.0.0.1\nnameserver fe80::1\nnameserver no\n", "host");
        let servers = ["10.0.0.1:53", "[fe80::1]:53"].map(|address| address.parse().unwrap());
        assert_eq!(found, Resolver::of(servers.to_vec()));
        let servers = ["127.0.0.1:53", "[::1]:53"].map(|address| address.parse().unwrap());
        assert_eq!(Resolver::parse_config("", "host"), Resolver::of(servers.to_vec()));
    }

    #[test]
    fn short_names_are_looked_for_in_the_machines_domains() {
        let pod = "search default.svc.cluster.local svc.cluster.local. \noptions ndots:5 timeout:1\n";
        let pod = Resolver::parse_config(pod, "pod");
        let in_pod =
            ["_x._tcp.etcd.default.svc.cluster.local", "_x._tcp.etcd.svc.cluster.local", "_x._tcp.etcd"];
        assert_eq!(pod.candidates("_x._tcp.etcd"), in_pod);
        assert_eq!(pod.candidates("_x._tcp.a.b.c.d")[0], "_x._tcp.a.b.c.d");
        assert_eq!(pod.candidates("_x._tcp.etcd."), ["_x._tcp.etcd"]);
        let host = Resolver::parse_config("", "m1.example.org");
        assert_eq!(host.candidates("_x._tcp.etcd"), ["_x._tcp.etcd", "_x._tcp.etcd.example.org"]);
        let host = Resolver::parse_config("search a b\ndomain c\n", "m1.example.org");
        assert_eq!(host.candidates("x"), ["x.c", "x"]);
    }

    #[tokio::test]
    async fn a_name_server_is_asked_again_by_tcp_when_the_answer_is_too_long() {
        let tcp = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = tcp.local_addr().unwrap();
        let udp = UdpSocket::bind(server).await.unwrap();
        let resolver = Resolver::of(vec![server]);
        let serving = async {
            let mut buffer = [0; 512];
            let (len, from) = udp.recv_from(&mut buffer).await.unwrap();
            let mut short = buffer[..len].to_vec();
            udp.send_to(b"noise", from).await.unwrap();
            short[2] |= 0x82;
            udp.send_to(&short, from).await.unwrap();
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut asked = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut asked).await.unwrap();
            let whole = answer(&asked, &names(&["a.example"]));
            stream.write_all(&(whole.len() as u16).to_be_bytes()).await.unwrap();
            stream.write_all(&whole).await.unwrap();
        };
        let (records, ()) = tokio::join!(resolver.records("x.example", Kind::Name), serving);
        assert_eq!(records.unwrap(), Some(names(&["a.example"])));
    }

    #[tokio::test]
    async fn services_are_sorted() {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let resolver = Resolver::of(vec![udp.local_addr().unwrap()]);
        let service =
            |priority, target: &str| Service { priority, weight: 0, target: target.to_owned(), port: 2380 };
        let offered = [service(2, "c.example"), service(1, "b.example"), service(1, "a.example")];
        let serving = async {
            let mut buffer = [0; 512];
            for services in [&offered[..], &[]] {
                let (len, from) = udp.recv_from(&mut buffer).await.unwrap();
                let records: Vec<Record> = services.iter().cloned().map(Record::Service).collect();
                udp.send_to(&answer(&buffer[..len], &records), from).await.unwrap();
            }
        };
        let asking = async {
            let found = resolver.services("etcd-server", "example").await.unwrap();
            let none = resolver.services("etcd-server-ssl", "example").await.unwrap_err().to_string();
            (found, none)
        };
        let ((found, none), ()) = tokio::join!(asking, serving);
        assert_eq!(found, [offered[2].clone(), offered[1].clone(), offered[0].clone()]);
        assert_eq!(none, "lookup _etcd-server-ssl._tcp.example: no such host");
    }
}
