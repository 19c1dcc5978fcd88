//! Lists a folder. `object_store` would fail the whole list for one foreign key such as `a//b`; this skips it.

use bytes::Bytes;
use http::Request;
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequestBody;
use object_store::path::Path as Key;
use serde::Deserialize;
use url::form_urlencoded::byte_serialize;

use super::S3;
use super::failure::{Failure, root_element};
use crate::{Blob, Children};

#[derive(Clone, Copy)]
pub enum Depth<'a> {
    One,
    Any { after: Option<&'a str> },
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    contents: Vec<Object>,
    #[serde(default)]
    common_prefixes: Vec<Prefix>,
    #[serde(default)]
    is_truncated: bool,
    next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    key: String,
    size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Prefix {
    prefix: String,
}

pub async fn run(s3: &S3, folder: &str, depth: Depth<'_>) -> Result<Children, Failure> {
    let top = s3.full_name("");
    let prefix = s3.full_name(&crate::join(folder, ""));
    let (scope, after) = match depth {
        Depth::One => (Some(("delimiter", "/".to_owned())), ""),
        Depth::Any { after } => {
            (after.map(|name| ("start-after", s3.full_name(name))), after.unwrap_or_default())
        }
    };
    let mut found = Children::default();
    let mut token = None;
    loop {
        let mut query = vec![("list-type", "2"), ("prefix", &prefix)];
        query.extend(scope.as_ref().map(|(name, value)| (*name, value.as_str())));
        query.extend(token.as_deref().map(|token| ("continuation-token", token)));
        let page = parse(&get(s3, "", &query).await?)?;
        for Object { key, size } in page.contents.iter().filter(|object| object.key.starts_with(&prefix)) {
            let name = key.strip_prefix(&top).filter(|name| is_usable(name) && *name > after);
            found.blobs.extend(name.map(|name| Blob { name: name.to_owned(), size_bytes: *size }));
        }
        let folders =
            page.common_prefixes.iter().filter_map(|it| it.prefix.strip_prefix(&prefix)?.strip_suffix('/'));
        found.folders.extend(folders.filter(|name| is_usable(name)).map(str::to_owned));
        match page.next_continuation_token.filter(|next| !next.is_empty() && Some(next) != token.as_ref()) {
            _ if !page.is_truncated => break,
            None => {
                return Err(Failure::Other("the server cannot continue a list (ListObjectsV2)".to_owned()));
            }
            next => token = next,
        }
    }
    found.blobs.sort();
    found.folders.sort();
    found.folders.dedup();
    Ok(found)
}

/// Returns whether a request could address `name`. It then has no control characters and no empty parts.
fn is_usable(name: &str) -> bool {
    !name.is_empty()
        && !name.contains(char::is_control)
        && Key::parse(name).is_ok_and(|key| key.as_ref() == name)
}

/// Rejects any other document, so that a web page cannot pass for an empty bucket.
fn parse(body: &[u8]) -> Result<Page, Failure> {
    let page = quick_xml::de::from_reader(body).ok();
    page.filter(|_| root_element(body).as_deref() == Some("ListBucketResult"))
        .ok_or_else(|| Failure::Other("the answer is no list of S3 (check --s3-endpoint)".to_owned()))
}

/// Sends a signed `GET` for `key`, or for the bucket if `key` is empty.
pub async fn get(s3: &S3, key: &str, query: &[(&str, &str)]) -> Result<Bytes, Failure> {
    let mut url = s3.address.bucket_url.to_string();
    if !key.is_empty() {
        url = format!("{}/{}", url.trim_end_matches('/'), encode(key).replace("%2F", "/"));
    }
    let query: Vec<String> = query.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    let request = Request::get(format!("{url}?{}", query.join("&"))).body(HttpRequestBody::empty());
    let mut request = request.map_err(|error| Failure::Other(error.to_string()))?;
    let credential = s3.credentials.get().await?;
    AwsAuthorizer::new(&credential, "s3", &s3.address.region).try_authorize(&mut request, None)?;
    Ok(s3.http.send_signed(request).await?.into_body())
}

/// Percent-encodes as a signature requires.
fn encode(text: &str) -> String {
    byte_serialize(text.as_bytes())
        .collect::<String>()
        .replace('+', "%20")
        .replace('*', "%2A")
        .replace("%7E", "~")
}
