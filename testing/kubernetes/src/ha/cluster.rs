//! The HA setup. Each master has its own host with an etcd member, an API server that uses only that member,
//! a controller manager and a scheduler.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use support::failure::{During, Failure, Outcome, ensure};
use support::namespaces::{Machine, Unplug};

use crate::api_client::Identity;
use crate::control_plane::{ControlPlane, Kubernetes};
use crate::etcd::{Builds, Etcd};
use crate::ha::disk::Disk;
use crate::ha::gap::Gap;
use crate::ha::network::Network;
use crate::host::Host;
use crate::node::Nodes;
use crate::pki::{Authorities, Pki};
use crate::process::{Ran, run};
use crate::transcript::Transcript;
use crate::wait;

pub const MASTER_COUNT: usize = 3;

pub const NODE_COUNT: usize = 3;

/// Timeout for conditions that take only a moment on an idle machine.
pub const SOON: Duration = Duration::from_secs(90);

const KUBECTL_LIMIT: Duration = Duration::from_secs(120);

/// Disables throttling, which three API servers on one small machine would trigger.
const APISERVER_FLAGS: [&str; 3] = [
    "--enable-priority-and-fairness=false",
    "--max-requests-inflight=0",
    "--max-mutating-requests-inflight=0",
];

pub struct Master {
    pub host: Host,
    pub machine: Machine,
    /// The member's freezable disk, if any. Declared before `etcd` so that it is dropped first; see [`Disk`].
    disk: Option<Disk>,
    pub etcd: Etcd,
    pub folder: PathBuf,
    pub pki: Pki,
    plane: Option<ControlPlane>,
}

impl Master {
    pub fn disk(&self) -> Outcome<&Disk> {
        self.disk.as_ref().ok_or_else(|| Failure(format!("{} has no disk of its own", self.host.name)))
    }

    pub fn plane(&self) -> Outcome<&ControlPlane> {
        self.plane.as_ref().ok_or_else(|| Failure(format!("no API server runs at {}", self.host.name)))
    }

    /// Kills this master's Kubernetes components.
    pub fn drop_plane(&mut self) {
        self.plane = None;
    }

    pub fn plane_mut(&mut self) -> Outcome<&mut ControlPlane> {
        let name = &self.host.name;
        self.plane.as_mut().ok_or_else(|| Failure(format!("no API server runs at {name}")))
    }
}

/// Where the members keep their data.
#[derive(Clone, Copy, PartialEq)]
pub enum Storage {
    Shared,
    /// Each machine has a [`Disk`].
    Own,
}

/// A member's response to `endpoint status`.
#[derive(Clone, Debug)]
pub struct Status {
    pub member_id: u64,
    /// 0 if the member has no leader.
    pub leader: u64,
    pub term: u64,
    pub revision: i64,
}

pub struct Cluster {
    pub transcript: Transcript,
    pub masters: Vec<Master>,
    network: Network,
    pub folder: PathBuf,
    /// The longest times without a write, one for each fault so far.
    pub gaps: Vec<Gap>,
    /// Controllers that had to be started again.
    pub controller_restarts: usize,
    authorities: Arc<Authorities>,
    builds: Builds,
    kubernetes: Kubernetes,
    nodes: Option<Nodes>,
    /// Number of workloads started. Used to name their namespaces.
    load_count: usize,
    storage: Storage,
}

impl Cluster {
    /// Creates the hosts, the certificates and the transcript. Starts no process.
    pub fn create(
        folder: &Path,
        kubernetes: &Kubernetes,
        builds: &Builds,
        storage: Storage,
    ) -> Outcome<Cluster> {
        let mut cluster = Cluster {
            transcript: Transcript::create(&folder.join("transcript.txt"))?,
            masters: Vec::new(),
            network: Network::create()?,
            folder: folder.to_owned(),
            gaps: Vec::new(),
            controller_restarts: 0,
            authorities: Authorities::create(&folder.join("authorities"))?,
            builds: builds.clone(),
            kubernetes: kubernetes.clone(),
            nodes: None,
            load_count: 0,
            storage,
        };
        for number in 1..=MASTER_COUNT {
            cluster.add_machine(number)?;
        }
        let all = cluster.initial_cluster();
        for master in &mut cluster.masters {
            master.etcd.member.initial_cluster = Some(all.clone());
        }
        Ok(cluster)
    }

