//! Runs kube-apiserver, kube-controller-manager and kube-scheduler against one etcd member.

use std::ffi::OsStr;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine;
use support::failure::{During, Outcome};
use support::member::sum_of_metric;
use support::process::Process;

use crate::api_client::{Client, Identity};
use crate::etcd::Etcd;
use crate::host::Host;
use crate::options::Variant;
use crate::pki::Pki;
use crate::process;
use crate::wait;

const READY_LIMIT: Duration = Duration::from_secs(120);

/// Minimum time between two starts of a controller, equal to a kubelet's initial backoff.
const RESTART_PAUSE: Duration = Duration::from_secs(10);

/// Short, so that several compactions happen during a run.
const COMPACTION_INTERVAL: &str = "20s";

/// Name of the key in the encryption configuration, and so in the prefix of each encrypted value.
pub const ENCRYPTION_KEY_NAME: &str = "key1";

/// A release of Kubernetes, and its way of storing objects.
#[derive(Clone)]
pub struct Kubernetes {
    /// The folder with its programs.
    pub programs: PathBuf,
    pub variant: Variant,
}

/// The components that elect a leader through the API server.
#[derive(Clone, Copy)]
enum Kind {
    ControllerManager,
    Scheduler,
}

struct Controller {
    kind: Kind,
    process: Process,
    started: Instant,
}

pub struct ControlPlane {
    pub address: SocketAddr,
    pub kubeconfig: PathBuf,
    admin: Identity,
    apiserver: Process,
    apiserver_command: Command,
    controllers: Vec<Controller>,
    host: Host,
    /// Distinguishes the logs of one control plane from those of the next.
    name: String,
    programs: PathBuf,
    folder: PathBuf,
    pki: PathBuf,
    controller_manager_config: PathBuf,
    scheduler_config: PathBuf,
}

/// Results of the API server's own comparison of its caches with etcd.
pub struct Consistency {
    /// Comparisons that found no difference.
    pub equal: f64,
    /// Log lines about panics or inconsistent caches, and failed comparisons.
    pub problems: Vec<String>,
    pub summary: String,
}

impl ControlPlane {
    /// Starts an API server on the member's host, with that member as an endpoint. `--etcd-servers` in `extra_flags`
    /// adds further ones. The other components follow with [`Self::start_controllers`].
    pub fn spawn(
        name: &str,
        kubernetes: &Kubernetes,
        pki: &Pki,
        etcd: &Etcd,
        folder: &Path,
        extra_flags: &[impl AsRef<OsStr>],
    ) -> Outcome<ControlPlane> {
        let (host, programs) = (&etcd.host, &kubernetes.programs);
        let [port] = host.ports([6443])?;
        let file = |name: &str| pki.path(name).display().to_string();
        // The advertised address must not be loopback. Nothing connects to the placeholder.
        let advertised = if host.is_loopback() { "10.255.0.1".to_owned() } else { host.address.to_string() };
        let mut command = host.command(&programs.join("kube-apiserver"));
        command.args([
            format!("--etcd-servers={}", etcd.local_client_url()),
            format!("--etcd-cafile={}", file("etcd/ca.crt")),
            format!("--etcd-certfile={}", file("apiserver-etcd-client.crt")),
            format!("--etcd-keyfile={}", file("apiserver-etcd-client.key")),
            format!("--etcd-compaction-interval={COMPACTION_INTERVAL}"),
            format!("--bind-address={}", host.address),
            format!("--secure-port={port}"),
            format!("--advertise-address={advertised}"),
            format!("--cert-dir={}", folder.join("apiserver").display()),
            format!("--tls-cert-file={}", file("apiserver.crt")),
            format!("--tls-private-key-file={}", file("apiserver.key")),
            format!("--client-ca-file={}", file("ca.crt")),
            "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
            format!("--service-account-key-file={}", file("sa.pub")),
            format!("--service-account-signing-key-file={}", file("sa.key")),
            "--service-cluster-ip-range=10.0.0.0/24".to_owned(),
            "--authorization-mode=Node,RBAC".to_owned(),
            "--enable-admission-plugins=NodeRestriction".to_owned(),
            "--allow-privileged=true".to_owned(),
        ]);
        if kubernetes.variant.encrypts {
            let encryption = folder.join("encryption.yaml");
            write_encryption_config(&encryption)?;
            command.arg(format!("--encryption-provider-config={}", encryption.display()));
        }
        command.args(extra_flags);
        // The API server compares its caches with etcd and panics where they differ.
        command.env("KUBE_WATCHCACHE_CONSISTENCY_CHECKER", "true");
        let logs = folder.join("logs");
        let apiserver = process::start(&format!("{name}-apiserver"), &logs, &mut command)?;

        let address = SocketAddr::from((host.address, port));
        let server = format!("https://{address}");
        Ok(ControlPlane {
            address,
            kubeconfig: pki.kubeconfig("admin", &server)?,
            admin: Identity::new(address, pki.credentials("admin")),
            apiserver,
            apiserver_command: command,
            controllers: Vec::new(),
            host: host.clone(),
            name: name.to_owned(),
            programs: programs.to_owned(),
            folder: folder.to_owned(),
            pki: pki.path(""),
            controller_manager_config: pki.kubeconfig("controller-manager", &server)?,
            scheduler_config: pki.kubeconfig("scheduler", &server)?,
        })
    }

