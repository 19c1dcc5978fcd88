//! Loopback ports for test servers, which may restart on the same port.
//!
//! A port chosen by the kernel (`bind` to 0) is unsafe once released: any outgoing connection may take it
//! before the server binds it. So these ports lie below the ephemeral range (from 32768 on Linux, 49152
//! elsewhere), and each process reserves a block of them until it exits.

use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

/// Below the ephemeral range and above the usual ports of etcd and Kubernetes. Every port has five digits, so
/// tool output has a fixed width.
const FIRST: u16 = 20_000;
const BLOCKS: u16 = 25;
/// A process reserves a block by listening on its first port, so that port is never returned.
const BLOCK_LEN: u16 = 500;

/// Returns `count` unused ports. Successive calls cycle through the 499 ports of this process's block.
pub fn free(count: usize) -> io::Result<Vec<u16>> {
    static BLOCK: Mutex<Option<Block>> = Mutex::new(None);
    let mut block = BLOCK.lock().unwrap_or_else(PoisonError::into_inner);
    if block.is_none() {
        *block = Some(Block::reserve()?);
    }
    let block = block.as_mut().expect("the block was reserved above");
    (0..count).map(|_| block.next()).collect()
}

/// Returns `N` unused ports; see [`free`].
pub fn free_array<const N: usize>() -> io::Result<[u16; N]> {
    let ports = free(N)?;
    Ok(std::array::from_fn(|n| ports[n]))
}

struct Block {
    held: TcpListener,
    /// The offset of the last returned port within the block.
    last: u16,
}

impl Block {
    /// Reserves a free block. The search starts at an offset derived from the pid, to make collisions rare.
    fn reserve() -> io::Result<Block> {
        let start =
            u16::try_from(std::process::id() % u32::from(BLOCKS)).expect("below the number of blocks");
        (0..BLOCKS)
            .map(|n| FIRST + (start + n) % BLOCKS * BLOCK_LEN)
            .find_map(|port| listen(port).ok())
            .map(|held| Block { held, last: 0 })
            .ok_or_else(|| io::Error::other("all port blocks are reserved; stop other running tests"))
    }

    fn next(&mut self) -> io::Result<u16> {
        let first = self.held.local_addr()?.port();
        for _ in 1..BLOCK_LEN {
            self.last = self.last % (BLOCK_LEN - 1) + 1;
            if let Ok(probe) = listen(first + self.last) {
                // Closing is not enough: a child that another thread is spawning shares the socket for a moment.
                TcpStream::from(OwnedFd::from(probe)).shutdown(Shutdown::Both)?;
                return Ok(first + self.last);
            }
        }
        Err(io::Error::other(format!("all ports from {first} to {} are in use", first + BLOCK_LEN - 1)))
    }
}

fn listen(port: u16) -> io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn ports_differ_and_have_no_listener() {
        let mut given = HashSet::new();
        for port in free(100).unwrap().into_iter().chain(free_array::<50>().unwrap()) {
            assert!(given.insert(port), "{port} twice");
            listen(port).unwrap();
        }
    }

    #[test]
    fn two_holders_have_two_blocks() {
        let (mut one, mut other) = (Block::reserve().unwrap(), Block::reserve().unwrap());
        let all = |block: &mut Block| -> HashSet<u16> {
            (0..2 * BLOCK_LEN).map(|_| block.next().unwrap()).collect()
        };
        assert!(all(&mut one).is_disjoint(&all(&mut other)));
    }

    #[test]
    fn a_port_in_use_is_skipped() {
        let mut block = Block::reserve().unwrap();
        let port = block.next().unwrap();
        let _used = listen(port).unwrap();
        assert!((0..2 * BLOCK_LEN).all(|_| block.next().unwrap() != port));
    }
}
