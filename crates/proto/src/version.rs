//! The release of etcd whose API, files and peer protocol these messages describe.

/// Reported by the server, by `etcdctl` and by `etcdutl`.
pub const RELEASE: &str = "3.7.5";

/// Major and minor version of [`RELEASE`], sent with each client call. Source: etcd `api/version`.
pub const API: &str = "3.7";

/// The `User-Agent` header of our client.
pub const USER_AGENT: &str = "kelson/3.7.5";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_texts_name_the_same_release() {
        assert!(RELEASE.starts_with(&format!("{API}.")));
        assert_eq!(USER_AGENT, format!("kelson/{RELEASE}"));
    }
}
