//! `--slow-member`: the first member's log syncs slowly, while its database file syncs quickly and often.
//!
//! That member answers from entries that only the others have synced. A power cut takes those entries from its log, so
//! none of its files may refer to them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client::Client;
use proto::etcdserverpb::MoveLeaderRequest;
use support::failure::{During, OrFail, Outcome, ensure};
use support::member::Member;
use support::random::Rng;
use support::slow_disk::{Disk, Library};

use crate::cluster::Cluster;
use crate::load::{Load, url};

/// The longest one exceeds the election timeout.
const SYNC_DELAYS_MS: [u32; 3] = [100, 400, 1_500];
const CHECKPOINT_FLAGS: [&str; 2] = ["--backend-batch-interval=10ms", "--snapshot-count=10"];
const CALL_LIMIT: Duration = Duration::from_secs(2);

pub struct SlowMember {
    library: Library,
    etcdutl: PathBuf,
    go: Option<PathBuf>,
    /// The power cuts after which the member's log ended before an entry that it had applied.
    ahead_count: u32,
    go_start_count: u32,
}

impl SlowMember {
    /// `folder` must be canonical.
    pub fn new(etcd: &Path, go: Option<&Path>, folder: &Path) -> Outcome<SlowMember> {
        Ok(SlowMember {
            library: Library::build(folder)?,
            etcdutl: etcd.with_file_name("etcdutl"),
            go: go.map(std::path::absolute).transpose()?,
            ahead_count: 0,
            go_start_count: 0,
        })
    }

    pub fn configure(&self, member: &mut Member) -> Outcome {
        member.flags.extend(CHECKPOINT_FLAGS.map(str::to_owned));
        // A repair would hide files that contradict each other. Go's etcd ignores the variable.
        member.variable("ETCD_AUTO_REPAIR", "false");
        for (name, value) in self.library.environment(0, &member.data_dir) {
            member.variable(name, value);
        }
        self.delay_log(0)
    }

    /// Asks a random member to lead, and slows the first member's log.
    pub async fn slow_down(&self, members: &[Client], rng: &mut Rng) -> Outcome {
        let next = members[if rng.one_in(2) { 0 } else { members.len() - 1 }].with_timeout(CALL_LIMIT);
        let header = next.status(url(&next)).await.ok().and_then(|status| status.header);
        for member in members {
            // Only the leader accepts this, and any leader will do if it fails.
            let target_id = header.as_ref().map_or(0, |header| header.member_id);
            member.with_timeout(CALL_LIMIT).move_leader(MoveLeaderRequest { target_id }).await.ok();
        }
        self.delay_log(rng.pick(&SYNC_DELAYS_MS))
    }

    /// Checks the member's directory as the power cut left it. After every other cut, Go's etcd starts from it first.
    pub async fn after_cut(&mut self, cluster: &mut Cluster, load: &mut Load, nth: u32) -> Outcome {
        self.delay_log(0)?;
        cluster.mount()?;
        let last_index = self.verify_files(&cluster.first().data_dir)?;
        let unsynced = load.take_applied_index().saturating_sub(last_index);
        println!("    the slow member had applied {unsynced} entries that its log lost");
        self.ahead_count += u32::from(unsynced > 0);
        if let Some(go) = self.go.as_ref().filter(|_| nth.is_multiple_of(2)) {
            serve_under(go, cluster, load).await.during("under Go's etcd")?;
            self.go_start_count += 1;
        }
        Ok(())
    }

    /// Returns a summary. Fails if the run has not met the situation that it is about.
    pub fn coverage(&self) -> Outcome<String> {
        let (ahead, go) = (self.ahead_count, self.go_start_count);
        ensure!(ahead > 0, "nothing was checked: no power cut hit the slow member ahead of its log");
        Ok(format!("{ahead} cuts hit the slow member ahead of its log; Go's etcd started from {go} cuts"))
    }

    /// Runs `etcdutl verify`, and returns the last index of the log.
    fn verify_files(&self, data_dir: &Path) -> Outcome<u64> {
        let mut verify = Command::new(&self.etcdutl);
        let output =
            verify.args(["verify", "-w", "json", "--data-dir"]).arg(data_dir).output().during("etcdutl")?;
        let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "etcdutl verify: {text}{errors}");
        let report: serde_json::Value = serde_json::from_str(&text).during(&text)?;
        let index = |name: &str| report[name].as_u64().or_fail(format_args!("no {name} in {text}"));
        let last_index = index("lastLogIndex")?;
        // This commit index is the higher of the stored one and the database file's applied index.
        ensure!(
            index("commitIndex")? <= last_index,
            "the files refer to entries after the end of the log: {text}"
        );
        Ok(last_index)
    }

    fn delay_log(&self, wal_sync_delay_ms: u32) -> Outcome {
        // The simulated disk loses the unsynced writes itself.
        self.library.set(0, Disk { wal_sync_delay_ms, loses_unsynced: false, ..Disk::default() })
    }
}

/// Starts the first member with another program, verifies all data, and stops that member again.
async fn serve_under(program: &Path, cluster: &mut Cluster, load: &mut Load) -> Outcome {
    let ours = std::mem::replace(&mut cluster.first().programs.etcd, program.to_owned());
    let members = cluster.clients();
    cluster.start()?;
    cluster.first().programs.etcd = ours;
    let verified = tokio::select! {
        verified = load.verify(&members) => verified,
        outage = cluster.outage() => outage,
    };
    verified.during("verify")?;
    cluster.first().terminate()?;
    // Go's etcd leaves directories unsynced, which the next power cut must not blame on Kelson.
    cluster.disks[0].lock().sync_all();
    Ok(())
}
