//! Fetches a member's metrics and other pages over HTTP.
//!
//! The exchange is one write and one read on the pool's own connector, which is less code than driving
//! hyper's client.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Client, Error};

/// Limit on the response's size. A member's metrics take a few hundred KB.
const SIZE_MAX: u64 = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(20);

impl Client {
    /// Fetches the metrics of the first endpoint, in Prometheus' text format.
    pub async fn metrics(&self) -> Result<String, Error> {
        self.page("/metrics").await
    }

    /// Fetches a page of the first endpoint. Fails unless the status is 200.
    pub async fn page(&self, path: &str) -> Result<String, Error> {
        match tokio::time::timeout(TIMEOUT, self.fetch(path)).await {
            Ok(fetched) => fetched,
            Err(_) => Err(self.fetch_error(path, "i/o timeout".into())),
        }
    }

    /// Fetches a page. Uses HTTP/1.0, so that the body ends when the connection closes.
    async fn fetch(&self, path: &str) -> Result<String, Error> {
        let failed = |reason: String| self.fetch_error(path, reason);
        let (endpoint, connector) = self.pool().first();
        let mut stream = connector.open_for(b"http/1.1", endpoint).await.map_err(failed)?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", endpoint.authority());
        stream.write_all(request.as_bytes()).await.map_err(|error| failed(error.to_string()))?;
        let mut response = Vec::new();
        stream.take(SIZE_MAX).read_to_end(&mut response).await.map_err(|error| failed(error.to_string()))?;
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").ok_or_else(|| failed("EOF".into()))?;
        match head.split_whitespace().nth(1) {
            Some("200") => Ok(body.to_owned()),
            status => Err(failed(format!("status {}", status.unwrap_or("missing")))),
        }
    }

    fn fetch_error(&self, path: &str, reason: String) -> Error {
        let (endpoint, connector) = self.pool().first();
        let scheme = if connector.tls.is_some() { "https" } else { "http" };
        Error::Fetch { url: format!("{scheme}://{}{path}", endpoint.authority()), reason }
    }
}
