//! The configuration of a member, after flags, environment variables and the config file are resolved.

use std::path::PathBuf;
use std::time::Duration;

use auth::SIMPLE_TOKEN_TTL;
use auth::password::Cost;
use golang::resolve::are_same_urls;
use membership::{Machine, Member, MemberId};

use crate::network::RemoteCluster;
use crate::state::tokens::TokenKind;

/// Settings of one member. A field that etcd has too keeps etcd's meaning and default; see `docs/compat.md`
/// for what differs on purpose.
#[derive(Clone, Debug)]
pub struct Config {
    pub name: String,
    pub data_dir: PathBuf,
    /// Separate directory for the log; `None` puts it under `data_dir/member/wal`.
    pub wal_dir: Option<PathBuf>,
    /// Peer URLs this member is known by, in the order given.
    pub initial_advertise_peer_urls: Vec<String>,
    /// Client URLs published to the cluster.
    pub advertise_client_urls: Vec<String>,
    /// `(name, peer URL)` pairs of the cluster that is being formed, in the order given.
    pub initial_cluster: Vec<(String, String)>,
    /// The distinct names in `--initial-cluster`.
    pub named_members: Vec<String>,
    pub initial_cluster_token: String,
    pub initial_cluster_state: ClusterState,
    /// Raft tick; etcd's `--heartbeat-interval`.
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub initial_election_tick_advance: bool,
    pub pre_vote: bool,
    /// Applied entries between two snapshot records in the log.
    pub snapshot_count: u64,
    /// Entries kept in the in-memory log for slow followers.
    pub snapshot_catchup_entries: u64,
    /// Log segments kept; 0 keeps all.
    pub max_wals: usize,
    /// Whether segments also stay until [`crate::Server::keep_log_from`] releases them.
    pub archives_log: bool,
    /// `.snap` files kept; 0 keeps all.
    pub max_snapshots: usize,
    /// `--quota-backend-bytes` as given: 0 means etcd's default of 2 GiB, a negative value no quota.
    pub quota_backend_bytes: i64,
    pub maintenance: Maintenance,
    /// Whether damaged or lost data is repaired without an operator. Damage is found and refused in any case.
    pub auto_repair: bool,
    /// How often the scrubber reads all data; with `None` it only examines pages that a read has found bad.
    pub scrub_interval: Option<Duration>,
    /// The longest time from a write to its fold. With `None` it is 100 ms, but small folds may be postponed.
    pub backend_batch_interval: Option<Duration>,
    pub backend_batch_limit: usize,
    pub max_request_bytes: usize,
    pub max_learners: usize,
    pub strict_reconfig_check: bool,
    pub auto_compaction: AutoCompaction,
    pub compaction_batch_limit: usize,
    pub compaction_sleep_interval: Duration,
    /// Defragment at start if the database file has at least this many free MiB; 0 never defragments at start.
    pub bootstrap_defrag_threshold_megabytes: u64,
    pub warning_apply_duration: Duration,
    pub unsafe_no_fsync: bool,
    /// `--memory-mlock`: pages of the database file stay in memory once they were read.
    pub memory_mlock: bool,
    pub initial_corrupt_check: bool,
    /// How often the leader compares the hashes of the members' keys; `None` disables the check.
    pub corrupt_check_interval: Option<Duration>,
    /// How often the leader compares the hashes computed during compactions; `None` disables the check.
    pub compact_hash_check_interval: Option<Duration>,
    /// Whether a keep-alive for a known lease is answered without waiting for committed entries to be
    /// applied.
    pub fast_lease_keep_alive: bool,
    /// The feature gate `PriorityRequest`: lease revokes are accepted until the backlog of unapplied entries
    /// is twice the limit for other requests.
    pub priority_requests: bool,
    /// How often the leader replicates the remaining time of long leases; `None` disables these lease checkpoints.
    pub lease_checkpoint_interval: Option<Duration>,
    /// How often the leader checks whether a downgrade is complete.
    pub downgrade_check_interval: Duration,
    pub auth_token: TokenKind,
    pub bcrypt_cost: Cost,
    /// Whether to keep the data and remove all other members at start.
    pub force_new_cluster: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    New,
    Existing,
}

/// The policy for automatic compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    Off,
    /// Keeps revisions for this long.
    Periodic(Duration),
    /// Keeps this many revisions.
    Revision(u64),
}

/// How the member deals with a filling database. See `docs/maintenance.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maintenance {
    /// The member keeps a reserve above the quota, and compacts, defragments and disarms its alarm by itself.
    Auto,
    /// The member raises the NOSPACE alarm when the database file reaches the quota. The operator compacts,
    /// defragments and disarms.
    Etcd,
}

/// Quota in force when `--quota-backend-bytes` is 0.
pub const DEFAULT_QUOTA_BYTES: i64 = 2 * 1024 * 1024 * 1024;

impl Config {
    /// Returns this member's name, peer URLs and data paths, for the commands that repair advice prints.
    pub fn machine(&self) -> Machine {
        let mut files = self.member_dir().display().to_string();
        if let Some(wal_dir) = &self.wal_dir {
            files += &format!(" and the files in {}", wal_dir.display());
        }
        Machine { name: self.name.clone(), peer_urls: self.initial_advertise_peer_urls.join(","), files }
    }

