//! A cluster in which each member has its own disk, and all lose power together.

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
    mounts: Vec<Mount>,
    pub power: Power,
    folder: PathBuf,
}

impl Cluster {
    pub fn new(
        etcd: &Path,
        count: usize,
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
        let members = members.collect::<Outcome<_>>()?;
        let power = Power::default();
        let recovered: Vec<_> =
            (seed..).take(count).map(|seed| Disk::new(behaviour, power.clone(), seed)).collect();
        let disks = recovered.iter().cloned().map(SharedDisk::new).collect();
        Ok(Cluster { members, disks, recovered, mounts: Vec::new(), power, folder: folder.to_owned() })
    }

    pub fn start(&mut self) -> Outcome {
        for (member, disk) in self.members.iter().zip(&self.disks) {
            self.mounts.push(disk.mount(&member.dir.join(MOUNT_POINT))?);
        }
        cluster::launch(&mut self.members)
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

    /// Cuts the power: kills all members and discards unsynced data according to `loss`.
    pub fn cut(&mut self, loss: Loss) {
        self.power.cut();
        self.members.iter_mut().for_each(Member::kill);
        self.mounts.clear();
        for (disk, recovered) in self.disks.iter().zip(&mut self.recovered) {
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
        self.cut(Loss::All);
    }
}
