//! Runs kubeadm's static pod with a private network, `/etc` and `/var/lib`.
//!
//! For each etcd and manifest, this program re-executes itself in new namespaces and reads the outcomes from
//! a file.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use support::certificates::Credentials;
use support::failure::{During, Failure, Outcome, ensure, fail};
use tempfile::TempDir;

use crate::options::Options;
use crate::pod::{self, Pod};
use crate::runner::Kubelet;
use crate::shell::{Output, run as run_program, succeed};
use crate::transcript::Transcript;
use crate::{Side, compare, kubeadm, namespaces};

pub const INSIDE: &str = "--inside-namespaces";
pub const ADDRESS: &str = "10.99.0.11";
pub const NODE: &str = "master";

/// Selects the manifest of the current kubeadm. `STORED` lists the older ones in `manifests/`, each with its
/// etcd release.
const GENERATED: &str = "kubeadm";
const STORED: [(&str, &str); 3] = [("kubeadm-1.20", "3.5"), ("kubeadm-1.30", "3.5"), ("kubeadm-1.33", "3.6")];

/// The pause between two writes.
const LOAD_INTERVAL: Duration = Duration::from_millis(50);

pub fn run(options: &Options) -> Outcome {
    let (etcd, ours) = (options.go("etcd 3.7.5", "3.7"), options.ours());
    both(options, GENERATED, &etcd, &ours)?;
    for (manifest, release) in STORED {
        // etcd 3.7 has removed flags that these manifests use, so compare with an older release.
        both(options, manifest, &options.go("matching etcd release", release), &ours)?;
    }
    Ok(())
}

fn both(options: &Options, manifest: &str, reference: &Side, ours: &Side) -> Outcome {
    println!("   manifest: {manifest}");
    let reference = in_namespaces(options, manifest, reference)?;
    let ours = in_namespaces(options, manifest, ours)?;
    compare(&reference, &ours).during(manifest)
}

fn in_namespaces(options: &Options, manifest: &str, side: &Side) -> Outcome<Transcript> {
    let mut transcript = Transcript::new(side.name);
    let folder = TempDir::new()?;
    let status = support::namespaces::this_program()?
        .stdin(std::process::Stdio::null())
        .arg(INSIDE)
        .args([folder.path(), &side.programs, &options.upstream])
        .arg(manifest_path(options, manifest))
        .arg(options.seconds.to_string())
        .status()
        .during("unshare")?;
    let outcomes = fs::read_to_string(folder.path().join("outcomes")).unwrap_or_default();
    ensure!(status.success(), "{manifest} with {}: ended with {status}", side.name);
    let outcomes: Vec<(String, String)> = serde_json::from_str(&outcomes)?;
    for (check, outcome) in outcomes {
        transcript.note(&check, outcome);
    }
    Ok(transcript)
}

fn manifest_path(options: &Options, manifest: &str) -> PathBuf {
    match manifest {
        GENERATED => PathBuf::from(GENERATED),
        stored => options.root.join("testing/deploy/manifests").join(format!("{stored}.yaml")),
    }
}

/// Runs the checks. This is the entry point inside the namespaces.
pub fn inside(arguments: &[String]) -> Outcome {
    let [folder, programs, upstream, manifest, seconds] = arguments else {
        return fail("this option is for internal use only");
    };
    let node = Node {
        folder: PathBuf::from(folder),
        programs: PathBuf::from(programs),
        kubeadm: PathBuf::from(upstream).join("kubernetes").join("kubeadm"),
    };
    let seconds = seconds.parse().during("seconds")?;
    namespaces::set_up(&node.folder)?;
    let pod = node.pod(manifest)?;
    let outcomes = node.life(pod, Duration::from_secs(seconds))?;
    fs::write(node.folder.join("outcomes"), json!(outcomes).to_string()).map_err(Failure::from)
}

struct Node {
    folder: PathBuf,
    programs: PathBuf,
    kubeadm: PathBuf,
}

