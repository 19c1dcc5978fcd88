//! A TCP proxy in front of each member's peer port, which can delay, throttle or block traffic.
//!
//! The source address identifies the dialling member, and each direction of each pair has its own rule.
//! Blocked bytes are delivered later, as TCP would after temporary packet loss.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use support::failure::{During, Outcome};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;

use crate::addresses::{PEER_PORT, address, proxy_address, slot_of};

/// Size of the read buffer, and so of the largest piece forwarded at once.
const PIECE_BYTES: usize = 16 << 10;
/// Pieces queued per direction of a connection (1 MiB). When full, the proxy stops reading.
const PIECES_MAX: usize = 64;
/// Connections to one member. Full: new ones wait in the listener's queue.
const CONNECTIONS_MAX: usize = 512;

/// The treatment of traffic from one member to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Pass,
    /// Delays each piece by 1 to 1.5 times this duration, preserving order.
    Late(Duration),
    /// Delays each piece by its transmission time at this rate.
    Narrow {
        bytes_per_sec: u64,
    },
    Hold,
}

type Rules = BTreeMap<(usize, usize), Rule>;

pub struct Proxy {
    rules: watch::Sender<Rules>,
}

impl Proxy {
    /// Listens for all slots. The tasks end with the runtime.
    pub async fn start(slots: usize) -> Outcome<Proxy> {
        let rules = watch::Sender::new(Rules::new());
        for to in 0..slots {
            let listener = TcpListener::bind((proxy_address(to), PEER_PORT)).await;
            tokio::spawn(serve(listener.during("listen for peers")?, to, rules.subscribe()));
        }
        Ok(Proxy { rules })
    }

    pub fn set(&self, from: usize, to: usize, rule: Rule) {
        self.rules.send_modify(|rules| {
            rules.insert((from, to), rule);
        });
    }

    pub fn clear(&self) {
        self.rules.send_modify(BTreeMap::clear);
    }
}

async fn serve(listener: TcpListener, to: usize, rules: watch::Receiver<Rules>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
        // Ignore connections that were aborted before the accept.
        let Ok((stream, peer)) = listener.accept().await else { continue };
        let rules = rules.clone();
        tokio::spawn(async move {
            if let Some(from) = slot(peer) {
                connect(stream, from, to, rules).await;
            }
            drop(place);
        });
    }
}

fn slot(peer: SocketAddr) -> Option<usize> {
    match peer.ip() {
        IpAddr::V4(address) => slot_of(address),
        IpAddr::V6(_) => None,
    }
}

async fn connect(near: TcpStream, from: usize, to: usize, rules: watch::Receiver<Rules>) {
    let there = Direction { from, to, rules: rules.clone() };
    let back = Direction { from: to, to: from, rules };
    // A TCP handshake needs both directions to be open.
    there.clone().open().await;
    back.clone().open().await;
    let Ok(far) = TcpStream::connect((address(to), PEER_PORT)).await else { return };
    for stream in [&near, &far] {
        if stream.set_nodelay(true).is_err() {
            return;
        }
    }
    let (near_reader, near_writer) = near.into_split();
    let (far_reader, far_writer) = far.into_split();
    // Either end closes both: HTTP/1.1 and raft streams have no use for half a connection.
    tokio::select! {
        () = pump(near_reader, far_writer, there) => {}
        () = pump(far_reader, near_writer, back) => {}
    }
}

#[derive(Clone)]
struct Direction {
    from: usize,
    to: usize,
    rules: watch::Receiver<Rules>,
}

impl Direction {
    fn rule(&self) -> Rule {
        self.rules.borrow().get(&(self.from, self.to)).copied().unwrap_or(Rule::Pass)
    }

    /// Waits until this direction is not blocked.
    async fn open(mut self) {
        while self.rule() == Rule::Hold {
            if self.rules.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn pump(mut reader: OwnedReadHalf, mut writer: OwnedWriteHalf, direction: Direction) {
    let (sender, mut pieces) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let late = direction.clone();
    let read = async move {
        let mut buffer = vec![0; PIECE_BYTES];
        let mut due = Instant::now();
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            // Keep the pieces in order.
            due = due.max(Instant::now() + delay(late.rule(), count));
            if sender.send((due, buffer[..count].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, piece)) = pieces.recv().await {
            tokio::time::sleep_until(due).await;
            direction.clone().open().await;
            if writer.write_all(&piece).await.is_err() {
                return;
            }
        }
        // Best effort: the other end may be gone.
        let _closed = writer.shutdown().await;
    };
    tokio::join!(read, write);
}

fn delay(rule: Rule, bytes: usize) -> Duration {
    match rule {
        Rule::Pass | Rule::Hold => Duration::ZERO,
        // The piece's size serves as the source of jitter.
        Rule::Late(delay) => delay + delay.mul_f64((bytes % 51) as f64 / 100.0),
        Rule::Narrow { bytes_per_sec } => Duration::from_secs_f64(bytes as f64 / bytes_per_sec.max(1) as f64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_follow_the_rule() {
        let late = Duration::from_millis(100);
        assert_eq!(delay(Rule::Pass, 100), Duration::ZERO);
        assert!((late..=late * 3 / 2).contains(&delay(Rule::Late(late), 1 << 14)));
        assert_eq!(delay(Rule::Narrow { bytes_per_sec: 1000 }, 500), Duration::from_millis(500));
    }
}
