//! Runs the image under runc with an unknown uid, no capabilities and a read-only root.

use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use support::failure::{During, Outcome};
use support::log::Capture;
use support::member::READY_MESSAGE;
use support::process::{Process, Signal};

use super::{LAYOUT, WAIT, sh, write};
use crate::transcript::Transcript;

const UID: u32 = 54321;

/// Each check, its script for the image's shell, and the expected output.
const CHECKS: [(&str, &str, &str); 7] = [
    (
        "uid and capabilities of etcd",
        "while read name value rest; do case $name in Uid:|CapBnd:) printf \"$value \"; esac; done </proc/1/status",
        "54321 0000000000000000",
    ),
    ("the root", "true >/tmp/file || echo read-only", "read-only"),
    ("sh -c etcdctl", "etcdctl put greeting hello", "OK"),
    ("a name in /etc/hosts", "etcdctl --endpoints listed.test:2379 get greeting --print-value-only", "hello"),
    ("a name in DNS", "etcdctl --endpoints served.test:2379 get greeting --print-value-only", "hello"),
    (
        "etcdutl",
        "etcdctl snapshot save db >&2; etcdutl snapshot restore db --data-dir new; echo new/*",
        "new/member",
    ),
    ("licences", "cd /usr/share/doc; echo *", "ca-certificates dash kelson libc6 libgcc-s1"),
];

pub fn check(container: &str) -> Outcome {
    let mut transcript = Transcript::new("runc");
    let spec = sh(&format!("umoci unpack --image {LAYOUT}:ours bundle; cat bundle/config.json"))?;
    let spec: Value = serde_json::from_str(&spec)?;
    transcript.expect("the default uid", spec["process"]["user"]["uid"].to_string(), "0")?;
    write("bundle/config.json", &restrict(spec, container).to_string())?;
    write("bundle/rootfs/etc/hosts", "127.0.0.1 localhost listed.test\n")?;
    write("bundle/rootfs/etc/resolv.conf", "nameserver 127.0.0.1\n")?;
    let dns = UdpSocket::bind("127.0.0.1:53").during("bind the DNS port")?;
    std::thread::spawn(move || serve_dns(&dns));

    let mut runc = Command::new("runc");
    runc.args(["run", "--bundle", "bundle", container]);
    let mut etcd = Process::start("runc", &mut runc, Path::new("runc.log"), Capture::AppendAll)?;
    etcd.wait_until("readiness", WAIT, |log| log.text().contains(READY_MESSAGE))?;
    let checked = CHECKS.iter().try_for_each(|(check, script, wanted)| {
        transcript.expect(check, sh(&format!("runc exec {container} sh -ec '{script}'"))?, wanted)
    });
    etcd.signal(Signal::TERM)?;
    let status = etcd.wait_for_exit(WAIT)?;
    checked?;
    // Compat: process 1 cannot be ended by its own signal, so etcd exits with 0 there.
    transcript.expect("SIGTERM as process 1", status.to_string(), "exit status: 0")
}

fn restrict(mut spec: Value, container: &str) -> Value {
    spec["linux"]["cgroupsPath"] = json!(format!("/{container}"));
    spec["root"]["readonly"] = json!(true);
    spec["process"]["terminal"] = json!(false);
    spec["process"]["user"] = json!({ "uid": UID, "gid": UID });
    spec["process"]["capabilities"] = json!({});
    // No network namespace: the container uses the node's network, as a static pod does.
    spec["linux"]["namespaces"] = ["pid", "ipc", "uts", "mount"].map(|kind| json!({ "type": kind })).into();
    if let Some(mounts) = spec["mounts"].as_array_mut() {
        // A volume with the permissions of the image's folder.
        let source = "rootfs/var/lib/etcd";
        mounts.push(json!({ "destination": "/var/lib/etcd", "source": source, "options": ["bind"] }));
    }
    spec
}

/// Resolves `served.test` to 127.0.0.1, and answers all other queries with no record. Source: RFC 1035, 4.1.
fn serve_dns(socket: &UdpSocket) -> std::io::Result<()> {
    const QUESTION: &[u8] = b"\x06served\x04test\0\0\x01\0\x01";
    /// The question's name, type A, class IN, no TTL, and four bytes of address.
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1];
    const RESPONSE_FLAGS: [u8; 2] = [0x85, 0x80];
    const ANSWER_COUNT_OFFSET: usize = 7;
    loop {
        let mut message = vec![0; 512];
        let (length, client) = socket.recv_from(&mut message)?;
        message[2..4].copy_from_slice(&RESPONSE_FLAGS);
        message.truncate(length);
        if message.ends_with(QUESTION) {
            message[ANSWER_COUNT_OFFSET] = 1;
            message.extend(RECORD);
        }
        socket.send_to(&message, client)?;
    }
}
