//! A bucket's address and keys, and a small S3 client that shares no code with the product.

use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use jiff::Timestamp;

use super::Relay;
use crate::failure::{During, OrFail, Outcome};
use crate::http::{Client, Response};
use crate::member::Url;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Bucket {
    pub endpoint: Url,
    pub name: String,
    pub region: String,
    pub access_key: String,
    pub secret_key: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    pub size_bytes: u64,
}

impl Bucket {
    /// Returns the same bucket at the relay's address.
    pub fn through(&self, relay: &Relay) -> Bucket {
        Bucket { endpoint: relay.url, ..self.clone() }
    }

    /// Returns the variables with which `etcd`, `etcdctl` and `etcdutl` use `folder` of this bucket.
    pub fn variables(&self, folder: &str) -> Vec<(&'static str, String)> {
        vec![
            ("ETCD_S3_BUCKET", self.name.clone()),
            ("ETCD_S3_FOLDER", folder.to_owned()),
            ("ETCD_S3_ENDPOINT", self.endpoint.address.to_string()),
            ("ETCD_S3_INSECURE", "true".to_owned()),
            ("ETCD_S3_REGION", self.region.clone()),
            ("AWS_ACCESS_KEY_ID", self.access_key.clone()),
            ("AWS_SECRET_ACCESS_KEY", self.secret_key.clone()),
            ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
        ]
    }

    pub(super) fn create(&self) -> Outcome {
        self.send("PUT", "", &[], b"").map(drop)
    }

    pub fn put(&self, key: &str, content: &[u8]) -> Outcome {
        self.send("PUT", key, &[], content).map(drop)
    }

    pub fn get(&self, key: &str) -> Outcome<Vec<u8>> {
        Ok(self.send("GET", key, &[], b"")?.body)
    }

    pub fn delete(&self, key: &str) -> Outcome {
        self.send("DELETE", key, &[], b"").map(drop)
    }

    /// Returns the objects whose keys begin with `prefix`, in key order.
    pub fn list(&self, prefix: &str) -> Outcome<Vec<Object>> {
        let mut objects: Vec<Object> = Vec::new();
        loop {
            let mut query = vec![("encoding-type", "url"), ("list-type", "2"), ("prefix", prefix)];
            query.extend(objects.last().map(|last| ("start-after", last.key.as_str())));
            let page = self.send("GET", "", &query, b"")?.text();
            for entry in elements(&page, "Contents") {
                let field = |name| elements(entry, name).next().or_fail(format_args!("no {name} in {entry}"));
                objects.push(Object { key: decode(field("Key")?)?, size_bytes: field("Size")?.parse()? });
            }
            if elements(&page, "IsTruncated").next() != Some("true") {
                return Ok(objects);
            }
        }
    }

    /// Returns the number of uploads in parts below `prefix` that were neither completed nor aborted.
    pub fn unfinished_uploads(&self, prefix: &str) -> Outcome<usize> {
        // MinIO finds uploads only by a whole key, or by none.
        let page = self.send("GET", "", &[("uploads", "")], b"")?.text();
        Ok(elements(&page, "Key").filter(|key| key.starts_with(prefix)).count())
    }

    /// Sends a request with an AWS Signature Version 4. `query` must be sorted.
    fn send(&self, method: &str, key: &str, query: &[(&str, &str)], body: &[u8]) -> Outcome<Response> {
        let parts = [self.name.as_str()].into_iter().chain(key.split('/').filter(|_| !key.is_empty()));
        let path: String = parts.map(|part| format!("/{}", encode(part))).collect();
        let query: Vec<String> =
            query.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
        let (query, host, content) = (query.join("&"), self.endpoint.address, sha256(body));
        let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();

        let names = "host;x-amz-content-sha256;x-amz-date";
        let headers = format!("host:{host}\nx-amz-content-sha256:{content}\nx-amz-date:{time}\n");
        let request = sha256(format!("{method}\n{path}\n{query}\n{headers}\n{names}\n{content}").as_bytes());
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], self.region);
        let signed = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}");
        let secret = format!("AWS4{}", self.secret_key).into_bytes();
        let signature = hex(&scope.split('/').chain([signed.as_str()]).fold(secret, sign));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            self.access_key
        );

        let headers =
            [("authorization", &*authorization), ("x-amz-content-sha256", &content), ("x-amz-date", &time)];
        let url = format!("{}{path}?{query}", self.endpoint);
        Client::new(TIMEOUT).send(method, &url, &headers, body)?.success().during(format!("{method} {url}"))
    }
}

fn sign(key: Vec<u8>, text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn encode(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

fn decode(text: &str) -> Outcome<String> {
    let text = text.replace('+', " ");
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).or_fail(format_args!("bad escape in {text:?}"))?;
        bytes.push(u8::from_str_radix(digits, 16)?);
        bytes.extend(rest.bytes());
    }
    Ok(String::from_utf8(bytes)?)
}

/// Returns the content of each XML element with this name.
fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let contents: Vec<&str> = xml.split(&open).skip(1).filter_map(|rest| rest.split(&close).next()).collect();
    contents.into_iter()
}