    /// Adds the host `m<number>` with its certificates. Starts no process.
    pub fn add_machine(&mut self, number: usize) -> Outcome {
        let name = format!("m{number}");
        let machine = self.network.add(&name, 10 + u8::try_from(number)?)?;
        let host = Host::on(&machine);
        let folder = self.folder.join(&name);
        fs::create_dir_all(folder.join("logs")).during(folder.display())?;
        let pki = Pki::create(&folder.join("pki"), &self.authorities, &host)?;
        let mut etcd = Etcd::new(&self.builds, &pki, &host, &folder)?;
        let disk = match self.storage {
            Storage::Shared => None,
            Storage::Own => Some(Disk::create(&folder.join("disk"))?),
        };
        if let Some(disk) = &disk {
            etcd.member.data_dir = disk.folder.join("etcd");
        }
        self.masters.push(Master { host, machine, disk, etcd, folder, pki, plane: None });
        Ok(())
    }

    /// Returns the `--initial-cluster` value for the current masters.
    pub fn initial_cluster(&self) -> String {
        support::cluster::initial(self.masters.iter().map(|master| &master.etcd.member))
    }

    pub fn start_members(&mut self) -> Outcome {
        for master in &mut self.masters {
            master.etcd.spawn()?;
        }
        self.masters.iter_mut().try_for_each(|master| master.etcd.wait_ready())
    }

    /// Starts an API server on each master, then the controllers.
    pub fn start_control_planes(&mut self) -> Outcome {
        // Let the first one initialise the store alone. Three at once would conflict on every object.
        for index in 0..self.masters.len() {
            self.spawn_apiserver(index)?;
            if index == 0 {
                self.masters[0].plane_mut()?.wait_ready()?;
            }
        }
        for master in &mut self.masters {
            master.plane_mut()?.wait_ready()?;
            master.plane_mut()?.start_controllers()?;
        }
        Ok(())
    }

    pub fn spawn_apiserver(&mut self, index: usize) -> Outcome {
        let master = &mut self.masters[index];
        let (name, folder) = (&master.host.name, &master.folder);
        let plane =
            ControlPlane::spawn(name, &self.kubernetes, &master.pki, &master.etcd, folder, &APISERVER_FLAGS)?;
        master.plane = Some(plane);
        Ok(())
    }

    /// Removes a host and kills its processes.
    pub fn remove_machine(&mut self, index: usize) -> Outcome {
        let mut master = self.masters.remove(index);
        master.machine.unplug(Unplug::Port)?;
        master.etcd.member.kill();
        // Dropping kills the components. A graceful stop would keep trying to write.
        drop(master);
        Ok(())
    }

    /// Starts the fake nodes, or updates their list of API servers.
    pub fn serve_nodes(&mut self) -> Outcome {
        let servers = self.masters.iter().map(|master| Ok(master.plane()?.address));
        let servers: Vec<SocketAddr> = servers.collect::<Outcome<_>>()?;
        match &self.nodes {
            Some(nodes) => nodes.change_servers(&servers),
            None => self.nodes = Some(Nodes::start(NODE_COUNT, &self.masters[0].pki, &servers)?),
        }
        Ok(())
    }

    pub fn stop_everything(&mut self) -> Outcome {
        self.nodes = None;
        for master in &mut self.masters {
            master.plane.take().map_or(Ok(()), ControlPlane::stop)?;
        }
        for master in &mut self.masters {
            master.etcd.stop()?;
        }
        Ok(())
    }

    /// Returns the admin identity for each API server.
    pub fn identities(&self) -> Outcome<Vec<Identity>> {
        self.masters.iter().map(|master| Ok(master.plane()?.identity().clone())).collect()
    }

    /// Returns the number for the next workload's namespace.
    pub fn next_load(&mut self) -> usize {
        self.load_count += 1;
        self.load_count
    }

    /// Waits like [`wait::until`], and meanwhile restarts exited controllers.
    pub fn wait<T>(
        &mut self,
        what: &str,
        limit: Duration,
        mut condition: impl FnMut(&mut Cluster) -> Result<T, String>,
    ) -> Outcome<T> {
        wait::until(what, limit, || {
            self.supervise()?;
            condition(self)
        })
    }

