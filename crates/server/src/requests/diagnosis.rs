//! Derives conditions from the member's own state: its leader, alarms, members and disks.
//!
//! The crate `peer` reports the conditions about other members, and the crate `etcd` those about certificates.

use std::path::Path;
use std::time::Duration;

use apply::AlarmKind;
use golang::duration;
use membership::{Machine, Member, MemberId, Repair};
use proto::etcdserverpb as pb;

use crate::requests::server::Server;
use crate::state::conditions::{Condition, ConditionKind, Conditions};
use crate::state::shared::ClusterHistory;
use crate::state::size::size;
use crate::state::slow_syncs::SlowSyncs;

/// Election timeouts to wait for the first leader after a start. A healthy first election can take two.
const FIRST_ELECTION_TIMEOUTS: u32 = 3;

/// Whether a key was ever written to this member's store.
#[derive(Clone, Copy)]
enum Data {
    Present,
    Absent,
}

impl Server {
    /// Returns the list to which other crates report their conditions.
    pub fn conditions(&self) -> &Conditions {
        &self.shared.local.conditions
    }

    /// Returns the conditions that hold now, the most urgent first.
    pub fn current_conditions(&self) -> Vec<pb::Condition> {
        self.diagnose();
        self.shared.local.conditions.list()
    }

    /// Returns a member's name, or its id if it has none.
    pub fn member_name(&self, id: MemberId) -> String {
        let cluster = self.cluster();
        let of_repair = self.shared.local.repair.resumed.iter().flat_map(|resumed| &resumed.marker.members);
        let name = cluster
            .members()
            .chain(of_repair)
            .find(|member| member.id == id)
            .map(|it| it.attributes.name.clone());
        name.filter(|name| !name.is_empty()).unwrap_or_else(|| id.to_string())
    }

    /// Brings the conditions up to date.
    pub(crate) fn diagnose(&self) {
        let shared = &self.shared;
        // The lock also keeps an older diagnosis from overwriting a newer one.
        let mut history = shared.consensus.cluster_history.lock();
        if shared.local.stop.borrow().is_some() {
            return;
        }
        let conditions = &shared.local.conditions;
        conditions.replace(ConditionKind::NoLeader, self.no_leader(&mut history));
        conditions.replace(ConditionKind::ClusterOfOne, self.cluster_of_one(&mut history));
        let alarms = [AlarmKind::NoSpace, AlarmKind::Corrupt];
        conditions
            .replace(ConditionKind::ReadOnly, alarms.into_iter().filter_map(|kind| self.read_only(kind)));
        conditions.replace(ConditionKind::LowDisk, self.low_disk());
        conditions.replace(ConditionKind::Reserve, self.reserve());
        let log = self.slow_disk(&shared.files.log_syncs, &shared.local.config.wal_dir());
        let unsynced = self.raft().applied().0.saturating_sub(self.raft().synced().0);
        let log = log.map(|condition| condition.with("unsynced-entries-in-memory", unsynced));
        let database = self.slow_disk(&shared.files.database_syncs, &shared.local.config.snap_dir());
        conditions.replace(ConditionKind::SlowDisk, log.into_iter().chain(database));
        let pins = shared
            .files
            .database
            .pins
            .diagnose(shared.local.clock.elapsed(), shared.files.database.size().unsigned_abs());
        conditions.replace(ConditionKind::PinnedFile, pins);
        conditions.tick();
    }

    fn is_reachable(&self, id: MemberId) -> bool {
        id == self.member_id() || self.shared.local.network.active_for(id).is_some()
    }

