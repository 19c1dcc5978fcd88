//! Checks that need no root: the syntax of the unit, and the readiness, exit codes and last log line of the process.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;

use support::certificates::Credentials;
use support::failure::{During, Outcome};
use support::member::{Member, Programs};
use support::process::Signal;
use tempfile::TempDir;

use crate::options::Options;
use crate::shell::{run, succeed};
use crate::transcript::Transcript;
use crate::{Side, compare, pki};

const LIMIT: Duration = Duration::from_secs(90);

pub fn suite(options: &Options) -> Outcome {
    let unit = fs::read_to_string(options.root.join("deploy").join("etcd.service"));
    let unit = unit.during("deploy/etcd.service")?;
    compare(&check(&options.go("etcd 3.7.5", "3.7"), &unit)?, &check(&options.ours(), &unit)?)
}

fn check(side: &Side, unit: &str) -> Outcome<Transcript> {
    let mut transcript = Transcript::new(side.name);
    let folder = TempDir::new()?;
    let mut member = Member::new("controller-0", &Programs::in_folder(&side.programs), folder.path())?;
    pki::write(&member.dir, &["127.0.0.1"])?;
    let dir = member.dir.clone();
    let credentials = |name: &str| Credentials {
        authority: dir.join("ca.crt"),
        certificate: dir.join(format!("{name}.crt")),
        key: dir.join(format!("{name}.key")),
    };
    member.flags = credentials("server").etcd_flags("");
    (member.client_url.scheme, member.credentials) = ("https", Some(credentials("client")));
    let member = &mut member;
    verify_unit(member, unit, &mut transcript)?;

    let socket = start(member, &[], &[])?;
    let message = receive(&socket)?;
    transcript.expect("notification", message.trim(), "READY=1")?;
    let health = run(&mut member.etcdctl_command(&["endpoint", "health"]))?;
    transcript.expect("health at that moment", health.exit(), "exit code 0")?;
    succeed(&mut member.etcdctl_command(&["put", "greeting", "hello"]))?;
    member.process()?.kill()?;
    transcript.note("killed", describe_exit(member)?);

    let socket = start(member, &[], &[("ETCD_QUOTA_BACKEND_BYTES", "1234567890")])?;
    receive(&socket)?;
    let value = succeed(&mut member.etcdctl_command(&["get", "greeting", "--print-value-only"]))?;
    transcript.expect("after that", value.trim(), "hello")?;
    member.process()?.signal(Signal::TERM)?;
    transcript.note("ended by SIGTERM", describe_exit(member)?);
    transcript.expect(
        "a variable",
        find_in_log(member, "recognized and used environment variable"),
        "logged",
    )?;

    let _socket = start(member, &[], &[("ETCD_NAME", "x")])?;
    transcript.note("a flag and its variable at once", describe_exit(member)?);
    transcript.expect(
        "the reason",
        find_in_log(member, "conflicting environment variable is shadowed"),
        "logged",
    )?;
    for (flag, file, reason) in [
        ("--cert-file", "missing.crt", "missing.crt: no such file or directory"),
        ("--key-file", "missing.key", "missing.key: no such file or directory"),
        ("--trusted-ca-file", "missing-ca.crt", "missing-ca.crt: no such file or directory"),
        ("--key-file", "client.key", "private key does not match public key"),
    ] {
        let value = format!("{flag}={}", dir.join(file).display());
        let _socket = start(member, &[&value], &[])?;
        let ended = describe_exit(member)?;
        transcript.note(&format!("{flag} {file}"), ended);
        transcript.expect("the reason", find_in_log(member, reason), "logged")?;
    }
    Ok(transcript)
}

/// Checks the unit with `systemd-analyze`, which needs no running systemd.
fn verify_unit(member: &Member, unit: &str, transcript: &mut Transcript) -> Outcome {
    let path = member.dir.join("etcd.service");
    let etcd = member.programs.etcd.display().to_string();
    fs::write(&path, unit.replace("/usr/local/bin/etcd", &etcd))?;
    let mut verify = Command::new("systemd-analyze");
    let output = succeed(verify.args(["verify", "--man=no", "--generators=no"]).arg(&path))?;
    // A misspelt setting is only a warning, with exit code 0. Warnings about the host's units do not count.
    let warning = output.lines().find(|line| line.contains("etcd.service"));
    transcript.expect("systemd-analyze verify", warning.unwrap_or("no warnings"), "no warnings")
}

/// Starts the member as systemd would, and returns the socket for its notifications.
fn start(member: &mut Member, flags: &[&str], variables: &[(&str, &str)]) -> Outcome<UnixDatagram> {
    let path = member.dir.join("notify");
    let _left_over = fs::remove_file(&path);
    let socket = UnixDatagram::bind(&path)?;
    socket.set_read_timeout(Some(LIMIT))?;
    member.start_with(
        member.command().args(flags).env("NOTIFY_SOCKET", &path).envs(variables.iter().copied()),
    )?;
    Ok(socket)
}

fn find_in_log(member: &Member, text: &str) -> &'static str {
    if member.log().contains(text) { "logged" } else { "not logged" }
}

/// Waits for the process to exit and describes its status.
fn describe_exit(member: &mut Member) -> Outcome<String> {
    let status = member.process()?.wait_for_exit(support::member::STOP_WAIT)?;
    Ok(match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    })
}

fn receive(socket: &UnixDatagram) -> Outcome<String> {
    let mut message = [0; 256];
    let len = socket.recv(&mut message).during("no notification arrived")?;
    Ok(String::from_utf8_lossy(&message[..len]).into_owned())
}
