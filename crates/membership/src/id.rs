//! Member and cluster ids, as etcd derives them (formats: `server/etcdserver/api/membership`).

use std::fmt;

use sha1::{Digest, Sha1};

/// The id of a member. It is never 0, which means "none" on the wire. Printed in hex without leading zeros,
/// as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl MemberId {
    /// Derives the id of an initial member: the first eight bytes of the SHA-1 of its sorted peer URLs and
    /// the cluster token.
    pub fn at_bootstrap(peer_urls: &[String], token: &str) -> MemberId {
        MemberId::from_parts(peer_urls, token.as_bytes(), b"")
    }

    /// Derives the id of a member added at run time. `unix_secs` is the time of the request.
    pub fn at_run_time(peer_urls: &[String], unix_secs: u64) -> MemberId {
        MemberId::from_parts(peer_urls, b"", unix_secs.to_string().as_bytes())
    }

    fn from_parts(peer_urls: &[String], token: &[u8], time: &[u8]) -> MemberId {
        let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
        urls.sort_unstable();
        let mut hash = Sha1::new();
        for url in urls {
            hash.update(url.as_bytes());
        }
        hash.update(token);
        hash.update(time);
        MemberId(first_eight(&hash.finalize()))
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The id of a cluster, derived from its initial members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// Returns the first eight bytes of the SHA-1 of the sorted ids, each encoded as eight bytes.
    pub fn of(members: impl IntoIterator<Item = MemberId>) -> ClusterId {
        let mut ids: Vec<MemberId> = members.into_iter().collect();
        ids.sort_unstable();
        let mut hash = Sha1::new();
        for id in ids {
            hash.update(id.0.to_be_bytes());
        }
        ClusterId(first_eight(&hash.finalize()))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

fn first_eight(digest: &[u8]) -> u64 {
    u64::from_be_bytes(digest[..8].try_into().expect("a SHA-1 digest has 20 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected ids are those of etcd 3.7.3 started with default flags.
    #[test]
    fn ids_of_the_default_member_are_etcds() {
        let id = MemberId::at_bootstrap(&["http://localhost:2380".to_owned()], "etcd-cluster");
        assert_eq!(id.to_string(), "8e9e05c52164694d");
        assert_eq!(ClusterId::of([id]).to_string(), "cdf818194e3a8c32");
    }

    #[test]
    fn order_of_urls_does_not_matter() {
        let a = ["http://a:1".to_owned(), "http://b:1".to_owned()];
        let b = ["http://b:1".to_owned(), "http://a:1".to_owned()];
        assert_eq!(MemberId::at_bootstrap(&a, "t"), MemberId::at_bootstrap(&b, "t"));
    }
}
