//! The load generator's sockets, with or without TLS. The generator shares the CPU with the servers, so it uses no
//! general client library.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConnection;

use crate::pki::Pki;

/// A server that is silent for this long is considered hung. Go's etcd compacts ten million keys for minutes.
pub const PATIENCE: Duration = Duration::from_secs(1_200);
/// An upper bound of the size of a TLS record, in bytes.
const RECORD: usize = 20 << 10;

/// A port of a member.
#[derive(Clone)]
pub struct Endpoint {
    pub address: SocketAddr,
    pub tls: Option<Arc<Pki>>,
}

impl Endpoint {
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Endpoint) -> bool {
        self.address == other.address
    }
}

pub struct Socket {
    tcp: TcpStream,
    tls: Option<ClientConnection>,
    ciphertext: Vec<u8>,
}

impl Socket {
    /// Connects and completes the TLS handshake.
    pub fn connect(endpoint: &Endpoint) -> io::Result<Socket> {
        let mut tcp = TcpStream::connect(endpoint.address)?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(PATIENCE))?;
        let Some(pki) = &endpoint.tls else { return Ok(Socket { tcp, tls: None, ciphertext: Vec::new() }) };
        let mut config = pki.client.clone();
        config.alpn_protocols = vec!["h2".into()];
        let mut tls = ClientConnection::new(Arc::new(config), endpoint.address.ip().into())
            .map_err(io::Error::other)?;
        tls.set_buffer_limit(None);
        while tls.is_handshaking() {
            tls.complete_io(&mut tcp)?;
        }
        Ok(Socket { tcp, tls: Some(tls), ciphertext: vec![0; 256 << 10] })
    }

    /// Writes all bytes. Blocks while the socket is full.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return self.tcp.write_all(bytes) };
        tls.writer().write_all(bytes)?;
        while tls.wants_write() {
            tls.write_tls(&mut self.tcp)?;
        }
        Ok(())
    }

    /// Reads once, and returns the number of plaintext bytes, which may be zero. Returns `None` at the end of
    /// the stream. `buffer` must be larger than a TLS record.
    pub fn receive(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let Some(tls) = &mut self.tls else {
            return self.tcp.read(buffer).map(|count| (count > 0).then_some(count));
        };
        // Leave room for a record that began in the previous read: `poll` does not see buffered plaintext.
        let limit = self.ciphertext.len().min(buffer.len() - RECORD);
        let count = self.tcp.read(&mut self.ciphertext[..limit])?;
        let mut rest = &self.ciphertext[..count];
        let mut filled = 0;
        while !rest.is_empty() {
            if tls.read_tls(&mut rest)? == 0 {
                return Err(io::Error::new(ErrorKind::InvalidData, "bytes after the end of the TLS stream"));
            }
            let length = tls.process_new_packets().map_err(io::Error::other)?.plaintext_bytes_to_read();
            tls.reader().read_exact(&mut buffer[filled..filled + length])?;
            filled += length;
        }
        Ok((count > 0).then_some(filled))
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.tcp.as_fd()
    }
}
