//! The `--s3-*` options as typed values. Their meaning is that of k3s's `--etcd-s3-*` options.
//!
//! No error repeats a value, because a URL may hold a password.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use golang::net_url;
use golang::url::split_host_port;
use transport::http_proxy::HttpProxy;

/// An option that is `None` falls back on the `AWS_*` variables, and then on its default.
#[derive(Clone, Debug)]
pub struct S3Options {
    pub bucket: Bucket,
    pub folder: Folder,
    pub endpoint: Option<Endpoint>,
    /// Paths of PEM files, or their content in base64, separated by spaces. If empty, the system's roots are trusted.
    pub endpoint_ca: String,
    pub region: Option<Region>,
    pub access_key: Option<Secret>,
    pub secret_key: Option<Secret>,
    pub session_token: Option<Secret>,
    pub skip_ssl_verify: bool,
    /// Whether an endpoint without a scheme is reached by plain HTTP.
    pub insecure: bool,
    /// The limit for one request.
    pub timeout: Duration,
    pub proxy: Proxy,
    pub bucket_lookup: BucketLookup,
}

impl S3Options {
    /// Returns the default options for `bucket`.
    pub fn new(bucket: Bucket) -> S3Options {
        S3Options {
            bucket,
            folder: Folder::default(),
            endpoint: None,
            endpoint_ca: String::new(),
            region: None,
            access_key: None,
            secret_key: None,
            session_token: None,
            skip_ssl_verify: false,
            insecure: false,
            timeout: Duration::from_secs(300),
            proxy: Proxy::FromEnvironment,
            bucket_lookup: BucketLookup::Auto,
        }
    }
}

impl fmt::Display for S3Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}", self.bucket.0)?;
        if self.folder.0.is_empty() { Ok(()) } else { write!(f, "/{}", self.folder.0) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket(pub(super) String);

impl FromStr for Bucket {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Bucket, &'static str> {
        if text.contains('/') {
            return Err(
                "expected only the bucket's name, without s3:// or a path; the path goes into --s3-folder",
            );
        }
        // Ceph writes the bucket of another tenant as `tenant:bucket`.
        let is_valid = is_made_of(text, "-._:") && text.starts_with(|c: char| c.is_ascii_alphanumeric());
        is_valid
            .then(|| Bucket(text.to_owned()))
            .ok_or("expected a name of letters, digits, dots and hyphens")
    }
}

/// A path in a bucket, without `/` at either end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Folder(pub(super) String);

impl FromStr for Folder {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Folder, &'static str> {
        let parts: Vec<&str> = text.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        if parts.contains(&"..") || text.contains(char::is_control) || text.contains("://") {
            return Err("expected a path within the bucket, such as clusters/eu-1");
        }
        Ok(Folder(parts.join("/")))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region(pub(super) String);

impl FromStr for Region {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Region, &'static str> {
        is_made_of(text, "-_.").then(|| Region(text.to_owned())).ok_or("expected a name such as eu-west-1")
    }
}

/// `host[:port]`, or an HTTP or HTTPS URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `None` if no scheme was given.
    pub(super) is_tls: Option<bool>,
    /// `host[:port]` in lowercase.
    pub(super) authority: String,
    /// Empty, or a path that begins with `/` and does not end with one.
    pub(super) path: String,
}

impl Endpoint {
    /// Returns the host. An IPv6 address has no brackets.
    pub(super) fn host(&self) -> &str {
        split_host_port(&self.authority).map_or(self.authority.trim_matches(['[', ']']), |(host, _)| host)
    }
}

impl FromStr for Endpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Endpoint, &'static str> {
        const EXPECTED: &str = "expected host, host:port or a URL, such as https://s3.example.com:9000";
        if text.contains('@') {
            return Err("expected an address without credentials; give those in AWS_* variables or a file");
        }
        let (is_tls, rest) = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
            Some(_) => return Err(EXPECTED),
            None => (None, text),
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let endpoint = Endpoint {
            is_tls,
            authority: authority.to_ascii_lowercase(),
            path: path.trim_end_matches('/').to_owned(),
        };
        let has_valid_port = split_host_port(authority).is_none_or(|(_, port)| port.parse::<u16>().is_ok());
        let is_valid = is_made_of(rest, "-._:[]/") && !endpoint.host().is_empty() && has_valid_port;
        (is_valid && net_url::parse(&format!("http://{rest}")).is_ok()).then_some(endpoint).ok_or(EXPECTED)
    }
}

#[derive(Clone, Debug)]
pub enum Proxy {
    /// `HTTPS_PROXY` or `HTTP_PROXY`, and `NO_PROXY`.
    FromEnvironment,
    None,
    /// Used for every endpoint, even on this machine.
    Fixed(HttpProxy),
}

impl FromStr for Proxy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Proxy, &'static str> {
        if text == "none" {
            return Ok(Proxy::None);
        }
        let proxy = text.starts_with("http://").then(|| HttpProxy::for_http("--s3-proxy", text, ""));
        proxy
            .flatten()
            .map(Proxy::Fixed)
            .ok_or("expected none, or a URL such as http://proxy.example.com:3128")
    }
}

/// Where a request names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketLookup {
    /// `Dns` for the services that prefer it, otherwise `Path`.
    Auto,
    /// `https://bucket.host/key`
    Dns,
    /// `https://host/bucket/key`
    Path,
}

impl FromStr for BucketLookup {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<BucketLookup, &'static str> {
        match text.to_ascii_lowercase().as_str() {
            "auto" => Ok(BucketLookup::Auto),
            "dns" => Ok(BucketLookup::Dns),
            "path" => Ok(BucketLookup::Path),
            _ => Err("expected auto, dns or path"),
        }
    }
}

/// A key or a token. It is valid in an HTTP header, and `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub(super) String);

impl FromStr for Secret {
    type Err = &'static str;

    /// Drops surrounding white space, because a value from a Kubernetes Secret often ends in a line break.
    fn from_str(text: &str) -> Result<Secret, &'static str> {
        let text = text.trim();
        let is_valid = !text.is_empty() && !text.contains(char::is_control) && text.is_ascii();
        is_valid.then(|| Secret(text.to_owned())).ok_or("expected one line of ASCII characters")
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(transport::redact::MASK)
    }
}

/// Returns whether `text` is not empty, and has only ASCII letters, digits and `others`.
fn is_made_of(text: &str, others: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}