type Outcomes = Vec<(String, String)>;

impl Node {
    fn pod(&self, manifest: &str) -> Outcome<Pod> {
        kubeadm::certificates(&self.kubeadm, &self.folder)?;
        if manifest == GENERATED {
            kubeadm::manifest(&self.kubeadm, &self.folder)?;
            return pod::read(Path::new(kubeadm::MANIFEST));
        }
        let text = fs::read_to_string(manifest).during(manifest)?;
        pod::parse(&text.replace("HOST", ADDRESS).replace("NODE", NODE))
    }

    fn life(&self, pod: Pod, load_time: Duration) -> Outcome<Outcomes> {
        let mut outcomes = vec![("the command".to_owned(), pod.command.join(" "))];
        // Check the expected value too, or two servers with the same failure would pass.
        let mut expect = |check: &str, outcome: String, wanted: &str| {
            outcomes.push((check.to_owned(), outcome.clone()));
            ensure!(outcome == wanted, "{check}: {outcome:?} instead of {wanted:?}");
            Outcome::Ok(())
        };

        let mut kubelet = Kubelet::start(pod, &self.programs, &self.folder.join("log"))?;
        kubelet.until_ready()?;
        expect(
            "started within the startup probe's budget",
            format!("restarts: {}", kubelet.restarts),
            "restarts: 0",
        )?;
        let members = self.etcdctl(&["member", "list"])?.line();
        let member = members.split_once(", ").map_or("none", |(_id, rest)| rest).to_owned();
        let wanted = format!("started, {NODE}, https://{ADDRESS}:2380, https://{ADDRESS}:2379, false");
        expect("the member, without its id", member, &wanted)?;
        self.etcdctl(&["put", "greeting", "hello"])?;

        let end = Instant::now() + load_time;
        let (mut writes, mut unready) = (0_u32, 0_u32);
        while Instant::now() < end {
            kubelet.tick()?;
            unready += u32::from(!kubelet.is_ready());
            let put = self.etcdctl(&["put", &format!("load/{}", writes % 100), "x"])?;
            ensure!(put.is_ok(), "put: {}\n{}", put.text, kubelet.log_tail());
            writes += 1;
            sleep(LOAD_INTERVAL);
        }
        ensure!(writes != 0, "there was no load");
        let seen = format!("failed readiness checks: {unready}, restarts: {}", kubelet.restarts);
        expect("under load", seen, "failed readiness checks: 0, restarts: 0")?;

        kubeadm::renew(&self.kubeadm, &self.folder)?;
        let health = self.etcdctl(&["endpoint", "health"])?.code;
        expect("health after kubeadm certs renew", format!("exit code {health}"), "exit code 0")?;

        succeed(Command::new("kill").args(["-KILL", &kubelet.id().to_string()]))?;
        while kubelet.restarts == 0 {
            kubelet.tick()?;
            sleep(LOAD_INTERVAL);
        }
        kubelet.until_ready()?;
        let value = self.etcdctl(&["get", "greeting", "--print-value-only"])?.line();
        expect(
            "killed and restarted",
            format!("restarts: {}, {value}", kubelet.restarts),
            "restarts: 1, hello",
        )?;

        let status = kubelet.stop()?;
        let how = status.signal().map_or_else(|| status.to_string(), |signal| format!("signal {signal}"));
        expect("stopped", how, "signal 15")?;
        Ok(outcomes)
    }

    fn etcdctl(&self, words: &[&str]) -> Outcome<Output> {
        let pki = Path::new(kubeadm::PKI);
        let [authority, certificate, key] =
            ["ca.crt", "healthcheck-client.crt", "healthcheck-client.key"].map(|name| pki.join(name));
        let mut command = Command::new(self.programs.join("etcdctl"));
        command.env("ETCDCTL_API", "3").args(["--endpoints", &format!("https://{ADDRESS}:2379")]);
        run_program(command.args(Credentials { authority, certificate, key }.etcdctl_flags()).args(words))
    }
}
