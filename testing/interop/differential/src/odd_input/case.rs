//! One way to start a member, and the probe that observes it.
//!
//! In flags, variables and configuration files, `CLIENT`, `PEER` and `EXTRA` after a `$` stand for free ports.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use support::log::Capture;
use support::member::{Url, WAIT};
use support::ports;
use support::process::Process;
use tempfile::TempDir;

use super::pki::Pki;
use super::{Outcome, text};
use crate::server;

/// The flags of every case. Later flags override them, and a configuration file replaces them.
const BASE_FLAGS: [&str; 9] = [
    "--name=m",
    "--data-dir=data",
    "--unsafe-no-fsync",
    "--heartbeat-interval=10",
    "--election-timeout=50",
    "--listen-client-urls=http://127.0.0.1:$CLIENT",
    "--advertise-client-urls=http://127.0.0.1:$CLIENT",
    "--listen-peer-urls=http://127.0.0.1:$PEER",
    "--initial-advertise-peer-urls=http://127.0.0.1:$PEER",
];

/// The fields of the log line `starting an etcd server` that show how the settings were understood.
const SETTINGS: &str = "name data-dir snapshot-count max-wals max-snapshots quota-backend-bytes max-request-bytes \
    max-concurrent-streams pre-vote initial-election-tick-advance feature-gates initial-cluster \
    initial-cluster-state initial-cluster-token initial-advertise-peer-urls listen-peer-urls advertise-client-urls \
    listen-client-urls listen-metrics-urls cors host-whitelist auto-compaction-retention \
    corrupt-check-time-interval downgrade-check-interval";

pub const TLS_FLAGS: [&str; 3] = ["--cert-file=ec.crt", "--key-file=ec.key", "--trusted-ca-file=ca.crt"];

/// Options for `curl`: a metrics listener may open after the member is healthy.
pub const RETRY: [&str; 5] = ["--retry", "30", "--retry-delay", "1", "--retry-connrefused"];

