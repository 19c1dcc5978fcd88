//! The reasons why a member does not repair itself, each with the operator's next step.

use membership::{Member, MemberId, Repair};

use crate::config::Config;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The member is its cluster's only voter.
    Lone,
    /// The other voter cannot commit alone.
    TwoVoters,
    /// The member is a learner, and its only voter has no successor who could begin a new term.
    LearnerOfLoneVoter,
    /// `--auto-repair=false` or `--force-new-cluster` is set.
    Off,
    /// The directory holds a restored snapshot that no leader has continued.
    Restored,
    /// This would be the third repair in a day.
    Recurring,
}

impl Obstacle {
    /// Returns the obstacle that lies in the cluster's `members`, or else in the configuration of the member `id`. An
    /// empty list stands for unknown members.
    pub fn find(config: &Config, id: MemberId, members: &[Member]) -> Option<Obstacle> {
        let voters = || members.iter().filter(|member| !member.is_learner);
        match (voters().filter(|voter| voter.id != id).count(), voters().any(|voter| voter.id == id)) {
            (0, true) => Some(Obstacle::Lone),
            (1, true) => Some(Obstacle::TwoVoters),
            (1, false) => Some(Obstacle::LearnerOfLoneVoter),
            _ => (!config.auto_repair || config.force_new_cluster).then_some(Obstacle::Off),
        }
    }

    /// Returns the next step for the operator of the member `id`.
    pub fn help(self, config: &Config, id: MemberId) -> String {
        let replace = Repair::Replace { id: Some(id), machine: config.machine() };
        match self {
            Obstacle::Lone => format!(
                "no other member can repair this one. Stop it, and run {}, which shows what is lost and asks before it \
                 changes anything",
                config.recover_command()
            ),
            Obstacle::TwoVoters => format!(
                "a repair needs two other voters. If this member still runs and the other voter is healthy, run etcdctl \
                 member remove {id}. If this member cannot start, keep it stopped, go to the other voter, and {}. Then {}",
                Repair::ForceNewCluster,
                Repair::Join(config.machine())
            ),
            Obstacle::LearnerOfLoneVoter => {
                format!("a repair needs two other voters, so replace this member: {replace}")
            }
            Obstacle::Off => format!(
                "automatic repair is off. To let the other members refill this one, start it with --auto-repair=true \
                 and without --force-new-cluster. Or replace this member: {replace}. If no majority is left, stop all \
                 members, and run {} --force-new-cluster on the one with the newest data",
                config.recover_command()
            ),
            Obstacle::Restored => format!(
                "the database file comes from a restore or a recovery that no leader has continued, and it is damaged or \
                 does not fit the log. If that command ran without this member's --wal-dir, repeat it with the flag. \
                 Otherwise restore again, into an empty --data-dir and an empty --wal-dir. Only if other members run with \
                 the data that you want, move {} away and start again: a lone member would start empty",
                config.machine().files
            ),
            Obstacle::Recurring => format!(
                "this member was already repaired twice in 24 hours, so its disk or memory is probably failing: see dmesg \
                 and smartctl, and replace the hardware. To allow another repair, delete {}",
                config.repair_history().display()
            ),
        }
    }
}

impl Config {
    /// Returns the command that salvages this member's files.
    pub fn recover_command(&self) -> String {
        let wal_dir = self.wal_dir.as_ref().map(|dir| format!(" --wal-dir {}", dir.display()));
        format!("etcdutl recover --data-dir {}{}", self.data_dir.display(), wal_dir.unwrap_or_default())
    }
}