    /// Restarts exited controllers. Fails if an API server has exited.
    pub fn supervise(&mut self) -> Outcome {
        for master in &mut self.masters {
            if let Some(plane) = &mut master.plane {
                self.controller_restarts += plane.restart_exited_controllers()?;
                plane.apiserver_still_running().map_err(Failure)?;
            }
        }
        Ok(())
    }

    /// Returns the status of this master's member. Fails if it does not respond.
    pub fn status(&self, index: usize) -> Outcome<Status> {
        let etcd = &self.masters[index].etcd;
        let arguments = ["endpoint", "status", "-w", "json", "--command-timeout=2s"];
        let answer = etcd.ctl(&arguments, None)?.must("endpoint status")?;
        let answer: Value = serde_json::from_slice(&answer)?;
        let status = &answer[0]["Status"];
        let number = |value: &Value| value.as_u64().unwrap_or(0);
        Ok(Status {
            member_id: number(&status["header"]["member_id"]),
            leader: number(&status["leader"]),
            term: number(&status["raftTerm"]),
            revision: status["header"]["revision"].as_i64().unwrap_or(0),
        })
    }

    /// Returns the index of the leader's master. Fails unless all responding members agree.
    pub fn leader(&self) -> Result<usize, String> {
        let all: BTreeMap<usize, Status> = (0..self.masters.len())
            .filter(|index| self.masters[*index].etcd.member.pid().is_some())
            .filter_map(|index| Some((index, self.status(index).ok()?)))
            .collect();
        let Some(newest) = all.values().max_by_key(|status| status.term) else {
            return Err("no member answers".to_owned());
        };
        if newest.leader == 0 || all.values().any(|status| status.leader != newest.leader) {
            return Err(format!("no common leader: {all:x?}"));
        }
        let leads = |(_, status): &(&usize, &Status)| status.member_id == newest.leader;
        all.iter().find(leads).map(|(index, _)| *index).ok_or_else(|| "the leader is silent".to_owned())
    }

    /// Transfers leadership to this master's member.
    pub fn make_leader(&mut self, index: usize) -> Outcome {
        let name = self.masters[index].host.name.clone();
        self.wait(&format!("{name} leads"), SOON, |cluster| {
            let leader = cluster.leader()?;
            if leader == index {
                return Ok(());
            }
            let id = cluster.status(index)?.member_id;
            let moved = cluster.masters[leader].etcd.ctl(&["move-leader", &format!("{id:x}")], None)?;
            Err(format!("{} leads; move-leader: {}{}", cluster.name(leader), moved.text(), moved.stderr))
        })
    }

    pub fn programs_of_kubernetes(&self) -> &Path {
        &self.kubernetes.programs
    }

    pub fn name(&self, index: usize) -> &str {
        &self.masters[index].host.name
    }

    pub fn all(&self) -> Vec<usize> {
        (0..self.masters.len()).collect()
    }

    /// Returns the indexes of all other masters, in order.
    pub fn others(&self, index: usize) -> Vec<usize> {
        self.all().into_iter().filter(|other| *other != index).collect()
    }

    pub fn other_machines(&self, index: usize) -> Vec<Machine> {
        self.others(index).into_iter().map(|other| self.masters[other].machine.clone()).collect()
    }

    /// Runs kubectl against one master's API server, without writing to the transcript.
    pub fn kubectl(&self, index: usize, arguments: &[&str]) -> Outcome<Ran> {
        let master = &self.masters[index];
        let mut command = master.host.command(&self.kubernetes.programs.join("kubectl"));
        command.arg("--kubeconfig").arg(&master.plane()?.kubeconfig).args(arguments);
        command.env("HOME", &self.folder).env("KUBECACHEDIR", master.folder.join("kubectl-cache"));
        run(&mut command, None, KUBECTL_LIMIT)
    }

    /// Runs etcdctl, which must succeed. Records its output as a remark, because it varies between runs.
    pub fn show_etcdctl(&mut self, index: usize, line: &str) -> Outcome<String> {
        self.transcript.command(&format!("etcdctl {line}"));
        let words: Vec<&str> = line.split(' ').collect();
        let ran = self.masters[index].etcd.ctl(&words, None)?;
        self.transcript.remark(&ran.text());
        self.transcript.remark(&ran.stderr);
        ensure!(ran.success, "etcdctl {line}: {}", ran.stderr.trim());
        Ok(ran.text())
    }
}
