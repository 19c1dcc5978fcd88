//! A TCP relay on loopback between clients and an HTTP server. It recognises uploads only without TLS.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use crate::failure::{During, Outcome};
use crate::member::Url;

const BUFFER_BYTES: usize = 64 << 10;
const HEAD_BYTES: usize = 1024;

/// A fault also affects the connections that are already open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Closes the port. An open connection ends when its client next sends.
    Refuse,
    /// Accepts connections, and passes nothing on until the fault ends.
    Hang,
    /// Ends the connection in the middle of the body of every `every`th PUT.
    CutUploads { every: u64 },
    /// Passes each PUT on, and ends the connection instead of answering.
    LoseAnswers,
    /// Limits what all clients together send.
    Slow { bytes_per_sec: u64 },
}

/// Dropping the relay closes its port and ends a [`Fault::Hang`].
pub struct Relay {
    pub url: Url,
    shared: Arc<Shared>,
}

struct Shared {
    server: SocketAddr,
    state: Mutex<State>,
    fault_changed: Condvar,
    /// Held while a slowed connection sleeps, so that all connections share one limit.
    slow_link: Mutex<()>,
}

#[derive(Default)]
struct State {
    fault: Option<Fault>,
    /// In lower case.
    hanging_header: Option<String>,
    listener: Option<TcpListener>,
    uploads: u64,
    cut_uploads: u64,
    sent_bytes: u64,
}

impl Relay {
    pub fn start(server: Url) -> Outcome<Relay> {
        let shared = Arc::new(Shared {
            server: server.address,
            state: Mutex::default(),
            fault_changed: Condvar::new(),
            slow_link: Mutex::default(),
        });
        let relay = Relay { url: Url { scheme: server.scheme, ..Url::free()? }, shared };
        relay.set(None)?;
        Ok(relay)
    }

    /// Replaces the current fault. `None` lets everything pass.
    pub fn set(&self, fault: Option<Fault>) -> Outcome {
        let mut state = self.shared.state();
        (state.fault, state.hanging_header) = (fault, None);
        self.shared.fault_changed.notify_all();
        if fault == Some(Fault::Refuse) {
            if let Some(listener) = state.listener.take() {
                // This also ends the thread that is blocked in `accept`.
                TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both)?;
            }
        } else if state.listener.is_none() {
            let listener = TcpListener::bind(self.url.address).during(self.url)?;
            state.listener = Some(listener.try_clone()?);
            let shared = self.shared.clone();
            thread::spawn(move || accept(&listener, &shared));
        }
        Ok(())
    }

    /// Applies [`Fault::Hang`] to the connections whose first request has this header line, until the next [`Relay::set`].
    pub fn hang_only(&self, header: &str) {
        self.shared.state().hanging_header = Some(format!("\r\n{}\r\n", header.to_lowercase()));
    }

    /// Returns the number of uploads that [`Fault::CutUploads`] and [`Fault::LoseAnswers`] have hit.
    pub fn cut_uploads(&self) -> u64 {
        self.shared.state().cut_uploads
    }

    /// Returns the number of bytes that have reached the server, with the requests' heads.
    pub fn sent_bytes(&self) -> u64 {
        self.shared.state().sent_bytes
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = self.set(Some(Fault::Refuse));
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    while let Ok((client, _)) = listener.accept() {
        let shared = shared.clone();
        thread::spawn(move || serve(&client, &shared));
    }
}

fn serve(client: &TcpStream, shared: &Shared) -> io::Result<()> {
    let server = &TcpStream::connect(shared.server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let connection =
        Connection { client, server, shared, head: OnceLock::new(), loses_answer: AtomicBool::new(false) };
    let close = |_: io::Result<()>| [client, server].map(|stream| stream.shutdown(Shutdown::Both).is_ok());
    thread::scope(|scope| {
        scope.spawn(|| close(connection.pass_answers()));
        close(connection.pass_requests());
    });
    Ok(())
}

struct Connection<'a> {
    client: &'a TcpStream,
    server: &'a TcpStream,
    shared: &'a Shared,
    /// The first bytes from the client, in lower case.
    head: OnceLock<String>,
    loses_answer: AtomicBool,
}

impl Connection<'_> {
    /// Returns the state once this connection does not hang.
    fn state_after_hang(&self) -> MutexGuard<'_, State> {
        let has = |header: &String| self.head.get().is_some_and(|head| head.contains(header));
        let hangs = |state: &mut State| {
            state.fault == Some(Fault::Hang) || state.hanging_header.as_ref().is_some_and(has)
        };
        self.shared
            .fault_changed
            .wait_while(self.shared.state(), hangs)
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn pass_requests(&self) -> io::Result<()> {
        let (mut client, mut server, mut buffer) = (self.client, self.server, vec![0; BUFFER_BYTES]);
        let mut bytes_before_cut = usize::MAX;
        while bytes_before_cut > 0 {
            let len = client.read(&mut buffer)?;
            self.head.get_or_init(|| String::from_utf8_lossy(&buffer[..len.min(HEAD_BYTES)]).to_lowercase());
            let mut state = self.state_after_hang();
            let fault = state.fault;
            if len == 0 || fault == Some(Fault::Refuse) {
                break;
            }
            if let Some(middle) = middle_of_upload(&buffer[..len]) {
                state.uploads += 1;
                match fault {
                    Some(Fault::CutUploads { every }) if state.uploads.is_multiple_of(every) => {
                        bytes_before_cut = middle;
                        state.cut_uploads += 1;
                    }
                    Some(Fault::LoseAnswers) => {
                        self.loses_answer.store(true, Ordering::SeqCst);
                        state.cut_uploads += 1;
                    }
                    _ => {}
                }
            }
            let len = len.min(bytes_before_cut);
            bytes_before_cut -= len;
            state.sent_bytes += len as u64;
            drop(state);
            if let Some(Fault::Slow { bytes_per_sec }) = fault {
                let _link = self.shared.slow_link.lock();
                thread::sleep(Duration::from_secs_f64(len as f64 / bytes_per_sec as f64));
            }
            server.write_all(&buffer[..len])?;
        }
        Ok(())
    }

    fn pass_answers(&self) -> io::Result<()> {
        let (mut client, mut server, mut buffer) = (self.client, self.server, vec![0; BUFFER_BYTES]);
        loop {
            let len = server.read(&mut buffer)?;
            drop(self.state_after_hang());
            if len == 0 || self.loses_answer.load(Ordering::SeqCst) {
                return Ok(());
            }
            client.write_all(&buffer[..len])?;
        }
    }
}

/// Returns the offset of the middle of the body, if `bytes` begin with the head of a PUT that has one.
fn middle_of_upload(bytes: &[u8]) -> Option<usize> {
    if !bytes.starts_with(b"PUT /") {
        return None;
    }
    let head_len = bytes.windows(4).position(|it| it == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&bytes[..head_len]).to_lowercase();
    let body_len: usize =
        head.lines().find_map(|line| line.strip_prefix("content-length:"))?.trim().parse().ok()?;
    (body_len > 0).then_some(head_len + 4 + body_len / 2)
}