    fn no_leader(&self, history: &mut ClusterHistory) -> Option<Condition> {
        // A learner starts no election, so it never forgets its last leader.
        let has_leader =
            self.raft().leader().is_some_and(|leader| !self.is_learner() || self.is_reachable(leader));
        // The condition of a repair says what it waits for.
        if has_leader || self.is_repairing() {
            history.leaderless_since = None;
            return None;
        }
        let now = self.shared.local.clock.elapsed();
        let age = now - *history.leaderless_since.get_or_insert(now);
        let timeouts =
            if self.shared.consensus.leader_since.lock().is_some() { 1 } else { FIRST_ELECTION_TIMEOUTS };
        if age < self.config().election_timeout * timeouts {
            return None;
        }
        let cluster = self.cluster();
        let voters = cluster.members().filter(|member| !member.is_learner);
        let (reachable, mut missing): (Vec<_>, Vec<_>) =
            voters.partition(|member| self.is_reachable(member.id));
        missing.sort_by_key(|member| &member.attributes.name);
        let names: Vec<String> = missing.iter().map(|member| self.member_name(member.id)).collect();
        let others = reachable.iter().chain(&missing).filter(|member| member.id != self.member_id());
        let urls: Vec<&String> = others.flat_map(|member| &member.peer_urls).collect();
        let cause = self.shared.local.conditions.cutting_off(&urls);
        // A store starts at revision 1.
        let data = if self.view().revision().get() > 1 { Data::Present } else { Data::Absent };
        let help = match (&cause, cluster.member(self.member_id())) {
            (Some(cause), _) => format!("{}: {}", cause.message(), cause.help()),
            (None, Some(_)) => quorum_help(reachable.len(), &missing, &names, data),
            (None, None) => format!(
                "this member is joining, and no leader has contacted it yet: check that the other members run and \
                 can reach {}, and that etcdctl member list shows that URL",
                self.config().initial_advertise_peer_urls.join(",")
            ),
        };
        let mut condition = Condition::new(ConditionKind::NoLeader, "no leader", help)
            .with("reachable", format!("{} of {} voters", reachable.len(), reachable.len() + missing.len()))
            .with("missing", names);
        if let Some(cause) = cause {
            // The cause is given as a list, because a condition whose lists change is logged again early.
            condition = condition.with("caused-by", vec![cause.message()]);
        }
        Some(condition.aged(age))
    }

    fn cluster_of_one(&self, history: &mut ClusterHistory) -> Option<Condition> {
        let named = &self.config().named_members;
        // The member list is current only once an entry of the present term has been applied.
        let is_current = self.raft().leader().is_some() && self.raft().applied_term() == self.raft().term();
        if named.len() < 2 || !is_current {
            return None;
        }
        // A cluster that has shrunk while this member ran was shrunk on purpose.
        history.had_other_members |= !self.shared.consensus.is_alone();
        if history.had_other_members || !self.is_leader() {
            return None;
        }
        // A restore without flags records the default peer URL, at which no added member could reach this one.
        let help = format!(
            "the members of --initial-cluster do not share this data. To return to a snapshot: {}. Give each \
             restore a new --data-dir, its member's --name and --initial-advertise-peer-urls, and the full \
             --initial-cluster. To keep only this member's data: \
             run etcdctl member update {} --peer-urls={}, then for one other member at a time: {}. If one member is \
             intended, name only it in --initial-cluster",
            Repair::Restore,
            self.member_id(),
            self.config().initial_advertise_peer_urls.join(","),
            Repair::Join(Machine::unknown())
        );
        let condition = Condition::new(ConditionKind::ClusterOfOne, "cluster of one among several", help)
            .with("initial-cluster", named.clone())
            .with("data-dir", self.config().data_dir.display().to_string());
        Some(condition)
    }

    fn read_only(&self, kind: AlarmKind) -> Option<Condition> {
        let alarms = self.alarms().into_iter().filter(|alarm| alarm.kind == kind);
        let members: Vec<MemberId> = alarms.map(|alarm| alarm.member).collect();
        if members.is_empty() {
            return None;
        }
        let help = match kind {
            AlarmKind::NoSpace => self.no_space_help(),
            AlarmKind::Corrupt => format!(
                "the members' data differ: run etcdctl endpoint hashkv --cluster, and compare at one revision. If a \
                 majority agrees, replace the other member: {}. As soon as it is removed, run etcdctl alarm disarm{}",
                Repair::replace_unknown(),
                // An emptied member of Go's etcd could vote with what it has forgotten.
                self.refill("NAME").map_or_else(String::new, |refill| format!(
                    ". If that member runs this release of Kelson, it can keep its ID instead: {refill}; then disarm the alarm"
                ))
            ),
        };
        let size = |bytes: i64| size(bytes.unsigned_abs());
        let condition = Condition::new(ConditionKind::ReadOnly, "read-only", help)
            .with("alarm", kind.name())
            .with("members", members.iter().map(|id| self.member_name(*id)).collect::<Vec<_>>())
            .with("size", size(self.file().size()))
            .with("size-in-use", size(self.file().size_in_use()))
            .with("quota", self.config().quota().map_or_else(|| "none".to_owned(), size));
        Some(condition.about(kind.name()))
    }

