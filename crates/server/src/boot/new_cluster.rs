//! The first start of a member of a new cluster. All members begin with the same entries, which add the
//! members listed in `--initial-cluster`.

use std::time::Duration;

use golang::resolve::compare_urls;
use membership::{ClusterId, Member, MemberId};
use raft::{HardState, Index, Term};
use storage::first_entries;

use super::database::FileAge;
use super::{BootError, Booted, Dir, LogState, Result};

/// Timeout for asking another member whether the starting member has run before.
/// Source: etcd `server/etcdserver/config.go`, `BootstrapTimeoutEffective`.
pub(super) const ASK_LIMIT: Duration = Duration::from_secs(1);

impl Dir<'_> {
    pub(super) fn start_new(&self) -> Result<Booted> {
        let members = self.initial_members()?;
        let cluster_id = ClusterId::of(members.iter().map(|member| member.id));
        let me = self.own_member(&members)?;
        let others = members.iter().filter(|member| member.id != me);
        let urls: Vec<&String> = others.flat_map(|member| &member.peer_urls).collect();
        let answers = self.ask_each(&urls);
        // Other flags give another cluster id, and then mean a new cluster.
        let of_this_cluster: Vec<_> =
            answers.iter().filter(|answer| answer.cluster_id == cluster_id).cloned().collect();
        if let Some(booted) = self.repair_if_remembered(&of_this_cluster)? {
            return Ok(booted);
        }
        // Such a member has lost its data, including its votes and acknowledged entries.
        let has_run = |member: &Member| member.id == me && !member.attributes.client_urls.is_empty();
        if answers.iter().any(|answer| answer.members.iter().any(has_run)) {
            return Err(self.already_bootstrapped(me));
        }
        self.unmark_if_founded_anew(me, &answers)?;
        self.refuse_file_without_log()?;
        tracing::info!(local_member_id = %me, cluster_id = %cluster_id, "starting local member");
        let mut wal = self.create_log(me, cluster_id)?;
        let entries = first_entries(&members);
        let commit = entries.last().map_or(Index::ZERO, |entry| entry.index);
        let hard_state = HardState { term: Term(1), vote: None, commit };
        wal.append(Some(&hard_state), &entries)?;
        wal.sync()?;
        let db = self.open_db(FileAge::MayBeUnborn)?;
        self.assemble(wal, db, me, cluster_id, LogState { hard_state, snapshot: None, entries })
    }

    /// Returns the members of `--initial-cluster`, with ids derived from their URLs and the cluster token.
    pub(super) fn initial_members(&self) -> Result<Vec<Member>> {
        membership::initial_members(&self.config.initial_cluster, &self.config.initial_cluster_token)
            .map_err(|error| BootError::Config(error.to_string()))
    }

    pub(super) fn own_member(&self, members: &[Member]) -> Result<MemberId> {
        let advertised = &self.config.initial_advertise_peer_urls;
        membership::own_member(members, &self.config.name, advertised, compare_urls)
            .map_err(|error| BootError::Config(error.to_string()))
    }

    /// Fails if the database file has applied entries, although the member has no WAL. Entries reach the WAL
    /// before the database file, so the WAL must have been lost.
    pub(super) fn refuse_file_without_log(&self) -> Result<()> {
        if !self.exists(&self.db_path)? {
            return Ok(());
        }
        let db = match self.try_open_db() {
            Err(bolt::Error::Unborn { .. }) => return Ok(()),
            opened => opened.map_err(|error| self.file_error(error))?,
        };
        let applied = storage::applied(&db.begin_read()).map_err(|error| self.file_error(error))?;
        if applied.index == Index::ZERO {
            return Ok(());
        }
        Err(BootError::Data(format!(
            "{} holds the state up to log index {}, but there is no write-ahead log in {}",
            self.db_path.display(),
            applied.index,
            self.wal_dir.display()
        )))
    }
}
