//! An accepted stream that is ready for HTTP, with or without TLS. One type for both means that the HTTP servers
//! are compiled once.

use std::io::{self, IoSlice, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use crate::accept::Raw;
use crate::listen::Stream;

pub enum Secured {
    Plain(Raw),
    Tls(Box<TlsStream<Raw>>),
}

impl Secured {
    /// Returns a second descriptor of the socket, which keeps the connection open. Returns `None` for a Unix socket, or if
    /// the process has no descriptor left.
    pub fn duplicate_tcp_socket(&self) -> Option<OwnedFd> {
        let raw = match self {
            Secured::Plain(raw) => raw,
            Secured::Tls(stream) => stream.get_ref().0,
        };
        match raw.get_ref() {
            Stream::Tcp(socket) => socket.as_fd().try_clone_to_owned().ok(),
            Stream::Unix(_) => None,
        }
    }
}

/// A stream to a client.
pub trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Encrypts bytes into the stream's own queue, without a system call. The next write or flush sends them.
    /// Returns how many it took: fewer if the queue is full, and none without TLS.
    fn encrypt(&mut self, _bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(0)
    }
}

impl ClientStream for Secured {
    fn encrypt(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Secured::Plain(_) => Ok(0),
            Secured::Tls(stream) => stream.get_mut().1.writer().write_vectored(bufs),
        }
    }
}

/// For tests and fuzzing.
impl ClientStream for tokio::io::DuplexStream {}

/// Calls a method on the inner stream.
macro_rules! forward {
    ($secured:ident.$method:ident($($argument:expr),*)) => {
        match $secured.get_mut() {
            Secured::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Secured::Tls(stream) => Pin::new(&mut **stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Secured {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        forward!(self.poll_read(cx, buf))
    }
}

impl AsyncWrite for Secured {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        forward!(self.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        forward!(self.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self.poll_shutdown(cx))
    }
}