    /// Returns the steps that refill the member `name`, or `None` if an emptied member would not refill itself. The
    /// other members are taken to share this member's `--auto-repair`.
    pub(crate) fn refill(&self, name: &str) -> Option<Repair> {
        let voters = self.cluster().members().filter(|member| !member.is_learner).count();
        (voters >= 3 && self.config().auto_repair).then(|| Repair::Refill { name: name.to_owned() })
    }

    fn slow_disk(&self, syncs: &SlowSyncs, dir: &Path) -> Option<Condition> {
        let slowness = syncs.check()?;
        let mut help = "find other load on this disk (iostat -x 1), or stop the member and move its whole \
                        --data-dir or --wal-dir to a faster one"
            .to_owned();
        if self.is_leader() && !self.shared.consensus.is_alone() {
            help += "; meanwhile let another member lead: etcdctl move-leader ID, with its ID from etcdctl member list";
        }
        let limit = duration::format(self.config().heartbeat_interval);
        let condition = Condition::new(ConditionKind::SlowDisk, "slow disk", help)
            .with("directory", dir.display().to_string())
            .with("slow-syncs", format!("{} above {limit} in the last minute", slowness.count))
            .with("longest", duration::format(Duration::from_millis(slowness.longest.as_millis() as u64)));
        Some(condition.about(dir.display()).aged(slowness.age))
    }
}

/// Returns the advice for regaining a quorum. `names` has one entry for each of the `missing` voters.
fn quorum_help(reachable: usize, missing: &[&Member], names: &[String], data: Data) -> String {
    let quorum = (reachable + missing.len()) / 2 + 1;
    let to_start = match (quorum.saturating_sub(reachable), missing) {
        (0, _) => {
            return "enough voters are connected, but they elect no leader: they may be waiting for a repair, they may \
                    hang, or the network may fail in one direction; run etcdctl endpoint status on each, and follow \
                    its help"
                .to_owned();
        }
        (_, [added]) if added.attributes.name.is_empty() => {
            let undo = match data {
                Data::Present => format!("this member can continue alone: {}", Repair::ForceNewCluster),
                Data::Absent => {
                    "begin again with an empty data directory, since this member holds no keys".to_owned()
                }
            };
            return format!(
                "member {} was added but has never started: start it at {} with --initial-cluster-state existing; \
                 if that URL is wrong, {undo}",
                added.id,
                added.peer_urls.join(",")
            );
        }
        (1, _) => names.join(" or "),
        (needed, _) => format!("{needed} of {}", names.join(", ")),
    };
    let lost = match missing.len() {
        1 => "it is",
        2 => "both are",
        _ => "they are",
    };
    let rebuild = match data {
        Data::Present => format!(
            "Or take the one survivor with the highest raft index, and {}. Either can lose writes, and splits the \
             cluster unless all other members are stopped",
            Repair::ForceNewCluster
        ),
        Data::Absent => "This member holds no keys, so do not rebuild the cluster from it".to_owned(),
    };
    format!(
        "start {to_start}, or repair the connection; if {lost} lost for good: {}. {rebuild}",
        Repair::Restore
    )
}

#[cfg(test)]
mod tests {
    use membership::Attributes;

    use super::*;

    #[test]
    fn the_help_says_how_many_voters_must_return() {
        for (reachable, missing, expected) in [
            (1, &["b", "c"][..], "start b or c, or repair the connection; if both are lost"),
            (1, &["b"], "start b, or repair the connection; if it is lost"),
            (2, &["c", "d"], "start c or d,"),
            (1, &["b", "c", "d", "e"], "start 2 of b, c, d, e,"),
            (1, &[""], "member 7 was added but has never started: start it at http://wrong:2380 "),
            (2, &["c"], "enough voters are connected"),
        ] {
            let names: Vec<String> = missing.iter().map(|name| (*name).to_owned()).collect();
            let member = |name: &String| Member {
                id: MemberId(7),
                peer_urls: vec!["http://wrong:2380".to_owned()],
                is_learner: false,
                attributes: Attributes { name: name.clone(), client_urls: Vec::new() },
            };
            let members: Vec<Member> = names.iter().map(member).collect();
            let help = |data| quorum_help(reachable, &members.iter().collect::<Vec<_>>(), &names, data);
            assert!(help(Data::Present).starts_with(expected), "{}", help(Data::Present));
            assert!(help(Data::Absent).starts_with(expected), "{}", help(Data::Absent));
            assert_eq!(help(Data::Present).contains("--force-new-cluster"), !expected.starts_with("enough"));
            assert!(!help(Data::Absent).contains("--force-new-cluster"), "{}", help(Data::Absent));
        }
    }
}