pub type Encode = fn(&str) -> Vec<u8>;
type Probe = Box<dyn Fn(&Member<'_>) -> Outcome + Sync>;

pub struct Case {
    pub name: String,
    flags: Vec<String>,
    raw_flags: Vec<OsString>,
    variables: Vec<(&'static str, &'static str)>,
    files: Vec<(&'static str, Vec<u8>)>,
    config: Option<(String, Encode)>,
    probe: Probe,
}

impl Case {
    /// Returns a case that compares the logged settings.
    pub fn new(name: impl Into<String>) -> Case {
        Case {
            name: name.into(),
            flags: BASE_FLAGS.map(str::to_owned).into(),
            raw_flags: Vec::new(),
            variables: Vec::new(),
            files: Vec::new(),
            config: None,
            probe: Box::new(|member| member.settings()),
        }
    }

    /// Returns a case that adds a listener with mutual TLS on `$EXTRA`, and connects to it.
    pub fn tls(name: impl Into<String>) -> Case {
        Case::new(name)
            .flags(&["--listen-client-urls=http://127.0.0.1:$CLIENT,https://127.0.0.1:$EXTRA"])
            .flags(&TLS_FLAGS)
            .probe(|member| member.https("ec.crt", &[]))
    }

    pub fn flags(mut self, flags: &[&str]) -> Case {
        self.flags.extend(flags.iter().map(|&flag| flag.to_owned()));
        self
    }

    pub fn raw_flag(mut self, flag: OsString) -> Case {
        self.raw_flags.push(flag);
        self
    }

    pub fn variables(self, variables: &[(&'static str, &'static str)]) -> Case {
        Case { variables: variables.to_vec(), ..self }
    }

    /// Writes a file into the member's working directory, which also has a copy of the [`Pki`].
    pub fn file(mut self, name: &'static str, content: impl Into<Vec<u8>>) -> Case {
        self.files.push((name, content.into()));
        self
    }

    pub fn config(self, text: String, encode: Encode) -> Case {
        Case { config: Some((text, encode)), ..self }.flags(&["--config-file=config"])
    }

    pub fn probe(self, probe: impl Fn(&Member<'_>) -> Outcome + Sync + 'static) -> Case {
        Case { probe: Box::new(probe), ..self }
    }

    pub fn run(&self, etcd: &Path, pki: &Pki) -> Outcome {
        let etcd = &std::path::absolute(etcd).map_err(text)?;
        let dir = TempDir::new().map_err(text)?;
        let member = Member { etcd, pki, dir: dir.path(), ports: ports::free_array().map_err(text)? };
        pki.copy_to(member.dir).map_err(text)?;
        let config = self.config.as_ref().map(|(text, encode)| ("config", encode(&member.expand(text))));
        for (name, content) in self.files.iter().chain(&config) {
            fs::write(member.dir.join(name), content).map_err(text)?;
        }
        let mut command = member.command(&self.flags);
        command.args(&self.raw_flags);
        command.envs(self.variables.iter().map(|(name, value)| (name, member.expand(value))));
        let mut process =
            Process::start(etcd.display(), &mut command, &member.dir.join("log"), Capture::Stderr)?;
        let url = Url { scheme: "http", address: ([127, 0, 0, 1], member.ports[0]).into() };
        process.wait_until("healthy", WAIT, |_| server::is_healthy(url))?;
        (self.probe)(&member)
    }
}

/// The binary, files and ports of a running member.
pub struct Member<'a> {
    etcd: &'a Path,
    pub pki: &'a Pki,
    pub dir: &'a Path,
    ports: [u16; 3],
}

impl Member<'_> {
    fn placeholders(&self) -> impl Iterator<Item = (&str, String)> {
        ["$CLIENT", "$PEER", "$EXTRA"].into_iter().zip(self.ports.map(|port| port.to_string()))
    }

    pub fn expand(&self, text: &str) -> String {
        self.placeholders().fold(text.to_owned(), |text, (name, port)| text.replace(name, &port))
    }

    /// Returns a command that runs the same binary in the member's directory.
    pub fn command(&self, arguments: &[impl AsRef<str>]) -> Command {
        let mut command = Command::new(self.etcd);
        command.env_clear().current_dir(self.dir);
        command.args(arguments.iter().map(|argument| self.expand(argument.as_ref())));
        command
    }

    fn settings(&self) -> Outcome {
        let log = fs::read_to_string(self.dir.join("log")).map_err(text)?;
        let line = log.lines().find(|line| line.contains(r#""msg":"starting an etcd server""#));
        let line = line.ok_or("the settings are not logged")?.to_owned();
        let line = self
            .placeholders()
            .fold(line, |line, (name, port)| line.replace(&format!("{port}\""), &format!("{name}\"")));
        let fields: Value = serde_json::from_str(&line).map_err(text)?;
        let show =
            |name| fields.get(name).map(|value| format!("{name}={value}\n")).ok_or(format!("no {name}"));
        SETTINGS.split(' ').map(show).collect()
    }

    /// Runs `curl` with the unchanged files of the [`Pki`]. Returns the body of a successful response.
    pub fn curl(&self, arguments: &[&str]) -> Outcome {
        let options = ["-q", "-sS", "--fail", "--noproxy", "*", "--max-time", "30"];
        self.pki.run("curl", options.iter().chain(arguments).map(|argument| self.expand(argument)))
    }

    /// Fetches `/health` on `$EXTRA` with a client certificate.
    pub fn https(&self, certificate: &str, more: &[&str]) -> Outcome {
        let tls = ["--cacert", "ca.crt", "--key", "ec.key", "--cert", certificate];
        let page = ["-o", "/dev/null", "-w", "%{http_code}", "https://127.0.0.1:$EXTRA/health"];
        self.curl(&[&tls, more, &page].concat())
    }

    /// Succeeds if the listener on `$EXTRA` serves `ec.crt` and rejects `elsewhere.crt`.
    pub fn rejects_elsewhere(&self) -> Outcome {
        let served = self.https("ec.crt", &RETRY)?;
        match self.https("elsewhere.crt", &[]) {
            Ok(_) => Err("elsewhere.crt was accepted".to_owned()),
            Err(_) => Ok(served),
        }
    }
}
