//! Checks that need no root: the syntax of the unit, and the readiness, exit codes and last log line of the process.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::log::Capture;
use support::member::MemberFlags;
use support::ports;
use support::process::{Process, Signal};
use support::wait::Wait;
use tempfile::TempDir;

use crate::options::Options;
use crate::shell::{run, succeed};
use crate::transcript::Transcript;
use crate::{Side, compare, pki};

const LIMIT: Duration = Duration::from_secs(90);

struct Place {
    folder: TempDir,
    etcd: PathBuf,
    etcdctl: PathBuf,
    client: u16,
    peer: u16,
}

pub fn suite(options: &Options) -> Result<(), String> {
    let unit = fs::read_to_string(options.root.join("deploy").join("etcd.service"));
    let unit = unit.map_err(|error| format!("deploy/etcd.service: {error}"))?;
    compare(&check(&options.peer("etcd 3.7.5", "3.7"), &unit)?, &check(&options.ours(), &unit)?)
}

fn check(side: &Side, unit: &str) -> Result<Transcript, String> {
    let mut transcript = Transcript::new(side.name);
    let folder = TempDir::new().map_err(|error| error.to_string())?;
    pki::write(folder.path(), &["127.0.0.1".to_owned()])?;
    let [client, peer] = ports::free_array().map_err(|error| error.to_string())?;
    let programs = &side.programs;
    let place =
        Place { folder, etcd: programs.join("etcd"), etcdctl: programs.join("etcdctl"), client, peer };
    verify_unit(&place, unit, &mut transcript)?;

    let (mut member, socket) = place.start(&[], &[])?;
    let message = receive(&socket)?;
    transcript.expect("notification", message.trim(), "READY=1")?;
    let health = run(&mut place.ctl(&["endpoint", "health"]))?;
    transcript.expect("health at that moment", format!("exit code {}", health.code), "exit code 0")?;
    succeed(&mut place.ctl(&["put", "greeting", "hello"]))?;
    member.kill()?;
    transcript.note("killed", describe_exit(member)?);

    let (member, socket) = place.start(&[], &[("ETCD_QUOTA_BACKEND_BYTES", "1234567890")])?;
    receive(&socket)?;
    let value = succeed(&mut place.ctl(&["get", "greeting", "--print-value-only"]))?;
    transcript.expect("after that", value.trim(), "hello")?;
    member.signal(Signal::TERM)?;
    transcript.note("ended by SIGTERM", describe_exit(member)?);
    transcript.expect(
        "a variable",
        place.find_in_log("recognized and used environment variable"),
        "logged",
    )?;

    let (child, _socket) = place.start(&[], &[("ETCD_NAME", "x")])?;
    transcript.note("a flag and its variable at once", describe_exit(child)?);
    transcript.expect(
        "the reason",
        place.find_in_log("conflicting environment variable is shadowed"),
        "logged",
    )?;
    for (flag, file, reason) in [
        ("--cert-file", "missing.crt", "missing.crt: no such file or directory"),
        ("--key-file", "missing.key", "missing.key: no such file or directory"),
        ("--trusted-ca-file", "missing-ca.crt", "missing-ca.crt: no such file or directory"),
        ("--key-file", "client.key", "private key does not match public key"),
    ] {
        let value = format!("{flag}={}", place.file(file));
        let (child, _socket) = place.start(&[&value], &[])?;
        let ended = describe_exit(child)?;
        transcript.note(&format!("{flag} {file}"), ended);
        transcript.expect("the reason", place.find_in_log(reason), "logged")?;
    }
    Ok(transcript)
}

/// Checks the unit with `systemd-analyze`, which needs no running systemd.
fn verify_unit(place: &Place, unit: &str, transcript: &mut Transcript) -> Result<(), String> {
    let path = place.folder.path().join("etcd.service");
    let etcd = place.etcd.display().to_string();
    fs::write(&path, unit.replace("/usr/local/bin/etcd", &etcd)).map_err(|error| error.to_string())?;
    let mut verify = Command::new("systemd-analyze");
    let output = succeed(verify.args(["verify", "--man=no", "--generators=no"]).arg(&path))?;
    // A misspelt setting is only a warning, with exit code 0. Warnings about the host's units do not count.
    let warning = output.lines().find(|line| line.contains("etcd.service"));
    transcript.expect("systemd-analyze verify", warning.unwrap_or("no warnings"), "no warnings")
}

impl Place {
    fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn start(&self, more: &[&str], variables: &[(&str, &str)]) -> Result<(Process, UnixDatagram), String> {
        let path = self.folder.path().join("notify");
        let _left_over = fs::remove_file(&path);
        let socket = UnixDatagram::bind(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        socket.set_read_timeout(Some(LIMIT)).map_err(|error| error.to_string())?;
        let peer_url = &format!("http://127.0.0.1:{}", self.peer);
        let flags = MemberFlags {
            name: "controller-0",
            data_dir: &self.folder.path().join("data"),
            client_url: &format!("https://127.0.0.1:{}", self.client),
            peer_url,
        };
        let mut command = Command::new(&self.etcd);
        command
            .env_clear()
            .env("NOTIFY_SOCKET", &path)
            .envs(variables.iter().copied())
            .args(flags.to_args())
            .arg(format!("--initial-cluster=controller-0={peer_url}"))
            .arg(format!("--cert-file={}", self.file("server.crt")))
            .arg(format!("--key-file={}", self.file("server.key")))
            .arg(format!("--trusted-ca-file={}", self.file("ca.crt")))
            .arg("--client-cert-auth")
            .args(more);
        let log = self.folder.path().join("log");
        Ok((Process::start(flags.name, &mut command, &log, Capture::Stderr)?, socket))
    }

    fn ctl(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.etcdctl);
        command.arg(format!("--endpoints=https://127.0.0.1:{}", self.client));
        command.args(["--cacert", &self.file("ca.crt"), "--cert", &self.file("client.crt")]);
        command.args(["--key", &self.file("client.key")]).args(words);
        command
    }

    fn find_in_log(&self, text: &str) -> &'static str {
        let log = fs::read_to_string(Path::new(&self.file("log"))).unwrap_or_default();
        if log.contains(text) { "logged" } else { "not logged" }
    }
}

/// Waits for the process to exit and describes its status.
fn describe_exit(mut process: Process) -> Result<String, String> {
    let status = process.wait_for_exit(Wait::up_to(LIMIT))?;
    Ok(match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    })
}

fn receive(socket: &UnixDatagram) -> Result<String, String> {
    let mut message = [0; 256];
    let len = socket.recv(&mut message).map_err(|error| format!("no notification arrived: {error}"))?;
    Ok(String::from_utf8_lossy(&message[..len]).into_owned())
}
