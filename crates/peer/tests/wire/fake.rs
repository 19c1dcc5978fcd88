//! A minimal HTTP client and a fake peer, with which tests control every byte on the wire.

use std::time::Duration;

use membership::{ClusterId, MemberId};
use raft::{Message, codec};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::member::{PATIENCE, TestMember};

/// A request or response. The body is read only if it has a `Content-Length`.
#[derive(Clone, Debug, Default)]
pub struct HttpMessage {
    /// The request line or status line.
    pub line: String,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl HttpMessage {
    /// Returns the status code of a response.
    pub fn status(&self) -> u16 {
        self.line.split(' ').nth(1).and_then(|word| word.parse().ok()).expect("a status")
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Either end of a TCP connection.
pub struct Line {
    stream: BufReader<TcpStream>,
}

impl Line {
    pub async fn to(address: &str) -> Line {
        Line { stream: BufReader::new(TcpStream::connect(address).await.expect("it accepts")) }
    }

    pub async fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("written");
        self.stream.flush().await.expect("flushed");
    }

    /// Writes `bytes`. Returns false if the other side has closed the connection.
    pub async fn try_write(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).await.is_ok() && self.stream.flush().await.is_ok()
    }

    async fn read_line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            line.push(self.stream.read_u8().await.ok()?);
        }
        line.truncate(line.len() - 2);
        Some(String::from_utf8(line).expect("text"))
    }

    /// Reads the next request or response, or returns `None` if the connection is closed. Use
    /// [`Line::read_chunk`] for a chunked body.
    pub async fn receive(&mut self) -> Option<HttpMessage> {
        timeout(PATIENCE, self.receive_without_timeout()).await.expect("a message arrives in time")
    }

    async fn receive_without_timeout(&mut self) -> Option<HttpMessage> {
        let mut message = HttpMessage { line: self.read_line().await?, ..HttpMessage::default() };
        loop {
            let line = self.read_line().await?;
            let Some((name, value)) = line.split_once(": ") else { break };
            message.headers.push((name.to_owned(), value.to_owned()));
        }
        let len = message.header("content-length").and_then(|len| len.parse().ok()).unwrap_or(0);
        let mut body = vec![0; len];
        self.stream.read_exact(&mut body).await.ok()?;
        message.body = body;
        Some(message)
    }

    /// Reads the next chunk. Returns `None` at the end of the body or of the connection.
    pub async fn read_chunk(&mut self) -> Option<Vec<u8>> {
        let reading = async {
            let len = usize::from_str_radix(&self.read_line().await?, 16).expect("a length");
            let mut chunk = vec![0; len + 2];
            self.stream.read_exact(&mut chunk).await.ok()?;
            chunk.truncate(len);
            (len > 0).then_some(chunk)
        };
        timeout(PATIENCE, reading).await.expect("a chunk in time")
    }

    pub async fn write_chunk(&mut self, bytes: &[u8]) -> bool {
        self.try_write(&[format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()).await
    }

    /// Waits, without reading, until writes to the connection fail.
    pub async fn refused(&mut self) {
        let writing = async {
            while self.try_write(b" ").await {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(PATIENCE, writing).await.expect("the connection ends in time");
    }

    /// Waits until the other side has ended the connection.
    pub async fn ended(&mut self) {
        let mut rest = [0; 4096];
        let ending = async { while !matches!(self.stream.read(&mut rest).await, Ok(0) | Err(_)) {} };
        timeout(PATIENCE, ending).await.expect("the connection ends in time");
    }
}

/// Sends one request on a new connection and returns the response.
pub async fn send_request(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> HttpMessage {
    let mut line = Line::to(address).await;
    line.try_write(&request(method, path, headers, body)).await;
    line.receive().await.expect("an answer")
}

pub fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nHost: member\r\n");
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-length")) {
        head += &format!("Content-Length: {}\r\n", body.len());
    }
    [head.as_bytes(), b"\r\n", body].concat()
}

/// The identifying headers that a member sends with each request.
#[derive(Clone, Debug)]
pub struct Identity {
    pub from: MemberId,
    pub to: MemberId,
    pub cluster_id: ClusterId,
    pub version: String,
    pub min_version: String,
    pub urls: String,
}

impl Identity {
    pub fn of(from: u64, to: &TestMember) -> Identity {
        Identity {
            from: MemberId(from),
            to: to.id(),
            cluster_id: to.server().cluster_id(),
            version: "3.7.5".to_owned(),
            min_version: "3.0.0".to_owned(),
            urls: "http://127.0.0.1:1".to_owned(),
        }
    }

    pub async fn send_request(&self, address: &str, method: &str, path: &str, body: &[u8]) -> HttpMessage {
        let (from, to, cluster) = (self.from.to_string(), self.to.to_string(), self.cluster_id.to_string());
        let headers = [
            ("X-Server-From", from.as_str()),
            ("X-Server-Version", &self.version),
            ("X-Min-Cluster-Version", &self.min_version),
            ("X-Etcd-Cluster-ID", &cluster),
            ("X-Raft-To", &to),
            ("X-PeerURLs", &self.urls),
        ];
        send_request(address, method, path, &headers, body).await
    }

    /// Requests a stream on a new connection. `kind` is `message` or `msgapp`.
    pub async fn open(&self, address: &str, kind: &str) -> Line {
        let mut line = Line::to(address).await;
        self.request_stream(&mut line, kind).await;
        line
    }

    /// Requests a stream on an existing connection.
    pub async fn request_stream(&self, line: &mut Line, kind: &str) {
        let head = format!(
            "GET /raft/stream/{kind}/{} HTTP/1.1\r\nHost: member\r\nX-Server-From: {}\r\n\
             X-Server-Version: {}\r\nX-Min-Cluster-Version: {}\r\nX-Etcd-Cluster-ID: {}\r\nX-Raft-To: {}\r\n\r\n",
            self.from, self.from, self.version, self.min_version, self.cluster_id, self.to
        );
        line.write(head.as_bytes()).await;
    }

    pub fn message(&self, message: Message) -> Vec<u8> {
        codec::encode_message(&Message { from: self.from.0, to: self.to.0, ..message }).to_vec()
    }
}

/// Frames `message` for the message stream.
pub fn framed(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u64).to_be_bytes(), message].concat()
}

