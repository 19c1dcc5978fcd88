//! The mark: a file that keeps a member from starting once it has learnt that it lost data, and cannot be repaired.
//!
//! Without the mark, the next start might not find the evidence of the loss again. The member would then vote
//! with an empty log, or lead an empty store under its old cluster's id.

use std::io;
use std::path::PathBuf;

use disk::{Disk, OpenMode};
use membership::{Member, MemberId};
use raft::Index;
use serde_json::{Value, json};

use crate::config::Config;
use crate::state::failure::FailureKind;
use crate::state::repair::{Marker, Obstacle, Step};
use crate::state::shared::{Local, StopReason};

/// At most this many bytes of a mark are read. A longer mark counts as incomplete.
const MARK_BYTES_MAX: usize = 4096;

/// How the member's log began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The log is complete since a start with an empty directory.
    EmptyDirectory,
    /// An operator chose this data, with a restore or with `--force-new-cluster`. Members of the earlier
    /// cluster may still run under the same ids, so their longer logs do not prove that this member has lost
    /// data.
    Reset,
    /// The first segments have been purged, so the log no longer shows how it began.
    Unknown,
}

/// What a running member has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The end of its log, which has the commit index `commit`. The rest is the data of the member's present cluster.
    Entries { commit: Index },
    /// Its whole directory. It has since founded a cluster by mistake.
    Directory,
    /// Perhaps nothing: no leader has continued its restored or forced data, and its peers may be from before that.
    Unclear,
}

/// The content of the file [`Config::lost_data_mark`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The id with which the member ran, or tried to start.
    pub member: MemberId,
    /// The id under which the cluster lists the member.
    pub listed_as: MemberId,
    pub evidence: String,
    /// Whether the member had a log. If not, a log that appears later is taken to be the missing log, and
    /// clears the mark.
    pub had_log: bool,
    /// Whether `--force-new-cluster` was already set when the mark was made. The flag then does not clear the
    /// mark, because the operator did not set it in answer to the loss.
    pub was_forced: bool,
}

impl Config {
    /// Returns the path of the mark. It lies beside `snap` and `wal`, where etcd ignores it.
    pub fn lost_data_mark(&self) -> PathBuf {
        self.member_dir().join("lost-data")
    }
}

impl Mark {
    /// Writes and syncs the mark. Logs a failure and returns `false`; the member stops in any case.
    pub fn save(&self, disk: &dyn Disk, config: &Config) -> bool {
        let text = json!({
            "member": self.member.to_string(),
            "listed-as": self.listed_as.to_string(),
            "evidence": self.evidence,
            "had-log": self.had_log,
            "was-forced": self.was_forced,
        });
        let (path, text) = (config.lost_data_mark(), format!("{text}\n"));
        let saved = disk.open(&path, OpenMode::Create).and_then(|file| {
            file.write_at(text.as_bytes(), 0)?;
            file.set_len(text.len() as u64)?;
            file.sync_data()?;
            disk.sync_dir(&config.member_dir())
        });
        if let Err(error) = &saved {
            tracing::error!(path = %path.display(), %error, "failed to mark the data directory as having lost data");
        }
        saved.is_ok()
    }

    /// Reads the mark, which must exist. Returns `None` if a crash or a full disk has left it incomplete.
    pub fn read(disk: &dyn Disk, config: &Config) -> io::Result<Option<Mark>> {
        let mut bytes = vec![0; MARK_BYTES_MAX];
        let len = disk.open(&config.lost_data_mark(), OpenMode::ReadOnly)?.read_at(&mut bytes, 0)?;
        Ok(Mark::parse(&bytes[..len]))
    }

    fn parse(bytes: &[u8]) -> Option<Mark> {
        let fields: Value = serde_json::from_slice(bytes).ok()?;
        let id = |name: &str| u64::from_str_radix(fields[name].as_str()?, 16).ok().map(MemberId);
        Some(Mark {
            member: id("member")?,
            listed_as: id("listed-as")?,
            evidence: fields["evidence"].as_str()?.to_owned(),
            had_log: fields["had-log"].as_bool()?,
            was_forced: fields["was-forced"].as_bool()?,
        })
    }
}

impl Local {
    /// Stops the member because the cluster relies on data that the member lacks. Has it restart for a repair if the
    /// cluster's `members` allow one; the list is empty if they are unknown. Otherwise marks the data directory, unless
    /// the log comes from a restore or a forced start. Blocks on the disk.
    pub fn stop_for_lost_data(&self, listed_as: MemberId, evidence: String, members: &[Member], loss: Loss) {
        // A second caller waits here. Its stop signal would otherwise end the process before the mark is durable.
        self.loss_reported.call_once(|| {
            if loss != Loss::Unclear && Obstacle::find(&self.config, listed_as, members).is_none() {
                let (holds_data, commit) = match loss {
                    Loss::Entries { commit } => (true, commit),
                    Loss::Directory | Loss::Unclear => (false, Index::ZERO),
                };
                let (member_id, cluster_id, members) = (listed_as, self.cluster_id, members.to_vec());
                let (evidence, step) = (evidence.clone(), Step::Silent);
                let marker = Marker {
                    member_id,
                    cluster_id,
                    members,
                    evidence,
                    holds_data,
                    is_from_start: false,
                    commit,
                    step,
                };
                match marker.save(self.repair.disk.as_ref(), &self.config.wal_dir()) {
                    Ok(()) => return self.stop_with(StopReason::Restart),
                    Err(error) => tracing::error!(%error, "failed to write the marker of a repair"),
                }
            }
            if self.origin == Origin::Reset {
                return self.fail(FailureKind::BehindAfterReset, evidence);
            }
            let was_forced = self.config.force_new_cluster;
            let mark = Mark { member: self.member_id, listed_as, evidence, had_log: true, was_forced };
            mark.save(self.disk.as_ref(), &self.config);
            self.fail(FailureKind::LostData { listed_as }, mark.evidence);
        });
    }
}
