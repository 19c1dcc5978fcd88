//! Notifies systemd that the member is ready, or still repairing, with datagrams to `NOTIFY_SOCKET`.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use golang::system_error;
use server::Server;

use crate::log;
use crate::logging::Level;

const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
/// Each notice lets the start take this much longer. The last one must cover the member's announcement, too.
const REPAIR_EXTENSION: Duration = Duration::from_secs(90);

/// Extends systemd's time limit for the start while the member is repairing, and shows the progress in `systemctl status`.
pub async fn while_repairing(server: Server) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|_| server.is_repairing()) else { return };
    while server.is_repairing() {
        let status = server.current_conditions().first().map(ToString::to_string).unwrap_or_default();
        let message = format!(
            "EXTEND_TIMEOUT_USEC={}\nSTATUS={}",
            REPAIR_EXTENSION.as_micros(),
            status.replace('\n', " ")
        );
        // `ready` reports a socket that does not work.
        send(Some(&socket), message.as_bytes()).ok();
        tokio::time::sleep(REPAIR_INTERVAL).await;
    }
    send(Some(&socket), b"STATUS=").ok();
}

pub fn ready() {
    log!(Level::Info, "notifying init daemon");
    match send(std::env::var_os("NOTIFY_SOCKET").as_deref(), b"READY=1") {
        Ok(()) => log!(Level::Info, "successfully notified init daemon"),
        Err(error) => {
            let error = system_error::reason(&error);
            log!(Level::Error, "failed to notify systemd for readiness", "error" => error);
        }
    }
}

/// Sends `message` unless `socket` is unset or empty. `@name` is a socket in the abstract namespace.
fn send(socket: Option<&OsStr>, message: &[u8]) -> io::Result<()> {
    let Some(name) = socket.filter(|name| !name.is_empty()) else { return Ok(()) };
    let address = match name.as_bytes().split_first() {
        Some((b'@', name)) => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_arrives_at_the_named_socket() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("bound");
        send(Some(path.as_os_str()), b"READY=1").expect("sent");
        let mut buffer = [0; 16];
        let len = socket.recv(&mut buffer).expect("received");
        assert_eq!(&buffer[..len], b"READY=1");
        assert!(send(None, b"READY=1").is_ok());
        assert!(send(Some(OsStr::new("/nonexistent/socket")), b"READY=1").is_err());
    }
}
