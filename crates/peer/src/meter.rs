//! Counts the packets of an outgoing stream, from which the server learns of packet loss.

use std::os::fd::{AsFd, OwnedFd};

use disk::TcpCounters;
use links::Packets;
use parking_lot::Mutex;

pub struct Meter {
    /// A second descriptor of the stream's socket, so that reading the counters never waits for a write.
    socket: OwnedFd,
    last: Mutex<TcpCounters>,
}

impl Meter {
    pub fn new(socket: OwnedFd) -> Meter {
        Meter { socket, last: Mutex::default() }
    }

    /// Returns the packets since the last call.
    pub fn take(&self) -> Packets {
        let Some(now) = disk::tcp_counters(self.socket.as_fd()) else { return Packets::default() };
        let last = std::mem::replace(&mut *self.last.lock(), now);
        Packets { sent: now.sent.wrapping_sub(last.sent), resent: now.resent.wrapping_sub(last.resent) }
    }
}
