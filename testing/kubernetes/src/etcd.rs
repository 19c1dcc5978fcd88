//! Runs an etcd member with the flags of kubeadm's static pod, and inspects it with etcdctl.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine;
use serde_json::Value;
use support::certificates::Credentials;
use support::failure::{During, OrFail, Outcome};
use support::http;
use support::member::{Member, Programs, Url, sum_of_metric};

use crate::host::Host;
use crate::pki::Pki;
use crate::process::{self, Ran, run};
use crate::wait;

const START_LIMIT: Duration = Duration::from_secs(60);
const COMMAND_LIMIT: Duration = Duration::from_secs(60);
const HTTP_LIMIT: Duration = Duration::from_secs(10);

/// The programs of one run.
#[derive(Clone)]
pub struct Builds {
    pub tested: Programs,
    pub reference: Programs,
}

pub struct Etcd {
    /// Its `flags` are passed after kubeadm's.
    pub member: Member,
    pub host: Host,
    /// Go's programs, for the rolling exchange and for comparing the output of etcdctl.
    pub reference: Programs,
    /// Whether the member joins an existing cluster.
    pub joins: bool,
    /// Arguments from a manifest written by kubeadm. If set, they replace all other flags.
    pub manifest_arguments: Option<Vec<String>>,
    pki: PathBuf,
    metrics_url: Url,
}

/// The value and metadata of a key in etcd.
#[derive(Clone, Debug, PartialEq)]
pub struct Stored {
    pub value: Vec<u8>,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
}

impl Etcd {
    /// Configures a member of a single-member cluster. Does not start it.
    pub fn new(builds: &Builds, pki: &Pki, host: &Host, folder: &Path) -> Outcome<Etcd> {
        let urls = host
            .ports([2379, 2380, 2381])?
            .map(|port| Url { scheme: "https", address: (host.address, port).into() });
        let mut member = Member::new(&host.name, &builds.tested, folder)?;
        (member.client_url, member.peer_url) = (urls[0], urls[1]);
        member.data_dir = folder.join("etcd");
        member.log_file = folder.join("logs/etcd.log");
        Ok(Etcd {
            member,
            host: host.clone(),
            reference: builds.reference.clone(),
            joins: false,
            manifest_arguments: None,
            pki: pki.path("etcd"),
            metrics_url: Url { scheme: "http", ..urls[2] },
        })
    }

    /// Returns the client URL for other hosts.
    pub fn client_url(&self) -> String {
        self.member.client_url.to_string()
    }