    /// Kills the API server and starts it at the same address, without waiting.
    pub fn restart_apiserver(&mut self) -> Outcome {
        self.apiserver.kill()?;
        self.apiserver =
            process::start(&self.apiserver.name, &self.folder.join("logs"), &mut self.apiserver_command)?;
        Ok(())
    }

    pub fn wait_ready(&mut self) -> Outcome {
        let mut client = self.admin();
        wait::until(&format!("{}-apiserver is ready", self.name), READY_LIMIT, || {
            self.apiserver.ensure_running()?;
            ready(&mut client)
        })
    }

    /// Queries the API server's `/readyz` once.
    pub fn ready(&self) -> Result<(), String> {
        ready(&mut self.admin())
    }

    pub fn start_controllers(&mut self) -> Outcome {
        for kind in [Kind::ControllerManager, Kind::Scheduler] {
            let process = self.start_controller(kind)?;
            self.controllers.push(Controller { kind, process, started: Instant::now() });
        }
        Ok(())
    }

    fn start_controller(&self, kind: Kind) -> Outcome<Process> {
        match kind {
            Kind::ControllerManager => self.start_controller_manager(),
            Kind::Scheduler => self.start_scheduler(),
        }
    }

    fn start_controller_manager(&self) -> Outcome<Process> {
        let [port] = self.host.ports([10257])?;
        let file = |name: &str| self.pki.join(name).display().to_string();
        let mut command = self.host.command(&self.programs.join("kube-controller-manager"));
        command.args(client_flags(&self.controller_manager_config, port));
        command.args([
            format!("--cert-dir={}", self.folder.join("controller-manager").display()),
            format!("--service-account-private-key-file={}", file("sa.key")),
            format!("--root-ca-file={}", file("ca.crt")),
            format!("--cluster-signing-cert-file={}", file("ca.crt")),
            format!("--cluster-signing-key-file={}", file("ca.key")),
            "--use-service-account-credentials=true".to_owned(),
            "--service-cluster-ip-range=10.0.0.0/24".to_owned(),
        ]);
        let name = format!("{}-controller-manager", self.name);
        process::start(&name, &self.folder.join("logs"), &mut command)
    }

    fn start_scheduler(&self) -> Outcome<Process> {
        let [port] = self.host.ports([10259])?;
        let mut command = self.host.command(&self.programs.join("kube-scheduler"));
        command.args(client_flags(&self.scheduler_config, port));
        command.arg(format!("--cert-dir={}", self.folder.join("scheduler").display()));
        process::start(&format!("{}-scheduler", self.name), &self.folder.join("logs"), &mut command)
    }

    /// Restarts exited controllers, as a kubelet would, and returns their number. A controller exits when it
    /// cannot renew its lease.
    pub fn restart_exited_controllers(&mut self) -> Outcome<usize> {
        let mut starts = 0;
        for index in 0..self.controllers.len() {
            let Controller { kind, process, started } = &mut self.controllers[index];
            if process.ensure_running().is_ok() || started.elapsed() < RESTART_PAUSE {
                continue;
            }
            let kind = *kind;
            let process = self.start_controller(kind)?;
            self.controllers[index] = Controller { kind, process, started: Instant::now() };
            starts += 1;
        }
        Ok(starts)
    }

