//! Decides whether a request comes from the operator's own page.
//!
//! Other users of the machine can reach the port, and so can every site that is open in the operator's browser.
//! The token keeps both out. The checks of `Host` and `Origin` also stop a site that has learned the token.

use std::io;

use hyper::header::{HOST, ORIGIN};
use hyper::{Method, Request, StatusCode};
use rustix::rand::{GetRandomFlags, getrandom};

const TOKEN_BYTES: usize = 16;

/// The names that no DNS server can point at another site. Any port is accepted, because a tunnel may change it.
const LOOPBACK_NAMES: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

pub struct Guard {
    token: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Host,
    Origin,
    Token,
    Method,
}

impl Refusal {
    pub fn status(self) -> StatusCode {
        match self {
            Refusal::Host | Refusal::Origin | Refusal::Token => StatusCode::FORBIDDEN,
            Refusal::Method => StatusCode::METHOD_NOT_ALLOWED,
        }
    }

    pub fn message(self) -> &'static str {
        match self {
            Refusal::Host => {
                "This page is served only as 127.0.0.1 or localhost. Forward its port to your machine."
            }
            Refusal::Origin => "Other sites may not use this page.",
            Refusal::Token => {
                "Open the whole address that \"etcdctl ui\" printed. Each start makes a new one."
            }
            Refusal::Method => "This page is read-only, and accepts only GET.",
        }
    }
}

impl Guard {
    pub fn with_random_token() -> io::Result<Guard> {
        let mut bytes = [0; TOKEN_BYTES];
        let mut filled = 0;
        while filled < bytes.len() {
            filled += getrandom(&mut bytes[filled..], GetRandomFlags::empty())?;
        }
        Ok(Guard { token: bytes.iter().map(|byte| format!("{byte:02x}")).collect() })
    }

    /// Returns the path of the page.
    pub fn path(&self) -> String {
        format!("/{}/", self.token)
    }

    /// Returns the part of the request's path that follows the token.
    pub fn admit<'r, B>(&self, request: &'r Request<B>) -> Result<&'r str, Refusal> {
        let headers = request.headers();
        let mut hosts = headers.get_all(HOST).iter();
        let host = match (hosts.next().map(|host| host.to_str()), hosts.next(), request.uri().authority()) {
            (Some(Ok(host)), None, None) if is_loopback(host) => host,
            _ => return Err(Refusal::Host),
        };
        let own_origin = format!("http://{host}");
        let has = |name: &str, value: &str| headers.get(name).is_some_and(|found| found == value);
        // Browsers send no Origin for scripts and images. A link from another site may open the page.
        let is_embedded = (has("sec-fetch-site", "cross-site") || has("sec-fetch-site", "same-site"))
            && !has("sec-fetch-dest", "document");
        if is_embedded || headers.get_all(ORIGIN).iter().any(|origin| origin != own_origin.as_str()) {
            return Err(Refusal::Origin);
        }
        let path = request.uri().path().strip_prefix('/').unwrap_or_default();
        let (token, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
        if !equal_in_constant_time(token.as_bytes(), self.token.as_bytes()) {
            return Err(Refusal::Token);
        }
        if request.method() != Method::GET {
            return Err(Refusal::Method);
        }
        Ok(rest)
    }
}

fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    LOOPBACK_NAMES.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Compares all bytes, so that the time of a refusal does not reveal how many of them were right.
fn equal_in_constant_time(a: &[u8], b: &[u8]) -> bool {
    let difference = a.iter().zip(b).fold(0, |all, (a, b)| std::hint::black_box(all | (a ^ b)));
    a.len() == b.len() && difference == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: (&str, &str) = ("host", "127.0.0.1:8080");

    fn admit(method: &str, target: &str, headers: &[(&str, &str)]) -> Result<String, Refusal> {
        let start = Request::builder().method(method).uri(target);
        let request = headers.iter().fold(start, |request, (name, value)| request.header(*name, *value));
        Guard { token: "abcd".to_owned() }.admit(&request.body(()).unwrap()).map(str::to_owned)
    }

    #[test]
    fn only_the_whole_token_opens_a_path() {
        assert_eq!(admit("GET", "/abcd/api/keys?prefix=a", &[LOCAL]).unwrap(), "/api/keys");
        assert_eq!(admit("GET", "/abcd", &[LOCAL]).unwrap(), "");
        for target in ["/", "*", "//abcd/", "/abc/", "/abcde/", "/abce/", "/ABCD/", "/x/abcd/", "/?abcd"] {
            assert_eq!(admit("GET", target, &[LOCAL]), Err(Refusal::Token), "{target}");
        }
    }

    #[test]
    fn tokens_are_long_and_differ() {
        let [a, b] = [(); 2].map(|()| Guard::with_random_token().unwrap().token);
        assert!(a.len() == 32 && a != b);
    }

    #[test]
    fn the_host_must_be_loopback_on_any_port() {
        for host in ["127.0.0.1:1", "localhost:9000", "LOCALHOST", "[::1]:80", "[::1]"] {
            assert!(admit("GET", "/abcd/", &[("host", host)]).is_ok(), "{host}");
        }
        for host in
            ["", "a.test:80", "localhost.a.test", "127.0.0.1.a.test:80", "localhost:80@a.test", "localhost:"]
        {
            assert_eq!(admit("GET", "/abcd/", &[("host", host)]), Err(Refusal::Host), "{host}");
        }
        assert_eq!(admit("GET", "/abcd/", &[]), Err(Refusal::Host));
        assert_eq!(admit("GET", "/abcd/", &[LOCAL, ("host", "a.test")]), Err(Refusal::Host));
        assert_eq!(admit("GET", "http://a.test/abcd/", &[LOCAL]), Err(Refusal::Host));
    }

    #[test]
    fn other_sites_may_only_link_to_the_page() {
        assert!(admit("GET", "/abcd/", &[LOCAL, ("origin", "http://127.0.0.1:8080")]).is_ok());
        for origin in ["null", "http://a.test", "http://127.0.0.1:8081", "https://127.0.0.1:8080"] {
            assert_eq!(
                admit("GET", "/abcd/", &[LOCAL, ("origin", origin)]),
                Err(Refusal::Origin),
                "{origin}"
            );
        }
        for site in ["cross-site", "same-site"] {
            let load =
                |kind| admit("GET", "/abcd/", &[LOCAL, ("sec-fetch-site", site), ("sec-fetch-dest", kind)]);
            assert!(load("document").is_ok());
            for kind in ["script", "iframe", "image", "empty"] {
                assert_eq!(load(kind), Err(Refusal::Origin), "{site} {kind}");
            }
        }
    }

    #[test]
    fn only_get_is_served() {
        for method in ["POST", "PUT", "DELETE", "PATCH", "OPTIONS", "HEAD"] {
            assert_eq!(admit(method, "/abcd/", &[LOCAL]), Err(Refusal::Method), "{method}");
        }
    }
}
