//! Turns an accepted socket into a plain or a TLS stream. If a listener serves both, the client's first byte
//! decides.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tracing::field;

use crate::handshakes::{EOF, Handshakes};
use crate::listen::Stream;
use crate::secured::Secured;
use crate::tls::HANDSHAKE_TIMEOUT;
use crate::tls::names::Names;

/// The first byte of a TLS client's hello.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;

/// An accepted stream that replays the byte read to detect TLS.
pub type Raw = Prefixed<Stream>;

/// Why a client is not served.
#[derive(Debug, PartialEq, Eq)]
pub enum Rejected {
    /// The client disconnected or timed out before its first byte, or the listener is shutting down.
    Silent,
    /// The TLS handshake failed.
    Handshake {
        /// The server name that the client requested (SNI). May be empty.
        server_name: String,
        error: String,
    },
}

/// The schemes that a listener serves: `http`, `https`, or both on one address.
pub enum Security {
    Plain,
    Tls(Arc<Handshakes>),
    Either(Arc<Handshakes>),
}

impl Security {
    pub fn has_plain(&self) -> bool {
        !matches!(self, Security::Tls(_))
    }

    pub fn has_tls(&self) -> bool {
        !matches!(self, Security::Plain)
    }

    /// Performs the TLS handshake, unless the connection is plain.
    ///
    /// # Errors
    /// Fails if the handshake fails, or if the first byte or the handshake takes longer than
    /// [`HANDSHAKE_TIMEOUT`].
    pub async fn secure(&self, mut stream: Stream) -> Result<Secured, Rejected> {
        let handshakes = match self {
            Security::Plain => return Ok(Secured::Plain(Prefixed::new(Bytes::new(), stream))),
            Security::Tls(handshakes) => return handshakes.secure(Prefixed::new(Bytes::new(), stream)).await,
            Security::Either(handshakes) => handshakes,
        };
        let mut first = [0];
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.read_exact(&mut first)).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(_) => return Err(Rejected::Silent),
        }
        let stream = Prefixed::new(Bytes::copy_from_slice(&first), stream);
        if first[0] == TLS_HANDSHAKE_RECORD {
            handshakes.secure(stream).await
        } else {
            Ok(Secured::Plain(stream))
        }
    }
}

/// Logs a rejected connection on the endpoint `side`. `names` come from the client's certificate, if it
/// presented one. Source: etcd `server/embed/config_logging.go`.
pub fn log_rejected(side: &str, remote: &str, server_name: &str, names: Option<&Names>, error: &str) {
    let addresses = names.map(|names| field::debug(&names.addresses));
    let dns = names.map(|names| field::debug(&names.dns));
    if error == EOF {
        // Load balancers constantly connect and disconnect as a health check, so this is no warning.
        tracing::debug!(
            "remote-addr" = remote,
            "server-name" = server_name,
            "ip-addresses" = addresses,
            "dns-names" = dns,
            error,
            "rejected connection on {side} endpoint"
        );
    } else {
        tracing::warn!(
            "remote-addr" = remote,
            "server-name" = server_name,
            "ip-addresses" = addresses,
            "dns-names" = dns,
            error,
            "rejected connection on {side} endpoint"
        );
    }
}

/// A stream that first replays bytes already read from it.
pub struct Prefixed<S> {
    first: Bytes,
    stream: S,
}

impl<S> Prefixed<S> {
    /// Returns a stream that yields `first` and then reads from `stream`.
    pub fn new(first: Bytes, stream: S) -> Prefixed<S> {
        Prefixed { first, stream }
    }

    pub fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Prefixed<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.first.is_empty() {
            return Pin::new(&mut this.stream).poll_read(cx, buf);
        }
        let n = this.first.len().min(buf.remaining());
        buf.put_slice(&this.first.split_to(n));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Prefixed<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::net::{TcpListener, TcpStream};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Level, Metadata, Subscriber};

    use super::*;
    use crate::handshakes::HandshakePriority;
    use crate::tls::{AutoTls, TlsOptions};

    /// Records the level of each log event.
    #[derive(Default)]
    struct Levels(Arc<Mutex<Vec<Level>>>);

    impl Subscriber for Levels {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn event(&self, event: &Event<'_>) {
            self.0.lock().unwrap().push(*event.metadata().level());
        }

        fn enter(&self, _: &Id) {}

        fn exit(&self, _: &Id) {}
    }

    #[tokio::test]
    async fn a_port_probe_logs_no_warning() {
        let dir = tempfile::tempdir().unwrap();
        let auto = AutoTls { dir: dir.path().to_owned(), validity_years: 1 };
        let options = TlsOptions { auto: Some(auto), ..TlsOptions::default() };
        let priority = HandshakePriority { lower: || {}, may_stay_normal: Box::new(|| true) };
        let handshakes = Handshakes::start("tls", options.server_config(&[]).unwrap(), priority).unwrap();
        let security = Security::Tls(Arc::new(handshakes));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (sent, level) in [(&b""[..], Level::DEBUG), (b"GET / HTTP/1.1\r\n\r\n", Level::WARN)] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            tokio::io::AsyncWriteExt::write_all(&mut client, sent).await.unwrap();
            drop(client);
            let (stream, _) = listener.accept().await.unwrap();
            let Err(Rejected::Handshake { server_name, error }) = security.secure(Stream::Tcp(stream)).await
            else {
                panic!("no handshake was made");
            };
            let levels = Levels::default();
            let seen = levels.0.clone();
            tracing::subscriber::with_default(levels, || {
                log_rejected("client", "127.0.0.1:1", &server_name, None, &error);
            });
            assert_eq!(*seen.lock().unwrap(), [level], "{error}");
        }
    }
}
