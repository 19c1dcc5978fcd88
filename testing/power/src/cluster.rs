//! A cluster in which each member has its own disk. The first members, or all, share the power supply that is cut.

use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{Client, Config};
use support::cluster;
use support::failure::Outcome;
use support::member::{Member, Programs};

use crate::disk::{Behaviour, Disk, Loss, Power, ROOT};
use crate::fuse::{Mount, SharedDisk};

/// Both limits are low, so that snapshots and log compaction happen between power cuts.
const SNAPSHOT_FLAGS: [&str; 2] = ["--snapshot-count=50", "--snapshot-catchup-entries=20"];
const POLL: Duration = Duration::from_millis(5);

/// The folder, inside a member's own, on which its disk is mounted.
const MOUNT_POINT: &str = "disk";

pub struct Cluster {
    members: Vec<Member>,
    /// The disk of each member.
    pub disks: Vec<SharedDisk>,
    /// Copies of the disks right after the last power cut.
    recovered: Vec<Disk>,
    mounts: Vec<Option<Mount>>,
    pub power: Power,
    /// The number of members, from the first on, that `power` supplies.
    supplied: usize,
    folder: PathBuf,
}

impl Cluster {
    pub fn new(
        etcd: &Path,
        count: usize,
        supplied: usize,
        folder: &Path,
        behaviour: Behaviour,
        seed: u64,
    ) -> Outcome<Cluster> {
        let programs = Programs { etcd: std::path::absolute(etcd)?, ..Programs::in_folder(folder) };
        let members = (0..count).map(|index| {
            let mut member = Member::new(&format!("m{index}"), &programs, folder)?;
            member.data_dir = member.dir.join(MOUNT_POINT).join("data");
            member.flags = SNAPSHOT_FLAGS.map(str::to_owned).to_vec();
            Ok(member)
        });
        let mut members: Vec<Member> = members.collect::<Outcome<_>>()?;
        let initial = cluster::initial(&members);
        members.iter_mut().for_each(|member| member.initial_cluster = Some(initial.clone()));
        let power = Power::default();
        let supply = |index: usize| if index < supplied { power.clone() } else { Power::default() };
        let recovered: Vec<_> =
            (0..count).zip(seed..).map(|(index, seed)| Disk::new(behaviour, supply(index), seed)).collect();
        let disks = recovered.iter().cloned().map(SharedDisk::new).collect();
        let mounts = members.iter().map(|_| None).collect();
        Ok(Cluster { members, disks, recovered, mounts, power, supplied, folder: folder.to_owned() })
    }

    pub fn first(&mut self) -> &mut Member {
        &mut self.members[0]
    }

    /// Mounts the disks that are not mounted.
    pub fn mount(&mut self) -> Outcome {
        for ((member, disk), mount) in self.members.iter().zip(&self.disks).zip(&mut self.mounts) {
            if mount.is_none() {
                *mount = Some(disk.mount(&member.dir.join(MOUNT_POINT))?);
            }
        }
        Ok(())
    }

    /// Starts the members that are stopped.
    pub fn start(&mut self) -> Outcome {
        self.mount()?;
        self.members.iter_mut().filter(|member| member.pid().is_none()).try_for_each(Member::start)
    }

    /// Waits until a disk triggers the power cut. Fails if a member exits before that.
    pub async fn outage(&mut self) -> Result<(), String> {
        loop {
            for member in &mut self.members {
                let process = member.process()?;
                if let Some(status) = process.exit_status()?
                    && !self.power.is_off()
                {
                    return Err(format!(
                        "{} ended by itself, {status}\n{}",
                        process.name,
                        process.log.tail(3)
                    ));
                }
            }
            if self.power.is_off() {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Cuts the power: kills the supplied members and discards unsynced data according to `loss`.
    pub fn cut(&mut self, loss: Loss) {
        self.power.cut();
        self.members[..self.supplied].iter_mut().for_each(Member::kill);
        self.mounts[..self.supplied].fill_with(|| None);
        for (disk, recovered) in self.disks.iter().zip(&mut self.recovered).take(self.supplied) {
            let mut disk = disk.lock();
            disk.arm(None);
            disk.recover(loss);
            *recovered = disk.clone();
        }
        self.power.restore();
    }

    /// Saves the disks, as they were at the last start, under `found/` for debugging.
    pub fn save_disks(&self) -> Outcome {
        for (member, disk) in self.members.iter().zip(&self.recovered) {
            disk.copy_to(ROOT, &self.folder.join("found").join(&member.name))?;
        }
        Ok(())
    }

    pub fn clients(&self) -> Vec<Client> {
        let client = |member: &Member| Client::new(Config::to([member.client_url.to_string()]));
        self.members.iter().map(|member| client(member).expect("a plain address is enough")).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.supplied = self.members.len();
        self.cut(Loss::All);
    }
}
