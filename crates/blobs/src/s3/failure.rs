//! Why a request failed, as one line with a hint.

use std::error::Error;
use std::{fmt, iter};

use bytes::Bytes;
use http::header::DATE;
use http::{Method, Response, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use quick_xml::events::Event;
use transport::redact;

const TEXT_MAX_CHARS: usize = 400;
/// A smaller difference between the clocks is not worth a hint. Servers allow 5 to 15 minutes.
const SKEW_MIN_SECS: u64 = 120;
const USE_HTTP: &str = "the server seems to speak plain HTTP: begin --s3-endpoint with http://";
const USE_HTTPS: &str = "the server expects TLS: begin --s3-endpoint with https://";

#[derive(Clone, Debug)]
pub enum Failure {
    Answer(Box<Answer>),
    Network { origin: String, reason: String },
    Other(String),
}

/// A server's refusal. Its texts are not escaped yet.
#[derive(Clone, Debug)]
pub struct Answer {
    status: StatusCode,
    /// S3's error code. Empty if the body has none.
    code: String,
    message: String,
    /// The region that the server expects.
    region: Option<String>,
    skew_secs: u64,
}

impl Answer {
    /// Returns `None` if the response reports success.
    pub fn of_failed(method: &Method, response: &Response<Bytes>) -> Option<Answer> {
        let (status, body) = (response.status(), response.body());
        // S3 sends the status of a completion early, and a later error in the body.
        if status.is_success() && !(method == Method::POST && root_element(body).as_deref() == Some("Error"))
        {
            return None;
        }
        let header = |name: &str| response.headers().get(name)?.to_str().ok();
        let date = header(DATE.as_str()).and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
        let plain = || Some(String::from_utf8_lossy(body).into_owned()).filter(|text| !text.contains('<'));
        Some(Answer {
            status,
            code: element(body, "Code").unwrap_or_default(),
            message: element(body, "Message")
                .or_else(|| element(body, "title"))
                .or_else(plain)
                .unwrap_or_default(),
            region: header("x-amz-bucket-region").map(str::to_owned).or_else(|| element(body, "Region")),
            skew_secs: date.map_or(0, |date| date.as_second().abs_diff(Timestamp::now().as_second())),
        })
    }

    /// Returns the likely cause. `region` is ours, or `None` if the server is not the bucket's.
    fn hint(&self, region: Option<&str>) -> Option<String> {
        let is_refusal = matches!(self.status.as_u16(), 301 | 307 | 400 | 401 | 403);
        if let (Some(ours), Some(expected)) = (region, self.region.as_deref())
            && is_refusal
            && ![ours, ""].contains(&expected)
        {
            return Some(format!("the bucket is not in {ours}: set --s3-region={expected}"));
        }
        if is_refusal && self.skew_secs >= SKEW_MIN_SECS && self.code != "AccessDenied" {
            return Some(format!("the clock is {} min off", (self.skew_secs + 30) / 60));
        }
        let hint = match self.code.as_str() {
            _ if region.is_none() => return None,
            "NoSuchBucket" => "create the bucket, or check --s3-bucket and --s3-endpoint",
            "SignatureDoesNotMatch" => "check the secret key",
            "InvalidAccessKeyId" => "the server does not know the access key: check it and --s3-endpoint",
            "ExpiredToken" => "the session token has expired",
            "" if self.message.contains("HTTPS") => USE_HTTPS,
            _ => return None,
        };
        Some(hint.to_owned())
    }
}

impl Failure {
    fn answer(&self) -> Option<&Answer> {
        if let Failure::Answer(answer) = self { Some(answer) } else { None }
    }

    /// Returns whether the object or upload is missing from a bucket that exists.
    pub fn is_not_found(&self) -> bool {
        let is_missing = |code: &str| !matches!(code, "" | "NoSuchBucket");
        self.answer().is_some_and(|it| it.status == StatusCode::NOT_FOUND && is_missing(&it.code))
    }

    /// Returns whether the server has lost an upload or some of its parts.
    pub fn is_lost_upload(&self) -> bool {
        self.is_not_found()
            || self.answer().is_some_and(|it| matches!(&*it.code, "InvalidPart" | "NoSuchUpload"))
    }

    pub fn is_transient(&self) -> bool {
        match self {
            Failure::Answer(answer) => {
                matches!(answer.status.as_u16(), 408 | 429 | 500 | 502..=504)
                    || matches!(&*answer.code, "RequestTimeout" | "InternalError" | "SlowDown")
            }
            Failure::Network { .. } => true,
            Failure::Other(_) => false,
        }
    }

    pub fn may_be_due_to_credentials(&self) -> bool {
        self.answer().is_some_and(|it| matches!(it.status.as_u16(), 400 | 401 | 403))
    }

    pub fn demands_md5(&self) -> bool {
        self.answer().is_some_and(|it| it.message.to_ascii_lowercase().contains("content-md5"))
    }

    /// Returns one printable line without any of `secrets`. With the bucket's `region`, it has hints on `--s3-*`.
    pub fn describe(&self, region: Option<&str>, secrets: &[String]) -> String {
        let text = match self {
            Failure::Answer(answer) => {
                let Answer { status, code, message, .. } = &**answer;
                let name = if code.is_empty() { status.canonical_reason().unwrap_or("Error") } else { code };
                let detail =
                    answer.hint(region).unwrap_or_else(|| message.trim().trim_end_matches('.').to_owned());
                with_hint(format!("{} {name}", status.as_u16()), &detail)
            }
            Failure::Network { origin, reason } => {
                with_hint(format!("{origin}: {reason}"), region.map_or("", |_| network_hint(reason)))
            }
            Failure::Other(text) => text.clone(),
        };
        // A short secret would match ordinary words.
        let secrets = secrets.iter().filter(|secret| secret.len() >= 8);
        printable(&secrets.fold(text, |text, secret| text.replace(secret, redact::MASK)))
    }
}

fn network_hint(reason: &str) -> &'static str {
    if reason.contains("unknown authority") {
        "name the server's CA with --s3-endpoint-ca"
    } else if reason.contains("does not look like a TLS handshake") {
        USE_HTTP
    } else if reason.contains("invalid HTTP version") {
        USE_HTTPS
    } else {
        ""
    }
}

