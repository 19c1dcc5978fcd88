#![allow(clippy::unwrap_used)]

//! After a timeout, etcdctl says that maintenance continues only if a member received the request.

use std::io::{self, Write};
use std::net::TcpListener;
use std::process::Command;

/// An empty SETTINGS frame, with which an HTTP/2 server accepts a connection.
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

/// Runs etcdctl against a server that sends `greeting` and nothing else. Returns stderr.
fn time_out(greeting: &'static [u8], arguments: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        stream.write_all(greeting)?;
        io::copy(&mut stream, &mut io::sink())
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    let output =
        command.env_clear().args(["--endpoints", &endpoint]).args(arguments.split(' ')).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && output.stdout.is_empty(), "{stderr}");
    assert!(stderr.lines().last().unwrap().contains("context deadline exceeded"), "{stderr}");
    stderr
}

#[test]
fn defragmentation_continues() {
    let stderr = time_out(SETTINGS, "defrag");
    for text in ["goes on with the defragmentation", "finished defragmenting directory", "--command-timeout"]
    {
        assert!(stderr.contains(text), "{stderr}");
    }
}

#[test]
fn physical_compaction_continues() {
    let stderr = time_out(SETTINGS, "compaction 5 --physical");
    for text in ["goes on with the compaction", "finished scheduled compaction", "--command-timeout"] {
        assert!(stderr.contains(text), "{stderr}");
    }
}

#[test]
fn the_hint_distinguishes_a_silent_port_from_a_silent_member() {
    let stderr = time_out(b"", "get a");
    assert!(stderr.contains("no response to the connection attempt"), "{stderr}");
    let stderr = time_out(SETTINGS, "get a");
    assert!(stderr.contains("connected, but the request did not finish"), "{stderr}");
}

#[test]
fn a_request_that_was_never_sent_gets_no_note() {
    for command in ["defrag", "compaction 5 --physical"] {
        // A silent port, a port with another protocol, and a member that does not answer the login.
        for (greeting, flags) in [(&b""[..], ""), (b"HTTP/1.1 400\r\n\r\n", ""), (SETTINGS, " --user=a:b")] {
            let stderr =
                time_out(greeting, &format!("{command} --command-timeout=200ms --dial-timeout=200ms{flags}"));
            assert!(!stderr.contains("goes on"), "{stderr}");
        }
    }
}
