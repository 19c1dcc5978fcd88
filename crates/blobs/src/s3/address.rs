//! Derives the bucket's URL and region from the options and the `AWS_*` variables.

use std::net::IpAddr;

use url::Url;

use super::credentials::Profile;
use super::options::{BucketLookup, Endpoint, Region, S3Options};
use super::variables::Variables;

/// k3s's default endpoint. It stands for the endpoint of the bucket's region.
const AMAZON: &str = "s3.amazonaws.com";
const DEFAULT_REGION: &str = "us-east-1";
/// Services for which `auto` names the bucket in the host.
const DNS_STYLE_DOMAINS: [&str; 3] = [".amazonaws.com", ".amazonaws.com.cn", ".aliyuncs.com"];

pub struct Address {
    /// An object's URL is this, a `/` and its key.
    pub bucket_url: Url,
    pub region: String,
}

impl Address {
    pub fn resolve(options: &S3Options, variables: &Variables) -> Result<Address, String> {
        let mut endpoint = match &options.endpoint {
            Some(endpoint) => endpoint.clone(),
            None => variables
                .parse(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])?
                .map_or_else(|| AMAZON.parse(), Ok)?,
        };
        let region = match &options.region {
            Some(region) => Some(region.clone()),
            None => variables.parse(&["AWS_REGION", "AWS_DEFAULT_REGION"])?,
        };
        let region =
            region.or_else(|| region_in(endpoint.host())).or_else(|| Profile::of(variables).region());
        let region = region.map_or(DEFAULT_REGION.to_owned(), |region| region.0);
        if endpoint.authority == AMAZON {
            endpoint.authority = amazon_host("s3", &region);
        }
        let bucket = &options.bucket.0;
        match lookup(options.bucket_lookup, &endpoint, bucket) {
            BucketLookup::Dns => endpoint.authority = format!("{bucket}.{}", endpoint.authority),
            _ => endpoint.path = format!("{}/{bucket}", endpoint.path),
        }
        let bucket_url = url_of(&endpoint, !options.insecure).ok_or_else(|| {
            format!(
                "{} is no valid host: check --s3-endpoint and --s3-bucket-lookup-type",
                endpoint.authority
            )
        })?;
        Ok(Address { bucket_url, region })
    }
}

pub fn url_of(endpoint: &Endpoint, is_tls_by_default: bool) -> Option<Url> {
    let scheme = if endpoint.is_tls.unwrap_or(is_tls_by_default) { "https" } else { "http" };
    Url::parse(&format!("{scheme}://{}{}", endpoint.authority, endpoint.path)).ok()
}

pub fn amazon_host(service: &str, region: &str) -> String {
    format!("{service}.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

/// Returns the region in a host such as `s3.eu-west-1.amazonaws.com`.
fn region_in(host: &str) -> Option<Region> {
    let labels = host.trim_end_matches(".cn").strip_suffix(".amazonaws.com")?.trim_end_matches(".vpce");
    labels.rsplit_once('.')?.1.parse().ok()
}

fn lookup(wanted: BucketLookup, endpoint: &Endpoint, bucket: &str) -> BucketLookup {
    // A wildcard certificate does not cover a bucket with dots.
    let is_label = bucket.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let prefers_dns = DNS_STYLE_DOMAINS.iter().any(|domain| endpoint.host().ends_with(domain));
    match wanted {
        _ if endpoint.host().parse::<IpAddr>().is_ok() => BucketLookup::Path,
        BucketLookup::Auto if is_label && prefers_dns => BucketLookup::Dns,
        BucketLookup::Auto => BucketLookup::Path,
        wanted => wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(change: impl FnOnce(&mut S3Options), variables: &[(&str, &str)]) -> String {
        let mut options = S3Options::new("b".parse().unwrap());
        change(&mut options);
        let address = Address::resolve(&options, &Variables::of(variables));
        address.map_or_else(|why| why, |address| format!("{} {}", address.bucket_url, address.region))
    }

    /// Resolving opens no connection.
    #[test]
    fn options_win_over_variables_and_those_over_defaults() {
        let at = |endpoint: &'static str| move |it: &mut S3Options| it.endpoint = endpoint.parse().ok();
        let variables = [("AWS_ENDPOINT_URL", "http://example.com:9000/"), ("AWS_DEFAULT_REGION", "r")];
        assert_eq!(resolve(|_| (), &[]), "https://b.s3.us-east-1.amazonaws.com/ us-east-1");
        assert_eq!(resolve(|_| (), &variables), "http://example.com:9000/b r");
        assert_eq!(resolve(at("S3.example.com:443"), &variables), "https://s3.example.com/b r");
        assert_eq!(resolve(at("http://[::1]:9/s3"), &[]), "http://[::1]:9/s3/b us-east-1");
        assert_eq!(
            resolve(at("s3.eu-west-1.amazonaws.com"), &[]),
            "https://b.s3.eu-west-1.amazonaws.com/ eu-west-1"
        );
        assert_eq!(
            resolve(|it| it.bucket = "a.b".parse().unwrap(), &[("AWS_REGION", "cn-north-1")]),
            "https://s3.cn-north-1.amazonaws.com.cn/a.b cn-north-1"
        );
        let by_dns = |it: &mut S3Options| (it.bucket_lookup, it.insecure) = (BucketLookup::Dns, true);
        assert_eq!(
            resolve(by_dns, &[("AWS_ENDPOINT_URL_S3", "example.com")]),
            "http://b.example.com/ us-east-1"
        );
        assert!(resolve(at("10.0.0.256"), &[]).contains("no valid host"));
        assert!(resolve(|_| (), &[("AWS_REGION", "a b")]).starts_with("invalid AWS_REGION"));
    }
}
