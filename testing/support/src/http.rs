//! A blocking HTTP/1.1 client, with or without TLS. It uses no proxy, follows no redirect, and returns the response
//! whatever its status.

use std::fmt::Display;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use ureq::Agent;
use ureq::tls::{Certificate, ClientCert, PrivateKey, TlsConfig};

use crate::certificates::Credentials;
use crate::failure::{During, Outcome, fail};

/// Generous, because the machine may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a GET without TLS, on a new connection.
pub fn get(url: impl Display) -> Outcome<Response> {
    Client::new(TIMEOUT).send("GET", url, &[], b"")
}

/// Sends a POST without TLS, on a new connection.
pub fn post(url: impl Display, body: &str) -> Outcome<Response> {
    Client::new(TIMEOUT).send("POST", url, &[], body.as_bytes())
}

/// Returns whether a read of a body timed out. The read may then be repeated.
pub fn is_timeout(error: &std::io::Error) -> bool {
    matches!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(ureq::Error::Timeout(_)))
}

/// Keeps its connections open between requests. Clones share the connections.
#[derive(Clone)]
pub struct Client(Agent);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response<Body = Vec<u8>> {
    pub status: u16,
    /// Sorted, with lower-case names.
    pub headers: Vec<(String, String)>,
    pub body: Body,
}

impl Client {
    /// `timeout` limits connecting, and each read and write.
    pub fn new(timeout: Duration) -> Client {
        Client::configure(timeout, TlsConfig::default())
    }

    pub fn with_tls(timeout: Duration, credentials: &Credentials) -> Outcome<Client> {
        let read = |file: &std::path::Path| fs::read(file).during(file.display());
        let certificate = Certificate::from_pem(&read(&credentials.certificate)?)?;
        let key = PrivateKey::from_pem(&read(&credentials.key)?)?;
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .root_certs([Certificate::from_pem(&read(&credentials.authority)?)?].into())
            .client_cert(Some(ClientCert::new_with_certs(&[certificate], key)));
        Ok(Client::configure(timeout, tls.build()))
    }

    fn configure(timeout: Duration, tls: TlsConfig) -> Client {
        let timeout = Some(timeout);
        let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
        let config = config.timeout_connect(timeout).timeout_per_read(timeout).timeout_per_write(timeout);
        Client(config.allow_non_standard_methods(true).tls_config(tls).build().new_agent())
    }

    /// Sends a request, and reads the whole response.
    pub fn send(
        &self,
        method: &str,
        url: impl Display,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Outcome<Response> {
        let url = url.to_string();
        let Response { status, headers, body: mut reader } = self.open(method, &url, headers, body)?;
        let mut body = Vec::new();
        reader.read_to_end(&mut body).during(format!("{method} {url}"))?;
        Ok(Response { status, headers, body })
    }

    /// Sends a request, and reads only the head of the response. The body may be endless.
    pub fn open(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Outcome<Response<impl BufRead + Send + use<>>> {
        let request = ureq::http::Request::builder().method(method).uri(url);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let sent = match (method, body) {
            ("GET" | "HEAD", []) => self.0.run(request.body(())?),
            _ => self.0.run(request.body(body)?),
        };
        let (head, body) = sent.during(format!("{method} {url}"))?.into_parts();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let mut headers: Vec<_> =
            head.headers.iter().map(|(name, value)| (name.to_string(), text(value.as_bytes()))).collect();
        headers.sort();
        Ok(Response { status: head.status.as_u16(), headers, body: BufReader::new(body.into_reader()) })
    }
}

impl Response {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns `Null` if the body is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns the JSON body. Fails with `action` and the body unless the status is 2xx.
    pub fn must(self, action: &str) -> Outcome<Value> {
        Ok(self.success().during(action)?.json())
    }

    /// Fails with the body unless the status is 2xx.
    pub fn success(self) -> Outcome<Response> {
        match self.status {
            200..300 => Ok(self),
            status => fail(format!("status {status}: {}", self.text().trim())),
        }
    }
}