fn with_hint(text: String, hint: &str) -> String {
    if hint.is_empty() { text } else { format!("{text} ({hint})") }
}

fn printable(text: &str) -> String {
    let mut line = String::new();
    for (index, c) in text.chars().enumerate() {
        match c {
            _ if index == TEXT_MAX_CHARS => return line + "...",
            ' '..='~' => line.push(c),
            _ => line.extend(c.escape_debug()),
        }
    }
    line
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(None, &[]))
    }
}

impl Error for Failure {}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        let causes = iter::successors(Some(&error as &(dyn Error + 'static)), |&error| error.source());
        let ours = causes.clone().find_map(|cause| cause.downcast_ref::<Failure>()).cloned();
        let innermost = || causes.last().map(ToString::to_string).unwrap_or_default();
        ours.unwrap_or_else(|| {
            Failure::Other(format!("unexpected answer: {} (check --s3-endpoint)", innermost()))
        })
    }
}

pub fn root_element(xml: &[u8]) -> Option<String> {
    let mut reader = quick_xml::Reader::from_reader(xml);
    loop {
        match reader.read_event().ok()? {
            Event::Start(tag) | Event::Empty(tag) => {
                return String::from_utf8(tag.local_name().as_ref().to_vec()).ok();
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// Returns the text of the first element `name`, at any depth. The document need not be well-formed.
pub fn element(xml: &[u8], name: &str) -> Option<String> {
    let xml = String::from_utf8_lossy(xml);
    let text = xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim();
    Some(quick_xml::escape::unescape(text).map_or_else(|_| text.to_owned(), Into::into))
}
