//! Reads the kernel's counters of a TCP connection.

use std::os::fd::{AsRawFd, BorrowedFd};

/// Positions in Linux's `struct tcp_info`, in 32-bit words. The structure only ever grows at its end, and the C
/// libraries declare different parts of it. Source: Linux `include/uapi/linux/tcp.h`.
const TOTAL_RETRANS: usize = 25;
const DATA_SEGS_OUT: usize = 39;

/// Counts of segments with data since the connection was opened. They wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TcpCounters {
    /// All segments, including retransmissions.
    pub sent: u32,
    pub resent: u32,
}

/// Returns `None` if the socket is not TCP, or the kernel lacks the counters.
pub fn tcp_counters(socket: BorrowedFd<'_>) -> Option<TcpCounters> {
    let mut info = [0_u32; DATA_SEGS_OUT + 1];
    let mut len = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the kernel writes at most `len` bytes to `info`, and every bit pattern is a valid `u32`.
    let status = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            info.as_mut_ptr().cast(),
            &mut len,
        )
    };
    (status == 0 && len as usize == size_of_val(&info))
        .then_some(TcpCounters { sent: info[DATA_SEGS_OUT], resent: info[TOTAL_RETRANS] })
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn each_write_that_arrived_was_one_segment() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        for _ in 0..3 {
            sender.write_all(b"x").unwrap();
            receiver.read_exact(&mut [0]).unwrap();
        }
        let TcpCounters { sent, resent } = tcp_counters(sender.as_fd()).unwrap();
        assert_eq!(sent - resent, 3);
        assert_eq!(tcp_counters(UnixStream::pair().unwrap().0.as_fd()), None);
    }
}
