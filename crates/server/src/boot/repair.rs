//! Begins or resumes a repair from the other members at the start. `state/repair` has the steps.
//!
//! The files stay as they are until a leader has answered the member's inquiry. So if no majority is left, the operator
//! still finds all data in its place.

use std::io::ErrorKind;
use std::sync::Arc;

use disk::{File, LockKind, MemDisk, OpenMode};
use membership::{ClusterId, Member, MemberId};
use raft::{HardState, Index, Standing};
use rustix::io::Errno;
use wal::Presence;

use super::database::FileAge;
use super::new_cluster::ASK_LIMIT;
use super::remains::Remains;
use super::{BootError, Booted, Dir, LogState, Result, io};
use crate::network::RemoteCluster;
use crate::state::lost_data::Mark;
use crate::state::repair::{Marker, Obstacle, Resumed, Step, history};

/// A hollow member writes no entries.
const HOLLOW_LOG: wal::Options = wal::Options { segment_bytes: 4096, zero_ahead_bytes: 0 };

impl BootError {
    /// Returns whether the member's files are damaged, rather than locked, forbidden or on a full disk.
    pub fn is_damage(&self) -> bool {
        use wal::Error::{Exists, Failed, ForeignFile, Io, Locked};
        match self {
            BootError::Wal(Io { action: "read", source, .. }) => {
                Errno::from_io_error(source) == Some(Errno::IO)
            }
            BootError::Wal(Io { .. } | Exists { .. } | ForeignFile { .. } | Locked { .. } | Failed) => false,
            BootError::Wal(_) | BootError::Data(_) => true,
            BootError::File { error, .. } => {
                matches!(
                    error,
                    bolt::Error::Corrupt { .. } | bolt::Error::NoMeta { .. } | bolt::Error::Unborn { .. }
                )
            }
            _ => false,
        }
    }
}

