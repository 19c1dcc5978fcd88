//! Tests the server process as supervisors and scripts see it: exit codes, messages, readiness and signals.
//!
//! These members use Unix sockets for clients and for readiness, so they are not those of `support::member`.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use proto::walpb;
use serde_json::{Value, json};
use support::log::Capture;
use support::ports;
use support::process::{Process, Signal};
use support::wait::Wait;

/// Generous, for loaded machines. Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns a command that runs the binary in a clean environment.
fn etcd(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcd"));
    command.args(arguments).env_clear().env("PATH", "/usr/bin:/bin");
    command
}

fn run(arguments: &[&str]) -> Output {
    etcd(arguments).output().expect("the binary starts")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn version_is_four_lines_on_stdout() {
    let output = run(&["--version"]);
    assert_eq!(output.status.code(), Some(0));
    let lines: Vec<String> = text(&output.stdout).lines().map(str::to_owned).collect();
    assert_eq!(lines.len(), 4);
    assert_eq!(lines[0], "etcd Version: 3.7.5");
    assert!(lines[1].starts_with("Git SHA: ") && lines[2].starts_with("Go Version: rustc "));
    assert!(lines[3].starts_with("Go OS/Arch: linux/"));
}

#[test]
fn help_goes_to_both_outputs_and_succeeds() {
    let output = run(&["--help"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(text(&output.stderr).starts_with("Usage:"));
    let flags = text(&output.stdout);
    assert!(flags.lines().any(|line| line.trim_start().starts_with("--unsafe-no-fsync ")));
}

/// The codes and texts were recorded from etcd 3.7.4, for the cases that it also rejects.
#[test]
fn mistakes_have_gos_exit_codes() {
    for (arguments, code, wanted) in [
        (&["--foo"][..], 2, "flag provided but not defined: -foo\nUsage:"),
        (
            &["--heartbeat-interval=x"],
            2,
            "invalid value \"x\" for flag -heartbeat-interval: parse error\nUsage:",
        ),
        (&["--log-level=x"], 2, "panic: unrecognized level: \"x\""),
        // zap accepts "warning" for "warn".
        (&["--log-level=warning", "--heartbeat-interval=0"], 1, "--heartbeat-interval must be >0"),
        (&["stray"], 1, r#""error":"\"stray\" is not a valid flag""#),
        (&["--heartbeat-interval=0"], 1, r#""error":"--heartbeat-interval must be >0 (set to 0ms)""#),
        (&["--config-file=/nonexistent"], 1, "open /nonexistent: no such file or directory"),
        (&["--listen-client-urls=http://127.0.0.1:0"], 1, "advertise client URLs are not set"),
        (&["grpc-proxy", "start", "--resolver-ttl=3"], 1, "invalid resolver-prefix"),
        (
            &["--listen-peer-urls=http://127.0.0.1:0", "--peer-trusted-ca-file=/nonexistent"],
            1,
            "open /nonexistent: no such file or directory",
        ),
        (&["gateway", "start", "--endpoints=127.0.0.1"], 1, "error parsing endpoint \"127.0.0.1\""),
    ] {
        let output = run(arguments);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {stderr}");
        assert!(stderr.contains(wanted), "{arguments:?}: {stderr}");
    }
}

#[test]
fn a_variable_beside_its_flag_is_fatal() {
    let output = etcd(&["--name=a"]).env("ETCD_NAME", "a").output().expect("the binary starts");
    assert_eq!(output.status.code(), Some(1));
    let stderr = text(&output.stderr);
    assert!(stderr.contains(r#""level":"fatal""#) && stderr.contains("ETCD_NAME"), "{stderr}");
}

/// A directory of the v2 proxy causes a panic, as in etcd.
#[test]
fn a_panic_ends_with_a_fatal_line_that_has_help() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir(dir.path().join("proxy")).expect("created");
    let output = run(&[&format!("--data-dir={}", dir.path().display())]);
    assert_eq!(output.status.code(), Some(2));
    let stderr = text(&output.stderr);
    let last = stderr.lines().last().unwrap_or_default();
    assert!(
        last.contains(r#""level":"fatal""#) && last.contains(r#""help":"--data-dir belongs"#),
        "{stderr}"
    );
}

/// Retries on EINTR, which calls with a timeout return when a paused machine resumes.
fn retry_interrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => return other,
        }
    }
}

/// A running member. It uses Unix sockets, so that tests do not compete for ports.
struct Running {
    process: Process,
    dir: tempfile::TempDir,
    supervisor: UnixDatagram,
}

impl Running {
    /// Starts a member and waits for its readiness notification.
    fn start(dir: tempfile::TempDir, more: &[&str]) -> Running {
        let mut arguments = vec![
            "--listen-peer-urls=http://127.0.0.1:0",
            "--initial-advertise-peer-urls=http://127.0.0.1:2380",
        ];
        arguments.extend(more);
        let mut running = Running::spawn(dir, "m", &arguments);
        running.wait_until_ready();
        running
    }

    fn spawn(dir: tempfile::TempDir, name: &str, more: &[&str]) -> Running {
        let notified = dir.path().join("notify");
        let _ = std::fs::remove_file(&notified);
        let supervisor = UnixDatagram::bind(&notified).expect("bound");
        supervisor.set_read_timeout(Some(PATIENCE)).expect("set");
        let clients = format!("unix://{}", dir.path().join("clients").display());
        let data_dir = dir.path().join("data").display().to_string();
        let mut arguments = vec![
            "--name",
            name,
            "--data-dir",
            &data_dir,
            "--listen-client-urls",
            &clients,
            "--advertise-client-urls",
            &clients,
            "--unsafe-no-fsync",
            "--heartbeat-interval=10",
            "--election-timeout=50",
            "--log-level=debug",
        ];
        arguments.extend(more);
        let process = Process::start(
            name,
            etcd(&arguments).env("NOTIFY_SOCKET", &notified),
            &dir.path().join("log"),
            Capture::Stderr,
        );
        Running { process: process.expect("the binary starts"), dir, supervisor }
    }

    fn wait_until_ready(&mut self) {
        let mut message = [0; 64];
        match retry_interrupted(|| self.supervisor.recv(&mut message)) {
            Ok(len) => assert_eq!(&message[..len], b"READY=1"),
            Err(error) => panic!("not ready ({error}): {}", self.end(Signal::KILL).1.join("\n")),
        }
    }

    fn get(&self, path: &str) -> String {
        let mut stream = UnixStream::connect(self.dir.path().join("clients")).expect("the socket is there");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n").expect("sent");
        response(stream)
    }

    /// Sends a call to the JSON gateway, which gives up after `timeout`. Returns the connection with its response unread.
    fn post(&self, path: &str, timeout: Duration, request: &Value) -> UnixStream {
        let mut stream = UnixStream::connect(self.dir.path().join("clients")).expect("the socket is there");
        let (body, seconds) = (request.to_string(), timeout.as_secs());
        let headers = format!(
            "Host: m\r\nConnection: close\r\nGrpc-Timeout: {seconds}S\r\nContent-Length: {}",
            body.len()
        );
        write!(stream, "POST {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").expect("sent");
        stream
    }

    /// Sends `signal` and waits for the exit. Returns the signal that killed the process, and the log.
    fn end(&mut self, signal: Signal) -> (Option<i32>, Vec<String>) {
        let status = self.process.stop(signal).expect("the process exits");
        (status.signal(), self.process.log.text().lines().map(str::to_owned).collect())
    }

    fn becomes_healthy(&self) {
        let started = std::time::Instant::now();
        while !self.get("/health").ends_with(r#"{"health":"true","reason":""}"#) {
            assert!(started.elapsed() < PATIENCE, "not healthy in time");
        }
    }

    fn leads(&self) -> bool {
        self.get("/metrics").lines().any(|line| line == "etcd_server_is_leader 1")
    }
}

fn response(mut stream: UnixStream) -> String {
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("answered");
    response
}

fn check_record(line: &str) -> Value {
    let record: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    for field in ["level", "ts", "caller", "msg"] {
        assert!(record[field].is_string(), "{field}: {line}");
    }
    assert_ne!(record["level"], "error", "{line}");
    record
}

#[test]
fn a_member_is_ready_serves_and_ends_by_the_signal() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut running = Running::start(dir, &["--experimental-initial-corrupt-check=true"]);
    // Go programs ignore these signals.
    for signal in [Signal::USR1, Signal::USR2, Signal::IO] {
        running.process.signal(signal).expect("the process is running");
    }
    // Pause for longer than a heartbeat. Without followers, this must not count as a heartbeat failure.
    running.process.signal(Signal::STOP).expect("the process is running");
    std::thread::sleep(Duration::from_millis(100));
    running.process.signal(Signal::CONT).expect("the process is paused");
    assert!(running.get("/health").ends_with(r#"{"health":"true","reason":""}"#));
    assert!(running.get("/metrics").contains("\netcd_server_heartbeat_send_failures_total 0\n"));
    assert!(running.get("/version").contains(r#""etcdserver":"3.7.5""#));
    assert!(running.dir.path().join("data/member/wal").is_dir());
    let (signal, log) = running.end(Signal::TERM);
    assert_eq!(signal, Some(Signal::TERM.as_raw()), "{}", log.join("\n"));
    let messages: Vec<String> =
        log.iter().map(|line| check_record(line)["msg"].as_str().unwrap_or_default().to_owned()).collect();
    for wanted in ["ready to serve client requests", "received signal; shutting down", "closed etcd server"] {
        assert!(messages.iter().any(|message| message == wanted), "{wanted}: {}", log.join("\n"));
    }
    assert!(log.iter().any(|line| line.contains(r#""snapshot-catchup-entries":5000"#)));

    // Restart on the same data. `--initial-cluster` is now ignored, so it may name other members.
    let dir = std::mem::replace(&mut running.dir, tempfile::tempdir().expect("a temporary directory"));
    let mut running = Running::start(
        dir,
        &["--initial-cluster=x=http://h:1,y=http://h:2", "--feature-gates=InitialCorruptCheck=true"],
    );
    assert!(running.get("/health").contains("200 OK"));
    let (signal, log) = running.end(Signal::INT);
    assert_eq!(signal, Some(Signal::INT.as_raw()), "{}", log.join("\n"));
    for wanted in ["server has already been initialized", "initial corruption checking passed; no corruption"]
    {
        assert!(log.iter().any(|line| line.contains(wanted)), "{wanted}: {}", log.join("\n"));
    }
}

#[test]
fn refused_lists_are_logged_once_with_advice() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut running = Running::start(dir, &["--response-budget-bytes=1"]);
    // Keys and values are in base64.
    for key in 1000..1200 {
        let put = json!({ "key": key.to_string(), "value": "A".repeat(32 << 10) });
        assert!(response(running.post("/v3/kv/put", PATIENCE, &put)).contains("revision"));
    }
    let all = json!({ "key": "AA==", "range_end": "AA==" });
    let mut holder = running.post("/v3/kv/range", PATIENCE, &all);
    holder.read_exact(&mut [0]).expect("the response begins");
    for refused in [0; 2].map(|_| running.post("/v3/kv/range", Duration::from_secs(8), &all)) {
        assert!(response(refused).contains("etcdserver: too many requests"));
    }
    drop(holder);
    let (_, log) = running.end(Signal::TERM);
    let warnings: Vec<_> = log.iter().filter(|line| line.contains("refused a list")).collect();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("ETCD_RESPONSE_BUDGET_BYTES"), "{warnings:?}");
}

#[test]
fn a_first_start_that_was_cut_short_begins_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let url = "http://127.0.0.1:2380";
    let members = membership::initial_members(&[("m".to_owned(), url.to_owned())], "etcd-cluster");
    let me = members.expect("a member").remove(0).id;
    // Simulate a power cut between the creation of the WAL and its first entry.
    let metadata = walpb::Metadata { node_id: me.0, cluster_id: membership::ClusterId::of([me]).0 };
    let wal_dir = dir.path().join("data/member/wal");
    std::fs::create_dir_all(wal_dir.parent().expect("the path has a parent")).expect("made");
    let log = wal::Wal::create(
        Arc::new(disk::RealDisk),
        &wal_dir,
        metadata.encode_to_vec().into(),
        wal::Options::default(),
    );
    drop(log.expect("made"));
    let running = Running::start(dir, &[]);
    running.becomes_healthy();
    let (_, log) = { running }.end(Signal::TERM);
    assert!(log.iter().any(|line| line.contains("never completely made")), "{}", log.join("\n"));
}

#[test]
fn a_port_that_is_taken_is_named() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
    let url = format!("http://{}", taken.local_addr().expect("bound"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let output = start_with(dir.path(), &["--listen-peer-urls", &url]);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("bind: address already in use"), "{stderr}");
}

fn start_with(dir: &Path, arguments: &[&str]) -> Output {
    let data_dir = dir.join("data").display().to_string();
    let mut all = vec!["--data-dir", &data_dir];
    all.extend(arguments);
    run(&all)
}

/// Starts a healthy cluster over Unix sockets. Returns its three members and a function that restarts one.
fn three_members() -> (Vec<Running>, impl Fn(usize, tempfile::TempDir) -> Running) {
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().expect("a temporary directory")).collect();
    let urls: Vec<String> =
        dirs.iter().map(|dir| format!("unix://{}", dir.path().join("peers").display())).collect();
    let cluster: Vec<String> = urls.iter().enumerate().map(|(n, url)| format!("m{n}={url}")).collect();
    let cluster = cluster.join(",");
    let spawn = move |n: usize, dir: tempfile::TempDir| {
        let arguments = [
            "--listen-peer-urls",
            &urls[n],
            "--initial-advertise-peer-urls",
            &urls[n],
            "--initial-cluster",
            &cluster,
        ];
        Running::spawn(dir, &format!("m{n}"), &arguments)
    };
    let mut members: Vec<Running> = dirs.into_iter().enumerate().map(|(n, dir)| spawn(n, dir)).collect();
    for member in &mut members {
        member.wait_until_ready();
    }
    members.iter().for_each(Running::becomes_healthy);
    (members, spawn)
}

/// Kills the leader, then restarts it.
#[test]
fn three_members_survive_the_loss_of_their_leader() {
    let (mut members, spawn) = three_members();
    let started = std::time::Instant::now();
    let leader = loop {
        if let Some(leader) = members.iter().position(Running::leads) {
            break leader;
        }
        assert!(started.elapsed() < PATIENCE, "no leader in time");
    };
    let (signal, _) = members[leader].end(Signal::KILL);
    assert_eq!(signal, Some(Signal::KILL.as_raw()));
    for (n, member) in members.iter().enumerate() {
        if n != leader {
            member.becomes_healthy();
        }
    }
    let dir =
        std::mem::replace(&mut members[leader].dir, tempfile::tempdir().expect("a temporary directory"));
    members[leader] = spawn(leader, dir);
    members[leader].wait_until_ready();
    members[leader].becomes_healthy();
    for member in &mut members {
        let (signal, log) = member.end(Signal::TERM);
        assert_eq!(signal, Some(Signal::TERM.as_raw()), "{}", log.join("\n"));
        log.iter().for_each(|line| drop(check_record(line)));
    }
}

/// When a whole cluster is stopped, the last members hold requests that can no longer commit.
#[test]
fn a_member_without_a_quorum_stops_without_waiting_for_requests() {
    let (mut members, _) = three_members();
    let mut last = members.pop().expect("three");
    for member in &mut members {
        member.end(Signal::KILL);
    }
    let clients = format!("unix://{}", last.dir.path().join("clients").display());
    let putting = std::thread::spawn(move || {
        let client = client::Client::new(client::Config::to([&clients])).expect("a client");
        let request = proto::etcdserverpb::PutRequest { key: "k".into(), ..Default::default() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(client.put(request)).expect_err("there is no quorum").to_string()
    });
    let pending = |member: &Running| {
        member.get("/metrics").lines().any(|line| line == "etcd_server_proposals_pending 1")
    };
    while !pending(&last) {
        assert!(!putting.is_finished(), "refused: {}", putting.join().expect("no panic"));
    }
    let (signal, log) = last.end(Signal::TERM);
    assert_eq!(signal, Some(Signal::TERM.as_raw()), "{}", log.join("\n"));
    // The put must fail at shutdown, not with "request timed out".
    let answer = putting.join().expect("no panic");
    assert!(answer.contains("etcdserver: server stopped"), "{answer}\n{}", log.join("\n"));
}

#[test]
fn members_find_each_other_by_a_token() {
    const TOKEN: &str = "cluster-of-two";
    let dir = tempfile::tempdir().expect("a temporary directory");
    let registry = format!("unix://{}", dir.path().join("clients").display());
    let mut registrar = Running::start(dir, &[]);
    let put = |key: &str, value: &str| {
        let client = client::Client::new(client::Config::to([&registry])).expect("a client");
        let key = format!("/_etcd/registry/{TOKEN}/{key}");
        let request = proto::etcdserverpb::PutRequest {
            key: key.into(),
            value: value.to_owned().into(),
            ..proto::etcdserverpb::PutRequest::default()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(client.put(request)).expect("put");
    };
    put("_config/size", "2");
    let spawn = |name: &str| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let peers = format!("unix://{}", dir.path().join("peers").display());
        let arguments = [
            "--listen-peer-urls",
            &peers,
            "--initial-advertise-peer-urls",
            &peers,
            "--discovery-token",
            TOKEN,
            "--discovery-endpoints",
            &registry,
        ];
        Running::spawn(dir, name, &arguments)
    };
    let mut members = ["a", "b"].map(spawn);
    for member in &mut members {
        member.wait_until_ready();
    }
    // The third member finds the cluster full.
    let mut late = spawn("c");
    let status = late.process.wait_for_exit(Wait::up_to(PATIENCE)).expect("the process exits");
    let log = late.process.log.text();
    assert_eq!(status.code(), Some(1), "{log}");
    let expected = r#""error":"failed to join discovery cluster (discovery: cluster is full)""#;
    assert!(log.contains(expected), "{log}");
    for member in members.iter_mut().chain([&mut registrar]) {
        let (signal, log) = member.end(Signal::TERM);
        assert_eq!(signal, Some(Signal::TERM.as_raw()), "{}", log.join("\n"));
    }
}

#[test]
fn the_gateway_forwards_to_a_reachable_member() {
    let [own, dead] = ports::free_array().expect("free ports");
    let member = TcpListener::bind("127.0.0.1:0").expect("bound");
    let listen = format!("127.0.0.1:{own}");
    let endpoints = format!("http://127.0.0.1:{dead},{}", member.local_addr().expect("bound"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = etcd(&["gateway", "start", "--listen-addr", &listen, "--endpoints", &endpoints]);
    let _gateway = Process::start("gateway", &mut command, &dir.path().join("log"), Capture::Stderr)
        .expect("the binary starts");
    let started = std::time::Instant::now();
    let mut client = loop {
        match TcpStream::connect(&listen) {
            Ok(client) => break client,
            Err(error) => assert!(started.elapsed() < PATIENCE, "{error}"),
        }
    };
    client.write_all(b"question").expect("sent");
    let (mut asked, _) = member.accept().expect("the gateway connects");
    let mut question = [0; 8];
    asked.read_exact(&mut question).expect("received");
    assert_eq!(&question, b"question");
    asked.write_all(b"answer").expect("sent");
    drop(asked);
    let mut answer = String::new();
    client.read_to_string(&mut answer).expect("received");
    assert_eq!(answer, "answer");
}
