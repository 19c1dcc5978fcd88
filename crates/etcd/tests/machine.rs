//! The server on machines with limited address space, with a `--wal-dir` that already exists, and with a blocked log
//! output.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::io::{Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};
use serde_json::{Value, json};
use support::failure::Outcome;
use support::member::{Member, Programs};
use support::process::Signal;
use support::{cluster, needs, process};

const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";
const PUT: &str = r#"{"key":"a2V5","value":"dmFsdWU="}"#;

/// Defines a member that starts as a shell, runs `setup` in its directory, and then becomes the server.
fn etcd_after(name: &str, root: &Path, launcher: &[&str], setup: &str) -> Member {
    let programs = Programs::in_folder(env!("CARGO_BIN_EXE_etcd").trim_end_matches("etcd"));
    let mut member = Member::new(name, &programs, root).unwrap();
    let script = format!(r#"{setup} && exec "$0" "$@""#);
    member.launcher = launcher.iter().chain(&["sh", "-c", &script]).map(ToString::to_string).collect();
    member
}

/// Repeats a call until it succeeds with a response that contains `wanted`. Fails with the end of the log if the
/// process exits first.
fn call(member: &mut Member, method: &str, body: &str, wanted: &str) -> Outcome {
    let request = serde_json::from_str(body)?;
    member.wait_until(method, |member| {
        member.call(method, &request).is_ok_and(|it| it.to_string().contains(wanted))
    })
}

fn put(member: &mut Member) -> Outcome {
    call(member, "kv/put", PUT, "revision")
}

fn has_the_key(member: &mut Member) {
    call(member, "kv/range", r#"{"key":"a2V5","serializable":true}"#, "dmFsdWU=").unwrap();
}

/// etcd 3.7 runs with the same limit and its default quota.
#[test]
fn members_defragment_and_install_snapshots_in_16_gb_of_address_space() {
    let dir = tempfile::tempdir().unwrap();
    let [mut leader, mut learner] =
        ["a", "b"].map(|name| etcd_after(name, dir.path(), &[], "ulimit -v 16000000"));
    leader.flag("--snapshot-count=10").flag("--snapshot-catchup-entries=1").start().unwrap();
    // More rounds than mappings fit into the limit, so that a leaked mapping shows.
    for _ in 0..12 {
        (0..25).for_each(|_| put(&mut leader).unwrap());
        call(&mut leader, "maintenance/defragment", "{}", "").unwrap();
    }
    let add = json!({ "peerURLs": [learner.peer_url.to_string()], "isLearner": true });
    call(&mut leader, "cluster/member/add", &add.to_string(), "").unwrap();
    cluster::join(std::slice::from_ref(&leader), &mut learner).unwrap();
    has_the_key(&mut learner);
    let log = leader.log();
    assert!(log.contains("sending database snapshot"), "{log}");
    assert!(!log.contains("ulimit -v"), "{log}");
}

#[test]
fn a_quota_beyond_the_address_space_causes_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = etcd_after("a", dir.path(), &[], "ulimit -v 16000000");
    member.flag("--quota-backend-bytes=20000000000").start().unwrap();
    put(&mut member).unwrap();
    assert!(member.log().contains("ulimit -v"), "{}", member.log());
}

#[test]
fn a_wal_dir_with_other_files_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = etcd_after("a", dir.path(), &[], "mkdir w && echo mine >w/notes.txt");
    member.flag("--wal-dir=w").start().unwrap();
    let log = put(&mut member).unwrap_err().0;
    assert!(log.contains("notes.txt"), "{log}");
    assert_eq!(member.wait_for_exit().unwrap().code(), Some(1));
    assert_eq!(fs::read(member.dir.join("w/notes.txt")).unwrap(), b"mine\n");
}

