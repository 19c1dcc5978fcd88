//! Three masters set up by `deploy/etcd.service` and `deploy/cluster.env`, under one systemd.

use std::fs;
use std::path::Path;
use std::time::Duration;

use support::failure::{During, Outcome};

use crate::machine::{self, ADDRESS, ADDRESSES, Machine};
use crate::options::Options;
use crate::shell::{Output, wait_until};
use crate::transcript::Transcript;
use crate::{Side, compare, pki};

/// The time limit for a killed member to return. The unit waits five seconds before restarting it.
const BACK_LIMIT: Duration = Duration::from_secs(90);
const MASTERS: [usize; 3] = [1, 2, 3];

/// The files that a user copies.
struct Shipped {
    unit: String,
    env: String,
}

pub fn run(options: &Options) -> Outcome {
    let read = |name: &str| {
        let path = options.root.join("deploy").join(name);
        fs::read_to_string(&path).during(path.display())
    };
    let shipped = Shipped { unit: read("etcd.service")?, env: read("cluster.env")? };
    let reference = options.go("etcd 3.7.5", "3.7");
    compare(&run_side(&reference, &shipped)?, &run_side(&options.ours(), &shipped)?)
}

fn run_side(side: &Side, shipped: &Shipped) -> Outcome<Transcript> {
    let mut transcript = Transcript::new(side.name);
    let host = Machine::boot(&side.programs, |root| install_files(root, shipped))?;
    let masters = Masters { host };
    masters.live(&mut transcript).map_err(|error| masters.host.with_journal(side.name, error))?;
    Ok(transcript)
}

fn address(master: usize) -> &'static str {
    ADDRESSES[master - 1]
}

/// Writes a unit and an environment file per master, with paths and addresses changed so that they do not
/// collide.
fn install_files(root: &Path, shipped: &Shipped) -> Outcome {
    let write = |name: String, text: String| {
        let path = root.join("etc").join(name);
        fs::write(&path, text).during(path.display())
    };
    let pki = root.join("etc/etcd/pki");
    pki::write(&pki, &ADDRESSES)?;
    machine::chown_to_etcd(&pki)?;
    for master in MASTERS {
        let unit = shipped.unit.replace("StateDirectory=etcd", &format!("StateDirectory=etcd-{master}"));
        let unit = unit.replace("/var/lib/etcd", &format!("/var/lib/etcd-{master}"));
        let unit = unit.replace("/etc/etcd/etcd.env", &format!("/etc/etcd/etcd-{master}.env"));
        let unit = unit.replace("127.0.0.1:2381", &format!("{}:2381", address(master)));
        write(format!("systemd/system/etcd-{master}.service"), unit)?;

        let own = |line: &str| {
            let line = line.replace(",https://127.0.0.1:2379", "").replace("10.0.0.", "10.99.0.");
            match line.starts_with("ETCD_INITIAL_CLUSTER=") {
                true => line,
                false => {
                    line.replace("master-1", &format!("master-{master}")).replace(ADDRESS, address(master))
                }
            }
        };
        let lines: Vec<String> = shipped.env.lines().map(own).collect();
        write(format!("etcd/etcd-{master}.env"), lines.join("\n"))?;
    }
    Ok(())
}

struct Masters {
    host: Machine,
}

impl Masters {
    fn live(&self, transcript: &mut Transcript) -> Outcome {
        let units = MASTERS.map(|master| format!("etcd-{master}"));
        let all: Vec<&str> = units.iter().map(String::as_str).collect();
        // A unit counts as started only once a quorum serves, so they must be started together.
        self.host.systemctl(&[&["start"], &all[..]].concat())?;
        let health = self.etcdctl(&MASTERS, &["endpoint", "health"])?;
        transcript.expect("health when start returns", health.exit(), "exit code 0")?;
        let members = self.etcdctl(&[1], &["member", "list", "-w", "simple"])?;
        let mut members: Vec<&str> =
            members.stdout.lines().filter_map(|line| Some(line.split_once(", ")?.1)).collect();
        members.sort_unstable();
        transcript.note("the members, without their ids", members.join("; "));

        let put = self.etcdctl(&[1], &["put", "greeting", "hello"])?;
        transcript.expect("a put at the first", put.line(), "OK")?;
        transcript.expect("a get at the third", self.greeting(3)?, "hello")?;

        self.host.systemctl(&["kill", "--signal=KILL", "etcd-1"])?;
        wait_until("the other members accept writes", BACK_LIMIT, || {
            Ok(self.etcdctl(&[2], &["put", "greeting", "still here"])?.is_ok().then_some(()))
        })?;
        wait_until("the killed one comes back", BACK_LIMIT, || {
            Ok((self.greeting(1)? == "still here").then_some(()))
        })?;
        transcript.note("killed, and restarted by systemd", self.greeting(1)?);

        for unit in &all {
            self.host.systemctl(&["restart", unit])?;
            let health = self.etcdctl(&MASTERS, &["endpoint", "health"])?;
            transcript.expect(&format!("health after a restart of {unit}"), health.code.to_string(), "0")?;
        }
        self.host.systemctl(&[&["stop"], &all[..]].concat())?;
        self.host.systemctl(&[&["start"], &all[..]].concat())?;
        transcript.expect("after a stop of all", self.greeting(2)?, "still here")
    }

    fn etcdctl(&self, masters: &[usize], words: &[&str]) -> Outcome<Output> {
        let endpoints: Vec<String> =
            masters.iter().map(|master| format!("https://{}:2379", address(*master))).collect();
        let endpoints = format!("--endpoints={}", endpoints.join(","));
        let tls = ["ca.crt", "client.crt", "client.key"].map(|name| format!("/etc/etcd/pki/{name}"));
        let with = ["etcdctl", &endpoints, "--cacert", &tls[0], "--cert", &tls[1], "--key", &tls[2]];
        self.host.run(&[&with[..], words].concat())
    }

    fn greeting(&self, master: usize) -> Outcome<String> {
        Ok(self.etcdctl(&[master], &["get", "greeting", "--print-value-only"])?.line())
    }
}