    /// Returns the member that has this member's peer URLs. Resolves names only if no member has them as written.
    pub(crate) fn find_own<'m>(&self, members: &'m [Member]) -> Option<&'m Member> {
        let own = &self.initial_advertise_peer_urls;
        let as_written = members.iter().find(|member| member.peer_urls.iter().any(|url| own.contains(url)));
        as_written.or_else(|| members.iter().find(|member| are_same_urls(&member.peer_urls, own)))
    }

    /// Returns an answer that lists this member's URLs as a started member, and that member. Returns `None` if another
    /// answer expects a new member there: the first answer then comes from a peer that has not applied the replacement.
    pub(crate) fn find_remembered<'a>(
        &self,
        answers: &'a [RemoteCluster],
    ) -> Option<(&'a RemoteCluster, &'a Member)> {
        let listings = || answers.iter().filter_map(|answer| Some((answer, self.find_own(&answer.members)?)));
        let (answer, started) = listings().find(|(_, member)| !member.attributes.client_urls.is_empty())?;
        let is_replaced = listings().any(|(other, member)| {
            other.cluster_id == answer.cluster_id && member.id != started.id && !member.is_started()
        });
        (!is_replaced).then_some((answer, started))
    }

    /// Returns whether the peers that gave these `answers` expect a new member at this member's URLs, in place of `id`,
    /// which was one of `members`. Each peer must have given at most one answer.
    pub(crate) fn is_expected_as_new(
        &self,
        id: MemberId,
        members: &[Member],
        answers: &[RemoteCluster],
    ) -> bool {
        // A peer that expects the same id has founded the cluster anew. It may just have lost its own directory, so
        // such peers count only if they are a majority together with this member.
        let founders = answers.iter().filter(|answer| answer.members.iter().any(|it| it.id == id)).count();
        let voters = members.iter().filter(|member| !member.is_learner).count();
        let is_replaced =
            |answer: &RemoteCluster| self.find_own(&answer.members).is_some_and(|it| it.id != id);
        self.find_remembered(answers).is_none()
            && (answers.iter().any(is_replaced) || (founders > 0 && 2 * (founders + 1) > voters))
    }

    /// Returns etcd's defaults for a single-member cluster.
    pub fn single(name: &str, data_dir: PathBuf) -> Config {
        let peer_url = "http://localhost:2380".to_owned();
        Config {
            name: name.to_owned(),
            data_dir,
            wal_dir: None,
            initial_advertise_peer_urls: vec![peer_url.clone()],
            advertise_client_urls: vec!["http://localhost:2379".to_owned()],
            initial_cluster: vec![(name.to_owned(), peer_url)],
            named_members: vec![name.to_owned()],
            initial_cluster_token: "etcd-cluster".to_owned(),
            initial_cluster_state: ClusterState::New,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            initial_election_tick_advance: true,
            pre_vote: true,
            snapshot_count: 10_000,
            snapshot_catchup_entries: 5_000,
            max_wals: 5,
            archives_log: false,
            max_snapshots: 5,
            quota_backend_bytes: 0,
            maintenance: Maintenance::Auto,
            auto_repair: true,
            scrub_interval: Some(Duration::from_secs(24 * 3600)),
            backend_batch_interval: None,
            backend_batch_limit: 10_000,
            max_request_bytes: 1_572_864,
            max_learners: 1,
            strict_reconfig_check: true,
            auto_compaction: AutoCompaction::Off,
            compaction_batch_limit: 1_000,
            compaction_sleep_interval: Duration::from_millis(10),
            bootstrap_defrag_threshold_megabytes: 0,
            warning_apply_duration: Duration::from_millis(100),
            unsafe_no_fsync: false,
            memory_mlock: false,
            initial_corrupt_check: false,
            corrupt_check_interval: None,
            compact_hash_check_interval: None,
            fast_lease_keep_alive: true,
            priority_requests: false,
            lease_checkpoint_interval: None,
            downgrade_check_interval: Duration::from_secs(5),
            auth_token: TokenKind::Simple { ttl: SIMPLE_TOKEN_TTL },
            bcrypt_cost: Cost::DEFAULT,
            force_new_cluster: false,
        }
    }

    pub fn member_dir(&self) -> PathBuf {
        self.data_dir.join("member")
    }

    pub fn wal_dir(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.member_dir().join("wal"))
    }

    pub fn snap_dir(&self) -> PathBuf {
        self.member_dir().join("snap")
    }

    /// Returns the server-side timeout of a request, which allows for one disk stall and two elections.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    pub fn election_ticks(&self) -> u32 {
        let ticks = self.election_timeout.as_millis() / self.heartbeat_interval.as_millis().max(1);
        u32::try_from(ticks).unwrap_or(u32::MAX)
    }

    /// Returns the effective quota in bytes, or `None` if the quota is disabled.
    pub fn quota(&self) -> Option<i64> {
        match self.quota_backend_bytes {
            0 => Some(DEFAULT_QUOTA_BYTES),
            bytes if bytes < 0 => None,
            bytes => Some(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_that_found_the_cluster_anew_count_only_as_a_majority() {
        let config = Config::single("m", "/data".into());
        let member = |id| Member {
            id: MemberId(id),
            peer_urls: config.initial_advertise_peer_urls.clone(),
            is_learner: false,
            attributes: Default::default(),
        };
        let is_expected = |voters, listed_as, peers| {
            let answer =
                RemoteCluster { cluster_id: membership::ClusterId(1), members: vec![member(listed_as)] };
            config.is_expected_as_new(
                MemberId(1),
                &Vec::from_iter((1..=voters).map(member)),
                &vec![answer; peers],
            )
        };
        assert!(is_expected(3, 1, 1) && is_expected(5, 1, 2));
        assert!(!is_expected(5, 1, 1) && !is_expected(3, 1, 0));
        assert!(is_expected(5, 9, 1), "one peer shows that the member was replaced");
    }
}
