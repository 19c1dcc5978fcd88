//! Requests to an API server: JSON objects, and watches, which stream one object per line.

use std::io::BufRead;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use serde_json::Value;
use support::certificates::Credentials;
use support::failure::{Outcome, ensure};
use support::http::{self, Response};

/// The longest wait for an event, so that the reader of a watch can check for shutdown.
const WATCH_TICK: Duration = Duration::from_millis(300);

const JSON: &str = "application/json";

/// An API server's address and the client credentials for it.
#[derive(Clone)]
pub struct Identity {
    address: SocketAddr,
    credentials: Credentials,
    /// Timeout for connecting and for each read and write.
    limit: Duration,
}

impl Identity {
    pub fn new(address: SocketAddr, credentials: Credentials) -> Identity {
        Identity { address, credentials, limit: http::TIMEOUT }
    }

    /// Returns the same credentials for another API server.
    pub fn at(&self, address: SocketAddr) -> Identity {
        Identity { address, ..self.clone() }
    }

    pub fn with_limit(self, limit: Duration) -> Identity {
        Identity { limit, ..self }
    }

    pub fn client(&self) -> Client {
        Client { identity: self.clone(), http: None }
    }

    /// Opens a watch. `path` includes the query.
    pub fn watch(&self, path: &str) -> Outcome<Watch> {
        let url = format!("https://{}{path}", self.address);
        let mut response = self.connect()?.open("GET", &url, &[("Accept", JSON)], b"")?;
        ensure!(response.status == 200, "watch {path}: status {}", response.status);
        let (sender, receiver) = mpsc::channel();
        // Once the watch is dropped, the thread ends with the next event or timeout.
        std::thread::spawn(move || {
            let mut line = Vec::new();
            loop {
                let next = match response.body.read_until(b'\n', &mut line) {
                    Ok(_) if line.ends_with(b"\n") => {
                        serde_json::from_slice(&std::mem::take(&mut line)).map(Next::Event)
                    }
                    Err(error) if http::is_timeout(&error) => Ok(Next::Quiet),
                    _ => return,
                };
                let Ok(()) = sender.send(next) else { return };
            }
        });
        Ok(Watch(receiver))
    }

    fn connect(&self) -> Outcome<http::Client> {
        http::Client::with_tls(self.limit, &self.credentials)
    }
}

/// Sends requests on one connection and reconnects after a failure.
pub struct Client {
    identity: Identity,
    http: Option<http::Client>,
}

impl Client {
    pub fn get(&mut self, path: &str) -> Outcome<Response> {
        self.request("GET", path, JSON, "")
    }

    pub fn post(&mut self, path: &str, object: &Value) -> Outcome<Response> {
        self.request("POST", path, JSON, &object.to_string())
    }

    pub fn put(&mut self, path: &str, object: &Value) -> Outcome<Response> {
        self.request("PUT", path, JSON, &object.to_string())
    }

    pub fn patch(&mut self, path: &str, change: &Value) -> Outcome<Response> {
        self.request("PATCH", path, "application/merge-patch+json", &change.to_string())
    }

    pub fn delete(&mut self, path: &str, options: &Value) -> Outcome<Response> {
        self.request("DELETE", path, JSON, &options.to_string())
    }

    fn request(&mut self, method: &str, path: &str, content_type: &str, body: &str) -> Outcome<Response> {
        let http = self.http.take().map_or_else(|| self.identity.connect(), Ok)?;
        let url = format!("https://{}{path}", self.identity.address);
        self.http.insert(http).send(
            method,
            url,
            &[("Accept", JSON), ("Content-Type", content_type)],
            body.as_bytes(),
        )
    }
}

/// A running watch.
pub struct Watch(Receiver<serde_json::Result<Next>>);

pub enum Next {
    Event(Value),
    /// No event arrived within [`WATCH_TICK`].
    Quiet,
    Ended,
}

impl Watch {
    pub fn next(&mut self) -> Outcome<Next> {
        match self.0.recv_timeout(WATCH_TICK) {
            Ok(next) => Ok(next?),
            Err(RecvTimeoutError::Timeout) => Ok(Next::Quiet),
            Err(RecvTimeoutError::Disconnected) => Ok(Next::Ended),
        }
    }
}