    /// Returns the loopback client URL, which network faults do not affect.
    pub fn local_client_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.member.client_url.scheme, self.member.client_url.port())
    }

    pub fn peer_url(&self) -> String {
        self.member.peer_url.to_string()
    }

    /// Starts etcd and waits until it is ready.
    pub fn start(&mut self) -> Outcome {
        self.spawn()?;
        self.wait_ready()
    }

    /// Starts etcd without waiting.
    pub fn spawn(&mut self) -> Outcome {
        self.member.launcher.clone_from(&self.host.launcher);
        let mut command = self.member.command_without_flags();
        match &self.manifest_arguments {
            Some(arguments) => command.args(arguments),
            None => command.args(self.kubeadm_flags()).args(&self.member.flags),
        };
        // In its own process group etcd does not receive ctrl-C, so we can stop the programs in order.
        self.member.start_with(command.process_group(0))
    }

    /// Returns the flags of kubeadm's manifest.
    fn kubeadm_flags(&self) -> Vec<String> {
        let Member { name, client_url, peer_url, data_dir, initial_cluster, .. } = &self.member;
        let mut listen = self.local_client_url();
        let mut metrics = format!("http://127.0.0.1:{}", self.metrics_url.port());
        if !self.host.is_loopback() {
            listen = format!("{listen},{client_url}");
            // kubeadm's probes come from the same machine; ours do not.
            metrics = format!("{metrics},{}", self.metrics_url);
        }
        let mut flags = vec![
            format!("--advertise-client-urls={client_url}"),
            format!("--data-dir={}", data_dir.display()),
            "--feature-gates=InitialCorruptCheck=true".to_owned(),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!(
                "--initial-cluster={}",
                initial_cluster.clone().unwrap_or_else(|| self.member.named_url())
            ),
            format!("--listen-client-urls={listen}"),
            format!("--listen-metrics-urls={metrics}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--name={name}"),
            "--snapshot-count=10000".to_owned(),
            "--watch-progress-notify-interval=5s".to_owned(),
        ];
        flags.extend(self.joins.then(|| "--initial-cluster-state=existing".to_owned()));
        [flags, self.credentials("server").etcd_flags(""), self.credentials("peer").etcd_flags("peer-")]
            .concat()
    }

    fn credentials(&self, name: &str) -> Credentials {
        let [certificate, key] =
            ["crt", "key"].map(|extension| self.pki.join(name).with_extension(extension));
        Credentials { authority: self.pki.join("ca.crt"), certificate, key }
    }

    /// Waits until `/readyz` succeeds.
    pub fn wait_ready(&mut self) -> Outcome {
        wait::until(&format!("etcd at {} is ready", self.host.name), START_LIMIT, || {
            self.member.process()?.ensure_running()?;
            Ok(self.get("/readyz").map(drop)?)
        })
    }

    /// Returns a page of the metrics port.
    fn get(&self, path: &str) -> Outcome<String> {
        let url = format!("{}{path}", self.metrics_url);
        Ok(http::Client::new(HTTP_LIMIT).send("GET", &url, &[], b"")?.success().during(url)?.text())
    }

    /// Sends SIGTERM and returns the exit status as text.
    pub fn stop(&mut self) -> Outcome<String> {
        let status = self.member.process().map_or(Ok("not running".to_owned()), process::stop);
        self.member.kill();
        status
    }

    /// Returns the exit status if etcd has exited on its own, and an error otherwise.
    pub fn ended(&mut self) -> Result<String, String> {
        let status = process::exit_text(self.member.process()?)?;
        self.member.kill();
        Ok(status)
    }

    /// Runs the etcdctl under test against this member.
    pub fn ctl(&self, arguments: &[&str], input: Option<&[u8]>) -> Outcome<Ran> {
        self.ctl_of(&self.member.programs.etcdctl, arguments, input)
    }

    /// Runs Go's etcdctl against this member.
    pub fn reference_ctl(&self, arguments: &[&str]) -> Outcome<Ran> {
        self.ctl_of(&self.reference.etcdctl, arguments, None)
    }

    fn ctl_of(&self, program: &Path, arguments: &[&str], input: Option<&[u8]>) -> Outcome<Ran> {
        run(self.point_etcdctl(Command::new(program).args(arguments)), input, COMMAND_LIMIT)
    }

    /// Sets the variables that make etcdctl use this member.
    pub fn point_etcdctl<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        let Credentials { authority, certificate, key } = self.credentials("healthcheck-client");
        command.env("ETCDCTL_ENDPOINTS", self.client_url()).env("ETCDCTL_CACERT", authority);
        command.env("ETCDCTL_CERT", certificate).env("ETCDCTL_KEY", key)
    }

    /// Reads all keys with this prefix.
    pub fn stored(&self, prefix: &str) -> Outcome<BTreeMap<String, Stored>> {
        let answer = self.ctl(&["get", prefix, "--prefix", "-w", "json"], None)?.must("etcdctl get")?;
        let answer: Value = serde_json::from_slice(&answer)?;
        let mut all = BTreeMap::new();
        for kv in answer["kvs"].as_array().into_iter().flatten() {
            let bytes = |name: &str| {
                let text = kv[name].as_str().unwrap_or_default();
                base64::engine::general_purpose::STANDARD.decode(text).during(name)
            };
            let number = |name: &str| kv[name].as_i64().unwrap_or(0);
            let stored = Stored {
                value: bytes("value")?,
                create_revision: number("create_revision"),
                mod_revision: number("mod_revision"),
                version: number("version"),
                lease: number("lease"),
            };
            all.insert(String::from_utf8_lossy(&bytes("key")?).into_owned(), stored);
        }
        Ok(all)
    }

    /// Returns the process's peak resident memory, in MiB.
    pub fn peak_memory_mib(&self) -> Outcome<u64> {
        let pid = self.member.pid().or_fail("etcd is not running")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        Ok(kib.unwrap_or(0) / 1024)
    }

    /// Sums the series of a metric that contain all of `labels`.
    pub fn metric(&self, name: &str, labels: &[&str]) -> Outcome<f64> {
        Ok(sum_of_metric(&self.get("/metrics")?, name, labels))
    }

    /// Returns the server's count of successful calls to a gRPC method.
    pub fn handled(&self, method: &str) -> Outcome<u64> {
        let method = format!("grpc_method=\"{method}\"");
        let handled = self.metric("grpc_server_handled_total", &[&method, "grpc_code=\"OK\""])?;
        Ok(handled as u64)
    }
}
