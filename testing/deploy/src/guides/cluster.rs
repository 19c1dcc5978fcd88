//! Follows `docs/cluster.md` on three masters and a workstation.

use support::failure::Outcome;

use super::concurrently;
use super::host::Host;
use crate::options::Options;
use support::guide::Guide;

/// A quota that fills quickly, and an alarm that stays until the operator disarms it.
const TEST_SETTINGS: &str = "ETCD_QUOTA_BACKEND_BYTES=8388608\nETCD_MAINTENANCE=etcd";

pub struct Cluster {
    pub masters: [Host; 3],
    pub workstation: Host,
}

impl Cluster {
    pub fn set_up(options: &Options) -> Outcome<Cluster> {
        let guide = Guide::read("docs/cluster.md")?;
        let [certificates] = guide.steps("Create the certificates")?;
        let [install] = guide.steps("Install the service")?;
        let [configure] = guide.steps("Configure the cluster")?;
        let [start] = guide.steps("Start")?;
        let [connect] = guide.steps("Connect")?;
        let [client] = guide.steps("Add a client")?;
        // The suite `packages` runs this block.
        guide.steps::<1>("From the Debian packages")?;
        guide.finish()?;

        let boot = |name| Host::boot(options, name);
        let cluster = Cluster {
            masters: [boot("master-1")?, boot("master-2")?, boot("master-3")?],
            workstation: boot("workstation")?,
        };
        let workstation = &cluster.workstation;
        // Without its own MAC address, a bridge changes it as ports are added.
        workstation.run("ip link add lan address 02:00:00:00:00:01 up type bridge")?;
        workstation.run("ip address add 10.0.0.1/24 dev lan")?;
        cluster.issue_certificates(&certificates)?;
        for (master, address) in cluster.masters.iter().zip(["10.0.0.11", "10.0.0.12", "10.0.0.13"]) {
            master.connect(workstation, address)?;
            master.run(&install)?;
            // The block's `sed` names the first master literally, so only the variables are replaced.
            let variables = format!("NAME={} ADDRESS={address}", master.name);
            master.run(&configure.replace("NAME=master-1 ADDRESS=10.0.0.11", &variables))?;
            master.run(&format!("echo '{TEST_SETTINGS}' >> /etc/etcd/etcd.env"))?;
        }
        cluster.on_all(&start)?;
        cluster.on_all(&connect)?;
        cluster.check_whole("hello")?;
        workstation.prints(&client, "hello")?;
        Ok(cluster)
    }

    /// Runs `script` on the workstation, and copies each master's certificates to it.
    pub fn issue_certificates(&self, script: &str) -> Outcome {
        self.workstation.run(script)?;
        self.masters.iter().try_for_each(|master| {
            let folder = format!("pki/{}", master.name);
            master.run("mkdir -p pki")?;
            master.receive(&self.workstation.path(&folder), &folder)
        })
    }

    /// Runs `script` on all masters at once.
    pub fn on_all(&self, script: &str) -> Outcome {
        concurrently(&self.masters, |master| master.run(script))
    }

    /// Runs `script` on one master at a time, and waits for a healthy cluster after each.
    pub fn in_turn(&self, script: &str) -> Outcome {
        self.masters.iter().try_for_each(|master| {
            master.run(script)?;
            master.wait_for("etcdctl endpoint health --cluster")
        })
    }

    /// Checks that each master is one of three voters, accepts a write, and has `greeting` under that key.
    pub fn check_whole(&self, greeting: &str) -> Outcome {
        self.masters.iter().try_for_each(|master| {
            master.wait_for("etcdctl put probe $NAME")?;
            master.wait_for("test $(etcdctl member list | grep -c ', started, .*, false$') = 3")?;
            master.prints("etcdctl get greeting", &format!("greeting\n{greeting}\n"))
        })
    }
}
