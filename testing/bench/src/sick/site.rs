//! Three members, each on a machine of its own, and their faults. The clients' links stay healthy, as if each client
//! ran on its member's machine.

use std::net::Ipv4Addr;
use std::path::Path;

use support::failure::Outcome;
use support::namespaces::{self, BRIDGE, Cut, Machine, ip};
use support::slow_disk::{Disk, Library};

use super::cases::{Case, Fault, Who};
use crate::Plan;
use crate::cluster::Cluster;
use crate::server::Server;

pub const ADDRESSES: [Ipv4Addr; 3] =
    [Ipv4Addr::new(10, 0, 0, 11), Ipv4Addr::new(10, 0, 0, 12), Ipv4Addr::new(10, 0, 0, 13)];
const CLIENTS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const SYNC_DELAY_MS: u32 = 400;
const LOST_PERCENT: u32 = 20;

pub struct Site<'a> {
    pub cluster: Cluster,
    machines: Vec<Machine>,
    disks: &'a Library,
}

/// Creates the network to which the machines are attached. Call it once, inside the namespaces.
pub fn create_network() -> Outcome {
    namespaces::create_bridge()?;
    ip(&format!("address add {CLIENTS_ADDRESS}/24 dev {BRIDGE}"))
}

impl<'a> Site<'a> {
    /// Starts a cluster on new machines, which have no memory of lost packets. `label` names its logs.
    pub fn start(
        program: &Path,
        label: &str,
        case: &Case,
        plan: &Plan,
        homes: &[&Path],
        disks: &'a Library,
    ) -> Outcome<Site<'a>> {
        let (mut machines, mut members) = (Vec::new(), Vec::new());
        for ((at, address), home) in ADDRESSES.into_iter().enumerate().zip(homes.iter().cycle()) {
            let machine = Machine { name: format!("m{at}"), address };
            machine.create()?;
            let mut member = Server::define(program, at, home, plan)?;
            member.client_url.address = (address, 2379).into();
            member.peer_url.address = (address, 2380).into();
            member.launcher = machine.launcher();
            // The apiserver compacts as often.
            member.flag("--auto-compaction-retention=5m");
            if let Fault::SlowSyncs(_) = case.fault {
                disks.set(at, Disk::default())?;
                member.launcher.extend(disks.launcher(at));
            }
            if let Some(logs) = &plan.sick.logs {
                member.flag("--log-level=info").log_file = logs.join(format!("{label}-{at}.log"));
                std::fs::create_dir_all(logs).and_then(|()| std::fs::write(&member.log_file, ""))?;
            }
            machines.push(machine);
            members.push(member);
        }
        Ok(Site { cluster: Cluster { members: Server::launch(members, plan)? }, machines, disks })
    }

    pub fn inject(&mut self, fault: Fault, leader: usize) -> Outcome {
        match fault {
            Fault::None => Ok(()),
            Fault::SlowSyncs(who) => self.delay_syncs(who, leader, SYNC_DELAY_MS),
            Fault::PauseLeader => self.cluster.members[leader].member.freeze(),
            Fault::KillLeader => self.cluster.members[leader].member.process()?.kill(),
            Fault::CutLeaderFrom(who) => {
                self.on_links(&[(Who::Leader, who), (who, Who::Leader)], leader, |from, to| {
                    from.cut(to, Cut::Silent)
                })
            }
            Fault::LosePackets(links) => {
                self.on_links(links, leader, |from, to| from.lose_packets(to, LOST_PERCENT))
            }
        }
    }

    /// Ends a fault. A killed member stays down.
    pub fn heal(&mut self, fault: Fault, leader: usize) -> Outcome {
        match fault {
            Fault::None | Fault::KillLeader => Ok(()),
            Fault::SlowSyncs(who) => self.delay_syncs(who, leader, 0),
            Fault::PauseLeader => self.cluster.members[leader].member.thaw(),
            Fault::CutLeaderFrom(who) => {
                self.on_links(&[(Who::Leader, who), (who, Who::Leader)], leader, |from, to| {
                    from.restore(to, Cut::Silent)
                })
            }
            Fault::LosePackets(_) => self.machines.iter().try_for_each(Machine::receive_all_packets),
        }
    }

    /// Kills the members and deletes their machines. Fails if a member has ended that `fault` did not kill.
    pub fn close(mut self, fault: Fault, leader: usize) -> Outcome {
        for (at, Server { member, .. }) in self.cluster.members.iter_mut().enumerate() {
            if fault != Fault::KillLeader || at != leader {
                member.process()?.ensure_running().map_err(|exit| member.failure(exit))?;
            }
        }
        drop(self.cluster);
        self.machines.iter().try_for_each(Machine::delete)?;
        // The next machines have the same addresses, but other hardware addresses.
        ip(&format!("neigh flush dev {BRIDGE}"))
    }

    fn delay_syncs(&self, who: Who, leader: usize, sync_delay_ms: u32) -> Outcome {
        let disk = Disk { sync_delay_ms, ..Disk::default() };
        who.among(self.machines.len(), leader).into_iter().try_for_each(|at| self.disks.set(at, disk))
    }

    /// Calls `change` with each sender and each of its receivers.
    fn on_links(
        &self,
        links: &[(Who, Who)],
        leader: usize,
        change: impl Fn(&Machine, &Machine) -> Outcome,
    ) -> Outcome {
        let count = self.machines.len();
        for (senders, receivers) in links {
            for from in senders.among(count, leader) {
                let mut others = receivers.among(count, leader).into_iter().filter(|to| *to != from);
                others.try_for_each(|to| change(&self.machines[from], &self.machines[to]))?;
            }
        }
        Ok(())
    }
}
