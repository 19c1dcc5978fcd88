//! A scripted HTTP server on a loopback port.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

#[derive(Clone, Debug)]
pub struct Request {
    /// The method and the target: `PUT /b/eu/a`.
    pub line: String,
    pub head: String,
    pub body: String,
}

pub enum Reply {
    Raw(String),
    Close,
    /// Keeps the connection open, and says nothing.
    Silence,
}

pub fn reply(status: u16, headers: &str, body: &str) -> Reply {
    Reply::Raw(format!(
        "HTTP/1.1 {status} X\r\nETag: \"e\"\r\n{headers}Content-Length: {}\r\n\r\n{body}",
        body.len()
    ))
}

pub fn ok(body: &str) -> Reply {
    reply(200, "", body)
}

pub fn refuse(status: u16, code: &str, message: &str) -> Reply {
    reply(status, "", &format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"))
}

type Script = Mutex<dyn FnMut(&Request) -> Reply + Send>;

pub struct Mock {
    pub url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Mock {
    pub fn start(script: impl FnMut(&Request) -> Reply + Send + 'static) -> Mock {
        Mock::start_with(None, script)
    }

    pub fn start_with(
        tls: Option<Arc<ServerConfig>>,
        mut script: impl FnMut(&Request) -> Reply + Send + 'static,
    ) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url =
            format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let recorded = requests.clone();
        let script: Arc<Script> = Arc::new(Mutex::new(move |request: &Request| {
            recorded.lock().push(request.clone());
            script(request)
        }));
        let serve_one = move |tcp: TcpStream| match tls {
            Some(tls) => serve(StreamOwned::new(ServerConnection::new(tls).unwrap(), tcp), &script),
            None => serve(tcp, &script),
        };
        thread::spawn(move || {
            for tcp in listener.incoming().flatten() {
                let serve_one = serve_one.clone();
                thread::spawn(move || serve_one(tcp));
            }
        });
        Mock { url, requests }
    }

    /// Returns the requests since the last call.
    pub fn take(&self) -> Vec<Request> {
        std::mem::take(&mut self.requests.lock())
    }
}

fn serve(stream: impl Read + Write, script: &Script) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    // A TLS handshake gets the answer of an ordinary web server.
    if stream.fill_buf()?.first() == Some(&0x16) {
        return stream.get_mut().write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    }
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let body = io::read_to_string((&mut stream).take(length.unwrap_or(0)))?;
        let line = head.split(" HTTP/").next().unwrap().to_owned();
        let reply = script.lock()(&Request { line, head, body });
        match reply {
            Reply::Raw(text) => stream.get_mut().write_all(text.as_bytes())?,
            Reply::Close => return Ok(()),
            Reply::Silence => {}
        }
    }
}
