//! Hosts that are dialled directly: this machine, and those in `NO_PROXY`.
//!
//! hyper-util's `Matcher` differs from Go: it supports no ports in the list, and sends loopback addresses to
//! the proxy.
//!
//! Source: `golang.org/x/net/http/httpproxy`. Names are compared as text and never resolved.

use std::net::IpAddr;

use golang::url::split_host_port;

#[derive(Clone)]
pub(super) struct Exceptions(Vec<Rule>);

#[derive(Clone)]
struct Rule {
    hosts: Hosts,
    /// Empty for any port.
    port: String,
}

#[derive(Clone)]
enum Hosts {
    All,
    Address(IpAddr),
    Network {
        base: IpAddr,
        prefix_bits: u32,
    },
    /// A name and its subdomains.
    Domain(String),
    Subdomains(String),
}

impl Exceptions {
    /// Reads a comma-separated list. Malformed entries match no host.
    pub fn parse(list: &str) -> Exceptions {
        Exceptions(list.to_lowercase().split(',').filter_map(|entry| Rule::parse(entry.trim())).collect())
    }

    pub fn contains(&self, host: &str, port: &str) -> bool {
        let host = host.to_lowercase();
        let address = host.split('%').next().and_then(parse_address);
        let is_local = host.is_empty() || host == "localhost" || address.is_some_and(|it| it.is_loopback());
        let mut rules = self.0.iter().filter(|rule| rule.port.is_empty() || rule.port == port);
        is_local || rules.any(|rule| rule.hosts.contains(&host, address))
    }
}

impl Rule {
    fn parse(entry: &str) -> Option<Rule> {
        let (host, port) = split_host_port(entry).unwrap_or((entry, ""));
        let hosts = if entry == "*" {
            Hosts::All
        } else if let Some((base, bits)) = host.split_once('/') {
            Hosts::Network { base: base.parse().ok()?, prefix_bits: bits.parse().ok()? }
        } else if let Some(address) = parse_address(host) {
            Hosts::Address(address)
        } else if let Some(domain) = host.strip_prefix("*.").or_else(|| host.strip_prefix('.')) {
            Hosts::Subdomains(domain.to_owned())
        } else {
            Hosts::Domain(host.to_owned())
        };
        (!host.is_empty()).then(|| Rule { hosts, port: port.to_owned() })
    }
}

impl Hosts {
    /// Returns whether `host` matches. `address` is set if `host` is an IP address.
    fn contains(&self, host: &str, address: Option<IpAddr>) -> bool {
        let is_below =
            |domain: &str| address.is_none() && host.strip_suffix(domain).is_some_and(|it| it.ends_with('.'));
        match self {
            Hosts::All => true,
            Hosts::Address(listed) => address == Some(*listed),
            Hosts::Network { base, prefix_bits } => address
                .and_then(|address| common_bits(*base, address))
                .is_some_and(|bits| bits >= *prefix_bits),
            Hosts::Domain(domain) => host == domain || is_below(domain),
            Hosts::Subdomains(domain) => is_below(domain),
        }
    }
}

fn parse_address(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|address: IpAddr| address.to_canonical())
}

/// Returns the length of the common prefix, or `None` if the families differ.
fn common_bits(a: IpAddr, b: IpAddr) -> Option<u32> {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        (IpAddr::V6(a), IpAddr::V6(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Source: the documentation of Go's `httpproxy.Config`.
    #[test]
    fn no_proxy_matches_as_in_go() {
        for (list, direct, proxied) in [
            ("", "localhost 127.0.0.9 ::1", "a.example a.example. 10.0.0.1"),
            ("x, *", "a.example 10.0.0.1", ""),
            (" A.example ,", "a.example m.A.example", "ba.example example a.example."),
            (".a.example,*.b.example", "m.a.example m.b.example", "a.example b.example"),
            ("a.example:2379,b.example:80,:2379", "a.example", "b.example"),
            ("10.0.0.1,10.0.0.2:80,0.0.3", "10.0.0.1 ::ffff:10.0.0.1", "10.0.0.2 10.0.0.3"),
            ("10.1.2.3/15,10.9.0.1/33", "10.0.0.1 10.1.255.255", "10.2.0.0 10.9.0.1 a00::"),
            ("fd00::/8,fe80::1,[fe80::2]:2379", "fdff::1 fe80::1%eth0 fe80::2", "fc00::1 fe80::3"),
        ] {
            for (hosts, expected) in [(direct, true), (proxied, false)] {
                for host in hosts.split_whitespace() {
                    assert_eq!(
                        Exceptions::parse(list).contains(host, "2379"),
                        expected,
                        "{host} in {list:?}"
                    );
                }
            }
        }
    }
}