/// Checks that the log lands in `disk`, which `setup` makes visible as `w`, and is read again after a kill.
fn log_is_kept_on_the_other_disk(launcher: &[&str], setup: &str) {
    let dir = tempfile::tempdir().unwrap();
    let mut member = etcd_after("a", dir.path(), launcher, setup);
    fs::create_dir_all(member.dir.join("disk/lost+found")).unwrap();
    member.flag("--wal-dir=w").start().unwrap();
    put(&mut member).unwrap();
    assert!(member.dir.join("disk").join(FIRST_SEGMENT).is_file());
    member.start().unwrap();
    has_the_key(&mut member);
}

#[test]
fn a_wal_dir_may_be_a_symbolic_link() {
    log_is_kept_on_the_other_disk(&[], "ln -sfn disk w");
}

#[test]
fn a_wal_dir_may_be_a_mount_point() {
    let launcher = ["unshare", "--map-root-user", "--mount"];
    let setup = "mkdir -p disk w && mount --bind disk w";
    let dir = tempfile::tempdir().unwrap();
    let mounted = process::output(
        etcd_after("a", dir.path(), &launcher, setup).command_without_flags().arg("--version"),
    );
    if needs::or_skip("user and mount namespaces", mounted).is_some() {
        log_is_kept_on_the_other_disk(&launcher, setup);
    }
}

/// Defines a member whose stderr is a full pipe. Returns the pipe too, which does not block the test.
fn with_full_pipe(root: &Path) -> (Member, fs::File) {
    let member = etcd_after("a", root, &[], "exec 2>pipe");
    let path = member.dir.join("pipe");
    rustix::fs::mkfifoat(CWD, &path, Mode::RWXU).unwrap();
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut pipe = fs::File::from(rustix::fs::open(&path, flags, Mode::empty()).unwrap());
    fill(&mut pipe);
    (member, pipe)
}

fn fill(pipe: &mut fs::File) {
    for len in [4096, 1] {
        while pipe.write(&vec![b'\n'; len]).is_ok() {}
    }
}

#[test]
fn a_member_with_a_full_log_pipe_serves_counts_its_dropped_lines_and_stops() {
    const GAP: &str = "dropped log lines";
    let dir = tempfile::tempdir().unwrap();
    let (mut member, mut pipe) = with_full_pipe(dir.path());
    // Every request is logged, with its key.
    member.flag("--warning-unary-request-duration=1ns").start().unwrap();
    put(&mut member).unwrap();
    let dropped = |member: &Member| member.metric("kelson_log_lines_dropped_total", &[]).unwrap();
    assert_eq!(dropped(&member), 0.0);
    let long_key = json!({ "key": "a2V5".repeat(100_000) });
    let drops = |member: &Member| member.call("kv/range", &long_key).is_ok() && dropped(member) > 1.0;
    member.wait_until("dropped lines", drops).unwrap();
    put(&mut member).unwrap();
    has_the_key(&mut member);

    let mut log = Vec::new();
    let mut has_gap = |_: &Member| {
        // The read ends with an error when the pipe is empty.
        pipe.read_to_end(&mut log).unwrap_err();
        std::thread::yield_now();
        log.ends_with(b"\n") && String::from_utf8_lossy(&log[log.len().saturating_sub(8192)..]).contains(GAP)
    };
    // The pipe holds only 64 KiB at a time.
    member.wait_until("the line about the gap", |member| (0..200).any(|_| has_gap(member))).unwrap();
    let log = String::from_utf8(log).unwrap();
    assert!(log.contains("Running: ") && log.contains(support::member::READY_MESSAGE));
    let gaps: Vec<Value> = log
        .lines()
        .filter(|line| line.contains(GAP))
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        gaps.iter().map(|gap| gap["dropped-lines"].as_f64()).collect::<Vec<_>>(),
        [Some(dropped(&member))]
    );

    fill(&mut pipe);
    assert_eq!(member.terminate().unwrap().signal(), Some(Signal::TERM.as_raw()));
}

#[test]
fn a_fatal_error_ends_a_member_with_a_full_log_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let (mut member, _pipe) = with_full_pipe(dir.path());
    member.flag("--peer-trusted-ca-file=/nonexistent").start().unwrap();
    assert_eq!(member.wait_for_exit().unwrap().code(), Some(1));
}
