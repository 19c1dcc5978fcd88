//! Tunnels through an HTTP proxy, such as the one that `HTTPS_PROXY` names.
//!
//! hyper-util's `Tunnel` drops the bytes that arrive together with the proxy's response, such as the member's
//! first frame. Its errors also omit the proxy's status line.
//!
//! Compat: grpc-go uses this variable for endpoints with and without TLS, and ignores `HTTP_PROXY`. It sends a plain
//! `CONNECT` request whatever the scheme of the proxy's URL is.

mod exceptions;

use std::{fmt, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use golang::net_url;
use golang::quote::quote;
use golang::url::split_host_port;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::dial::TcpDialer;
use exceptions::Exceptions;

/// Source: grpc-go's DNS resolver.
const DEFAULT_PORT: &str = "443";
const RESPONSE_HEAD_MAX_BYTES: usize = 64 << 10;

/// Displays as its setting and address, without its password.
#[derive(Clone)]
pub struct HttpProxy {
    /// The variable or flag that names the proxy.
    setting: &'static str,
    /// `host:port`.
    address: String,
    /// `user:password` in base64.
    credentials: Option<String>,
    exceptions: Exceptions,
}

impl HttpProxy {
    /// Reads `HTTPS_PROXY` and `NO_PROXY`, or their lowercase forms. Returns `None` if no well-formed proxy is set.
    pub fn from_environment() -> Option<HttpProxy> {
        let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let either = |name: &str| read(name).or_else(|| read(&name.to_lowercase()));
        HttpProxy::parse(
            "HTTPS_PROXY",
            &either("HTTPS_PROXY")?,
            &either("NO_PROXY").unwrap_or_default(),
            DEFAULT_PORT,
        )
    }

    /// Parses a proxy for plain HTTP and HTTPS requests, whose port defaults to 80. Returns `None` if `url` is malformed.
    pub fn for_http(setting: &'static str, url: &str, no_proxy: &str) -> Option<HttpProxy> {
        HttpProxy::parse(setting, url, no_proxy, "80")
    }

    fn parse(setting: &'static str, url: &str, no_proxy: &str, default_port: &str) -> Option<HttpProxy> {
        let url = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        let host = net_url::parse(&url).ok().map(|url| url.host).filter(|host| !host.is_empty())?;
        let encode = |(user, password)| BASE64_STANDARD.encode(format!("{user}:{password}"));
        Some(HttpProxy {
            setting,
            address: if split_host_port(&host).is_some() { host } else { format!("{host}:{default_port}") },
            credentials: net_url::user_and_password(&url).map(encode),
            exceptions: Exceptions::parse(no_proxy),
        })
    }

    /// Returns `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the value of the header `Proxy-Authorization`, if the proxy's URL has credentials.
    pub fn authorization(&self) -> Option<String> {
        self.credentials.as_ref().map(|credentials| format!("Basic {credentials}"))
    }

    /// Returns whether `target` (`host:port`) is reached through the proxy.
    pub fn applies_to(&self, target: &str) -> bool {
        let (host, port) = split_host_port(target).unwrap_or((target, DEFAULT_PORT));
        !self.exceptions.contains(host, port)
    }

    /// Opens a tunnel to `target`. The proxy resolves the name. Errors name the proxy, but not its credentials.
    pub async fn connect(&self, dialer: &TcpDialer, target: &str, agent: &str) -> io::Result<TcpStream> {
        let failed = |error| io::Error::other(format!("through {self}: {error}"));
        let mut stream = dialer.connect_to(&self.address).await.map_err(failed)?;
        self.handshake(&mut stream, target, agent).await.map_err(failed)?;
        Ok(stream)
    }

    async fn handshake(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        target: &str,
        agent: &str,
    ) -> io::Result<()> {
        if !target.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(io::Error::other("invalid character in address"));
        }
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: {agent}\r\n");
        if let Some(authorization) = self.authorization() {
            request += &format!("Proxy-Authorization: {authorization}\r\n");
        }
        stream.write_all((request + "\r\n").as_bytes()).await?;
        let head = read_head(stream).await?;
        let status = head.lines().next().unwrap_or_default();
        if status.starts_with("HTTP/") && status.split_whitespace().nth(1) == Some("200") {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "failed to do connect handshake, response: {}",
            quote(status.as_bytes())
        )))
    }
}

impl fmt::Display for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.setting, self.address)
    }
}

impl fmt::Debug for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Reads byte by byte, because the member's first frame may follow the head immediately.
async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == RESPONSE_HEAD_MAX_BYTES {
            return Err(io::Error::other("response headers are too long"));
        }
        head.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the request that was sent and the part of the response that was left unread.
    async fn handshake(target: &str, response: &str) -> io::Result<(String, Vec<u8>)> {
        let proxy = HttpProxy::for_http("HTTPS_PROXY", "Aladdin:open%20sesame@proxy", "").unwrap();
        let mut stream = tokio::io::join(response.as_bytes(), Vec::new());
        proxy.handshake(&mut stream, target, "test").await?;
        let (unread, request) = stream.into_inner();
        Ok((String::from_utf8(request).unwrap(), unread.to_vec()))
    }

    /// Source: RFC 9110, section 9.3.6, and the example in RFC 7617.
    #[tokio::test]
    async fn the_tunnel_begins_right_after_the_response_head() {
        let (request, unread) = handshake("m1:2379", "HTTP/1.0 200 OK\r\nVia: p\r\n\r\nframe").await.unwrap();
        assert!(request.starts_with("CONNECT m1:2379 HTTP/1.1\r\nHost: m1:2379\r\n"), "{request}");
        assert!(request.ends_with("Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n"));
        assert_eq!(unread, b"frame");
    }

    #[tokio::test]
    async fn refusals_and_malformed_input_are_errors() {
        for (target, response, reason) in [
            ("m1:1", "HTTP/1.1 403 Forbidden\r\n\r\n", "403 Forbidden"),
            ("m1:1", "HTTP/1.1 200 OK\r\n", "end of file"),
            ("m1:1", &"x".repeat(RESPONSE_HEAD_MAX_BYTES + 1), "too long"),
            ("m1\r\nm2:1", "HTTP/1.1 200 OK\r\n\r\n", "invalid character"),
        ] {
            let error = handshake(target, response).await.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