impl Dir<'_> {
    /// Starts the member from its files, and repairs them if they are damaged.
    pub(super) fn start_or_repair(&self) -> Result<Booted> {
        let path = self.config.repair_marker();
        match Marker::sync_and_read(self.disk.as_ref(), &self.wal_dir) {
            Ok(Some(marker)) if self.is_obsolete(&marker) => {
                tracing::warn!(
                    error = marker.evidence,
                    "ending a repair: this member has been restored or replaced"
                );
                self.remove_marker()?;
            }
            Ok(Some(marker)) => return self.resume(marker),
            Ok(None) if self.exists(&path)? => self.remove_marker()?,
            Ok(None) => {}
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                let error = BootError::Data(format!("the marker {} of a repair is damaged", path.display()));
                return self.repair(error, Remains { is_log_intact: false, ..self.remains() }, false);
            }
            Err(error) => return Err(io(format!("read {}", path.display()))(error)),
        }
        let mut started = self.start();
        if self.config.auto_repair
            && started.as_ref().is_err_and(|error| self.has_damage(error))
            && self.salvage()?
        {
            started = self.start();
        }
        match started {
            Err(error) if self.has_damage(&error) => self.repair(error, self.remains(), true),
            other => other,
        }
    }

    /// Returns whether the operator has restored a snapshot here, or the peers expect a new member in the empty directory.
    fn is_obsolete(&self, marker: &Marker) -> bool {
        if self.has_restored_log() {
            return true;
        }
        let others = marker.members.iter().filter(|member| member.id != marker.member_id);
        let answers = others.filter_map(|member| self.ask_each(&Vec::from_iter(&member.peer_urls)).pop());
        marker.step == Step::Silent
            && !marker.holds_data
            && !self.has_log()
            && self.config.is_expected_as_new(marker.member_id, &marker.members, &answers.collect::<Vec<_>>())
    }

    fn has_log(&self) -> bool {
        !matches!(wal::probe(self.disk.as_ref(), &self.wal_dir), Ok(Presence::Absent))
    }

    /// Starts the member from its own files, if they have come back whole, as when a copy or a mount was late.
    fn restart_if_whole(&self, marker: &Marker) -> Option<Booted> {
        // A start alone is no proof: it accepts a log that ends too early once etcd has touched the database file.
        let booted = (marker.is_from_start && self.remains().is_log_intact).then(|| self.restart())?.ok()?;
        let is_same = (booted.member_id, booted.cluster_id) == (marker.member_id, marker.cluster_id);
        (is_same && booted.hard_state.commit >= marker.commit.max(Index(1))).then_some(booted)
    }

    fn has_damage(&self, error: &BootError) -> bool {
        error.is_damage() && !self.is_of_newer_release()
    }

    /// Starts a hollow member in place of one whose start has failed with `error`, or fails with the obstacle.
    fn repair(&self, error: BootError, remains: Remains, is_from_start: bool) -> Result<Booted> {
        let Some((member_id, cluster_id, members)) = self.identify(&remains) else { return Err(error) };
        let obstacle = match Obstacle::find(self.config, member_id, &members) {
            _ if remains.is_restored => Some(Obstacle::Restored),
            // The usual advice for damage is that for a lone member.
            Some(Obstacle::Lone) => return Err(error),
            found => found.or_else(|| self.is_recurring().then_some(Obstacle::Recurring)),
        };
        if let Some(obstacle) = obstacle {
            return Err(BootError::Unrepaired { error: Box::new(error), member_id, obstacle });
        }
        let Some(cluster_id) = cluster_id else {
            return Err(BootError::NoPeerAnswers(Box::new(error)));
        };
        let (evidence, commit) = (error.to_string(), remains.commit);
        let marker = Marker {
            member_id,
            cluster_id,
            members,
            evidence,
            holds_data: true,
            is_from_start,
            commit,
            step: Step::Silent,
        };
        let lock = self.lock_db()?;
        // A member that may have forgotten votes or entries must not be started by another program.
        if !remains.is_log_intact || matches!(error, BootError::Wal(_)) {
            self.save_marker(&marker)?;
        }
        self.start_hollow(marker, lock)
    }

    /// Returns the ids and the members. The other members' list is preferred, because the files may be old.
    fn identify(&self, remains: &Remains) -> Option<(MemberId, Option<ClusterId>, Vec<Member>)> {
        let config = self.config;
        let named = self.initial_members().unwrap_or_default();
        let known = if remains.members.is_empty() { &named } else { &remains.members };
        let own_id = remains.ids.map(|(id, _)| id).or_else(|| Some(config.find_own(&remains.members)?.id));
        let others =
            known.iter().filter(|member| Some(member.id) != own_id && member.attributes.name != config.name);
        let urls: Vec<&String> = others.flat_map(|member| &member.peer_urls).collect();
        let cluster_id = remains.ids.map(|(_, id)| id);
        let answered = self.ask_each(&urls).into_iter().find_map(|answer| {
            let me = match own_id {
                Some(id) => answer.members.iter().find(|member| member.id == id)?.id,
                None => config.find_remembered(std::slice::from_ref(&answer))?.1.id,
            };
            cluster_id.is_none_or(|id| id == answer.cluster_id).then_some((
                me,
                Some(answer.cluster_id),
                answer.members,
            ))
        });
        answered.or_else(|| {
            Some((own_id?, cluster_id, remains.members.clone())).filter(|_| !remains.members.is_empty())
        })
    }

    /// Starts a hollow member in an empty directory, if one of the `answers` lists its URLs as a started member.
    pub(super) fn repair_if_remembered(&self, answers: &[RemoteCluster]) -> Result<Option<Booted>> {
        let Some((answer, me)) = self.config.find_remembered(answers) else { return Ok(None) };
        if Obstacle::find(self.config, me.id, &answer.members).is_some() {
            return Ok(None);
        }
        if self.is_recurring() {
            let error = Box::new(BootError::AlreadyBootstrapped(me.id));
            return Err(BootError::Unrepaired { error, member_id: me.id, obstacle: Obstacle::Recurring });
        }
        // This process does not serve its peer URLs yet. An answer comes from the real member, whose flags were copied.
        let asked: Vec<_> =
            me.peer_urls.iter().map(|url| self.network.ask_members(url, ASK_LIMIT / 2)).collect();
        if asked.into_iter().any(|asked| self.runtime.block_on(asked).is_ok()) {
            return Err(BootError::Config(format!(
                "member {} has already been bootstrapped, and runs at {}: this process has the same \
                 --initial-advertise-peer-urls",
                me.id,
                me.peer_urls.join(",")
            )));
        }
        self.refuse_file_without_log()?;
        wal::check_vacant(self.disk.as_ref(), &self.wal_dir)?;
        let marker = Marker {
            member_id: me.id,
            cluster_id: answer.cluster_id,
            members: answer.members.clone(),
            evidence: format!("{} is empty, but this member has run before", self.config.data_dir.display()),
            holds_data: false,
            is_from_start: true,
            commit: Index::ZERO,
            step: Step::Silent,
        };
        let lock = self.lock_db()?;
        self.save_marker(&marker)?;
        self.start_hollow(marker, lock).map(Some)
    }

    /// Asks all `urls` for their members at once, and returns the lists that are not empty.
    pub(super) fn ask_each(&self, urls: &[&String]) -> Vec<RemoteCluster> {
        let asked: Vec<_> = urls.iter().map(|url| (url, self.network.ask_members(url, ASK_LIMIT))).collect();
        let answers = asked.into_iter().filter_map(|(url, asked)| {
            let warn =
                |error: &_| tracing::warn!(address = url.as_str(), %error, "failed to get cluster response");
            self.runtime.block_on(asked).inspect_err(warn).ok()
        });
        answers.filter(|answer| !answer.members.is_empty()).collect()
    }

    fn resume(&self, marker: Marker) -> Result<Booted> {
        let config = self.config;
        if config.force_new_cluster {
            if marker.step != Step::Silent || !marker.holds_data {
                return Err(BootError::ForcedWithoutData);
            }
            // Without other members, nobody relies on what this member has forgotten.
            let booted = self.restart()?;
            self.remove_marker()?;
            return Ok(booted);
        }
        if marker.step == Step::Silent {
            if let Some(booted) = self.restart_if_whole(&marker) {
                tracing::warn!(
                    error = marker.evidence,
                    "ending a repair: this member's files are whole again"
                );
                return self.remove_marker().map(|()| booted);
            }
            return self.resume_silence(marker);
        }
        match self.start_refill(marker.clone()) {
            // The member has acknowledged entries of the refill, so it needs a new inquiry.
            Err(error) if self.has_damage(&error) => {
                let marker = Marker {
                    evidence: error.to_string(),
                    holds_data: true,
                    is_from_start: false,
                    step: Step::Silent,
                    ..marker
                };
                self.save_marker(&marker)?;
                self.resume_silence(marker)
            }
            other => other,
        }
    }

    fn resume_silence(&self, marker: Marker) -> Result<Booted> {
        let member_id = marker.member_id;
        let is_restored = self.remains().is_restored;
        let was_founded_by_mistake = !marker.holds_data && !marker.is_from_start;
        let is_mistake_kept = was_founded_by_mistake && self.may_hold_client_writes();
        // The files cannot be read under this lock, but they must not be changed without it.
        let lock = self.lock_db()?;
        if is_mistake_kept {
            return Err(self.keep_mistaken_cluster(marker));
        }
        let obstacles = [
            (is_restored, Obstacle::Restored),
            (!self.config.auto_repair, Obstacle::Off),
            (self.is_recurring(), Obstacle::Recurring),
        ];
        if let Some((_, obstacle)) = obstacles.into_iter().find(|(holds, _)| *holds) {
            let error = Box::new(BootError::Data(marker.evidence));
            return Err(BootError::Unrepaired { error, member_id, obstacle });
        }
        if !was_founded_by_mistake {
            return self.start_hollow(marker, lock);
        }
        self.delete_files()?;
        self.start_hollow(marker, self.lock_db()?)
    }

    /// Leaves a cluster that was founded by mistake to the operator, because clients have written to it.
    fn keep_mistaken_cluster(&self, marker: Marker) -> BootError {
        let evidence = format!("{}; since then, clients have written to this member", marker.evidence);
        let id = marker.member_id;
        let mark = Mark { member: id, listed_as: id, evidence, had_log: true, was_forced: false };
        if mark.save(self.disk.as_ref(), self.config)
            && let Err(error) = self.remove_marker()
        {
            return error;
        }
        BootError::LostData { listed_as: Some(id), evidence: mark.evidence }
    }

    /// Assembles a silent member on an empty store in memory.
    fn start_hollow(&self, marker: Marker, lock: Arc<dyn File>) -> Result<Booted> {
        tracing::warn!(
            local_member_id = %marker.member_id,
            cluster_id = %marker.cluster_id,
            error = marker.evidence,
            "this member's data is damaged or lost; it runs without its files until the other members can refill it"
        );
        let memory = Dir { disk: Arc::new(MemDisk::new()), log: HOLLOW_LOG, ..self.clone() };
        memory.prepare()?;
        let wal = memory.create_log(marker.member_id, marker.cluster_id)?;
        let db = memory.open_db(FileAge::MayBeUnborn)?;
        let log = LogState { hard_state: HardState::default(), snapshot: None, entries: Vec::new() };
        let booted = memory.assemble(wal, db, marker.member_id, marker.cluster_id, log)?;
        Ok(self.under_repair(booted, Standing::Silent, Resumed { marker, _lock: Some(lock) }))
    }

    pub(super) fn under_repair(&self, mut booted: Booted, standing: Standing, resumed: Resumed) -> Booted {
        booted.node.set_standing(standing);
        for member in resumed.marker.members.iter().filter(|member| member.id != booted.member_id) {
            self.network.set_peer(member.id, &member.peer_urls);
        }
        Booted { repair: Some(resumed), ..booted }
    }

    /// Takes the lock that a running member holds. Creates an empty database file if there is none.
    pub(super) fn lock_db(&self) -> Result<Arc<dyn File>> {
        let action = format!("lock {}", self.db_path.display());
        let file = self.disk.open(&self.db_path, OpenMode::Create).map_err(io(&action))?;
        match file.try_lock(LockKind::Exclusive) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(self.file_error(bolt::Error::Locked)),
            locked => locked.map(|()| file).map_err(io(action)),
        }
    }

    fn is_recurring(&self) -> bool {
        history::is_exhausted(self.disk.as_ref(), self.config, self.clock.unix_time())
    }

    pub(super) fn save_marker(&self, marker: &Marker) -> Result<()> {
        let action = format!("write {}", self.config.repair_marker().display());
        marker.save(self.disk.as_ref(), &self.wal_dir).map_err(io(action))
    }

    fn remove_marker(&self) -> Result<()> {
        let action = format!("remove {}", self.config.repair_marker().display());
        Marker::remove(self.disk.as_ref(), &self.wal_dir).map_err(io(action))
    }
}
