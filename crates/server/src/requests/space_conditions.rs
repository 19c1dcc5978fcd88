//! Describes a full store and a nearly full disk, and the way out of each.

use space::{Admission, Level, Store};

use crate::config::{AutoCompaction, Maintenance};
use crate::requests::server::Server;
use crate::state::conditions::{Condition, ConditionKind};
use crate::state::size::{size, unit};
use crate::state::space::COMPACT_REV_KEY;

/// The number of kinds of keys, such as `events` or `pods`, that are named as the cause of a full store.
const KINDS_NAMED: usize = 3;

const DELETE_OBJECTS: &str =
    "stop the controller that writes the largest kind (etcdctl top names it), and kubectl delete its objects";

impl Server {
    pub(super) fn reserve(&self) -> Option<Condition> {
        let space = &self.shared.files.space;
        let quota = self.config().quota().filter(|_| space.level() >= Level::Reserve)?;
        let summary = summary(
            space.used_bytes(),
            quota.unsigned_abs(),
            &self.shared.store.usage.largest_kinds(KINDS_NAMED),
        );
        Some(
            Condition::new(ConditionKind::Reserve, "new keys are refused", self.steps_to_shrink())
                .summarised(summary),
        )
    }

    pub(super) fn low_disk(&self) -> Option<Condition> {
        let room = Some(self.shared.files.space.room())
            .filter(|_| self.config().maintenance == Maintenance::Auto)?;
        let store = room.low()?;
        let (disk, room_bytes) = room.of(store)?;
        let dir = if store == Store::File { self.config().snap_dir() } else { self.config().wal_dir() };
        let effect = match self.admission(0) {
            Admission::All => "this member stops if the disk fills up",
            Admission::NoNewKeys => "new keys are refused, and soon all puts",
            Admission::NoPuts => "all puts are refused",
        };
        let help = format!(
            "{effect}. Enlarge the disk, or remove other files from it (df -h {}), but none inside the data \
             directory, except old files in snapshots/. To free room inside the database file: delete unneeded keys if there are any, and if no client needs \
             old values, run etcdctl compaction with the revision that etcdctl endpoint status -w fields shows",
            dir.display()
        );
        let condition = Condition::new(ConditionKind::LowDisk, "disk is nearly full", help)
            .with("directory", dir.display().to_string())
            .with("free", format!("{} of {}", size(disk.writable_bytes()), size(disk.total_bytes)))
            .with("room", size(room_bytes));
        Some(condition)
    }

    /// Returns the way out of a NOSPACE alarm.
    pub(super) fn no_space_help(&self) -> String {
        const BY_ITSELF: &str = "The alarm then ends by itself";
        let by_hand = format!(
            "discard the history with etcdctl compaction {}, then run etcdctl defrag --cluster \
             --command-timeout=10m, then etcdctl alarm disarm. If it stays full, delete unneeded keys (etcdctl top shows \
             what fills the store) or raise --quota-backend-bytes on all members, and repeat with the new revision",
            self.view().revision().get()
        );
        if self.config().maintenance == Maintenance::Etcd {
            format!("a database has reached its quota: {by_hand}")
        } else if !self.has_own_alarm() {
            format!(
                "another member is out of space: see its advice in etcdctl endpoint status --cluster. If it is \
                 down, start it or run etcdctl alarm disarm. Only if that member is Go's etcd, which gives no advice: {by_hand}"
            )
        } else if self.shared.files.space.level() >= Level::UpperReserve {
            format!(
                "{}, which is the first step if the clean-up needs updates, as scaling down and finalizers do. {BY_ITSELF}",
                self.steps_to_shrink()
            )
        } else {
            "this member has room again, and disarms its alarm within seconds".to_owned()
        }
    }

    fn steps_to_shrink(&self) -> String {
        let view = self.view();
        let revision = view.revision().get();
        let total = self
            .shared
            .store
            .usage
            .report()
            .map(|report| (report.total.live_bytes, report.total.history_bytes));
        let history_size = total.map(|(_, history)| format!(" ({})", size(history))).unwrap_or_default();
        let history = format!("old values and deleted keys{history_size}");
        // The usage report may lag. If its live bytes are at most half of the used space, its small history
        // figure proves nothing.
        let used = self.shared.files.space.used_bytes();
        let has_no_history = view.compact_revision() == Some(view.revision())
            || total.is_some_and(|(live, history)| live > used / 2 && history < used / 100);
        let is_kubernetes = view.exists(COMPACT_REV_KEY);
        let delete = if is_kubernetes {
            DELETE_OBJECTS
        } else {
            "delete unneeded keys (etcdctl top shows what fills the store)"
        };
        let mut steps = if has_no_history {
            format!("there is hardly any history to discard: {delete}")
        } else {
            format!(
                "if no client needs {history}, discard them with etcdctl compaction {revision}. If that is not \
                 enough, {delete}"
            )
        };
        steps += match (is_kubernetes, self.config().auto_compaction) {
            (true, AutoCompaction::Off) => {
                ". Their space returns after about 6 minutes if kube-apiserver was compacting, or at once after \
                 etcdctl compaction with the new revision"
            }
            (false, AutoCompaction::Off) => {
                ", and run etcdctl compaction with the new revision. To discard history regularly, set \
                 --auto-compaction-retention"
            }
            _ => {
                ", and run etcdctl compaction with the new revision. A shorter --auto-compaction-retention \
                 keeps less history"
            }
        };
        steps
            + ". If it stays full after a compaction, run etcdctl defrag. Or raise --quota-backend-bytes on all members"
    }
}

/// Describes the used space and the kinds of keys that take most of it. `kinds` holds names and bytes, the
/// largest first.
fn summary(used_bytes: u64, quota_bytes: u64, kinds: &[(String, u64)]) -> String {
    let in_use = format!("{:.1} of {} in use", used_bytes as f64 / unit(quota_bytes).0, size(quota_bytes));
    let large = kinds.iter().filter(|(_, bytes)| *bytes >= used_bytes / 100);
    let named: Vec<String> = large.map(|(kind, bytes)| format!("{kind} {}", size(*bytes))).collect();
    if named.is_empty() { in_use } else { format!("{in_use}; most of it: {}", named.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_the_large_kinds() {
        let kinds = [("events", 4200), ("wgpolicyk8s.io/policyreports", 1950), ("pods", 3)];
        let kinds = kinds.map(|(kind, mib)| (kind.to_owned(), mib << 20));
        assert_eq!(
            summary(8300 << 20, 8 << 30, &kinds),
            "8.1 of 8.0 GiB in use; most of it: events 4.1 GiB, wgpolicyk8s.io/policyreports 1.9 GiB"
        );
        assert_eq!(summary(1050 << 20, 1000 << 20, &[]), "1050.0 of 1000.0 MiB in use");
    }
}