    /// Returns a client with admin rights.
    pub fn admin(&self) -> Client {
        self.admin.client()
    }

    pub fn identity(&self) -> &Identity {
        &self.admin
    }

    /// Returns the process ids of the API server and the controllers.
    pub fn pids(&self) -> impl Iterator<Item = u32> {
        self.controllers.iter().map(|controller| controller.process.id()).chain([self.apiserver.id()])
    }

    /// Fails if any component has exited.
    pub fn still_running(&mut self) -> Result<(), String> {
        self.apiserver.ensure_running()?;
        self.controllers.iter_mut().try_for_each(|controller| controller.process.ensure_running())
    }

    /// Fails if the API server has exited.
    pub fn apiserver_still_running(&mut self) -> Result<(), String> {
        self.apiserver.ensure_running()
    }

    /// Sums the series of a metric that contain all of `labels`.
    pub fn metric(&self, name: &str, labels: &[&str]) -> Outcome<f64> {
        Ok(sum_of_metric(&self.admin().get("/metrics")?.text(), name, labels))
    }

    /// Collects the results of the cache consistency checks from the metrics and the log.
    pub fn consistency(&self) -> Outcome<Consistency> {
        const CHECKS: &str = "apiserver_storage_consistency_checks_total";
        let [good, bad, undone] = ["success", "failure", "error"]
            .map(|status| self.metric(CHECKS, &[&format!("status=\"{status}\"")]));
        let (good, bad, undone) = (good?, bad?, undone?);
        let log =
            fs::read_to_string(self.apiserver.log.path()).during(self.apiserver.log.path().display())?;
        let is_bad = |line: &&str| {
            let line = line.to_lowercase();
            line.contains("inconsisten") && line.contains("cache") || line.starts_with("panic:")
        };
        let mut problems: Vec<String> = log.lines().filter(is_bad).map(str::to_owned).collect();
        if bad > 0.0 {
            problems.push(format!("{bad} consistency checks failed"));
        }
        let summary = format!(
            "{} compared its caches with etcd: {good} equal, {bad} differing, {undone} not done",
            self.apiserver.name
        );
        Ok(Consistency { equal: good, problems, summary })
    }

    pub fn stop_controllers(&mut self) -> Outcome {
        for mut controller in self.controllers.drain(..) {
            process::stop(&mut controller.process)?;
        }
        Ok(())
    }

    /// Stops the controllers, then the API server.
    pub fn stop(mut self) -> Outcome {
        self.stop_controllers()?;
        // Kill it: a graceful shutdown waits a minute or more for open watches.
        self.apiserver.kill()
    }
}

fn ready(client: &mut Client) -> Result<(), String> {
    let answer = client.get("/readyz")?;
    if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
}

fn client_flags(kubeconfig: &Path, port: u16) -> Vec<String> {
    let config = kubeconfig.display();
    vec![
        format!("--kubeconfig={config}"),
        format!("--authentication-kubeconfig={config}"),
        format!("--authorization-kubeconfig={config}"),
        "--bind-address=127.0.0.1".to_owned(),
        format!("--secure-port={port}"),
        // Enabled even with a single instance, because the election lease also exercises etcd.
        "--leader-elect=true".to_owned(),
        "--kube-api-qps=5000".to_owned(),
        "--kube-api-burst=10000".to_owned(),
    ]
}

/// Configures encryption at rest for secrets, with a fixed test key.
fn write_encryption_config(path: &Path) -> Outcome {
    let secret = base64::engine::general_purpose::STANDARD.encode(b"an aes key of 32 bytes for tests");
    let config = serde_json::json!({
        "kind": "EncryptionConfiguration",
        "apiVersion": "apiserver.config.k8s.io/v1",
        "resources": [{
            "resources": ["secrets"],
            "providers": [
                {"aescbc": {"keys": [{"name": ENCRYPTION_KEY_NAME, "secret": secret}]}},
                {"identity": {}},
            ],
        }],
    });
    fs::write(path, config.to_string()).during(path.display())
}