/// A listener with which a test plays the part of a peer.
pub struct FakePeer {
    listener: TcpListener,
    pub url: String,
}

impl FakePeer {
    pub async fn listen() -> FakePeer {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("it binds");
        let url = format!("http://{}", listener.local_addr().expect("it has an address"));
        FakePeer { listener, url }
    }

    /// Accepts connections until one starts with a request for `path`. Closes the others without a response.
    pub async fn accept_request(&self, path: &str) -> (Line, HttpMessage) {
        let waiting = async {
            loop {
                let (stream, _) = self.listener.accept().await.expect("it accepts");
                let mut line = Line { stream: BufReader::new(stream) };
                // Some connections never send a request.
                match timeout(Duration::from_secs(5), line.receive_without_timeout()).await {
                    Ok(Some(request)) if request.line.contains(path) => return (line, request),
                    _ => {}
                }
            }
        };
        timeout(PATIENCE, waiting).await.expect("a call in time")
    }

    /// Accepts and returns the next message sent through the pipeline.
    pub async fn posted(&self) -> Message {
        let (mut line, request) = self.accept_request("POST /raft ").await;
        line.try_write(b"HTTP/1.1 204 No Content\r\n\r\n").await;
        codec::decode_message(request.body.into()).expect("a message")
    }

    /// Accepts the next request for a stream of this kind and sends the response head.
    pub async fn accept_stream(&self, kind: &str) -> (Line, HttpMessage) {
        let (mut line, request) = self.accept_request(&format!("GET /raft/stream/{kind}/")).await;
        line.write(b"HTTP/1.1 200 OK\r\nX-Server-Version: 3.7.5\r\nTransfer-Encoding: chunked\r\n\r\n").await;
        (line, request)
    }
}
