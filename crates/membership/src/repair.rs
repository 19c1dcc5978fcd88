//! The one text of each repair that the server and the tools advise. `docs/operations.md` has the same steps.
//!
//! A command in these texts extends to the next comma, semicolon or full stop.

use std::fmt;

use crate::MemberId;

/// Steps for the operator. They print as a clause in the imperative, without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Makes a machine a new member of a running cluster. It joins as a learner, because a voter that does not
    /// start would cost a lone member its quorum.
    Join(Machine),
    /// Removes a member that the cluster still lists, and lets its machine join again.
    Replace { id: Option<MemberId>, machine: Machine },
    /// Empties a member, which then keeps its id and fetches the leader's data. That needs three or more voters, and
    /// a member that runs Kelson with `--auto-repair`.
    Refill { name: String },
    /// Rebuilds the cluster from a backup.
    Restore,
    /// Continues with one member's data, and removes all other members.
    ForceNewCluster,
}

/// The machine to repair, as its commands name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    pub name: String,
    /// Separated by commas.
    pub peer_urls: String,
    /// The paths that hold the member's data.
    pub files: String,
}

impl Machine {
    /// Returns a machine with unknown paths.
    pub fn remote(name: &str, peer_urls: &str) -> Machine {
        let files = "its data directory and any --wal-dir".to_owned();
        Machine { name: name.to_owned(), peer_urls: peer_urls.to_owned(), files }
    }

    /// Returns placeholders, for advice that cannot name the machine.
    pub fn unknown() -> Machine {
        Machine::remote("NAME", "URL")
    }
}

impl Repair {
    /// Returns the steps that replace a member which the advice cannot name.
    pub fn replace_unknown() -> Repair {
        Repair::Replace { id: None, machine: Machine::unknown() }
    }
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (removal, Machine { name, peer_urls, files }) = match self {
            Repair::Restore => {
                return f.write_str(
                    "stop all members, and restore a backup on each with etcdutl snapshot restore, all with the same new \
                     --initial-cluster-token so that no old member can undo the restore",
                );
            }
            Repair::ForceNewCluster => {
                return f.write_str(
                    "restart it once with --force-new-cluster, which removes all other members, then remove the flag",
                );
            }
            Repair::Refill { name } => {
                return write!(
                    f,
                    "check that all other members are healthy and that the leader has the right data, point etcdctl at {name}, run etcdctl snapshot save FILE, \
                     stop {name}, move its directory DATA_DIR/member and the files in any --wal-dir away, then start it \
                     with the same flags, so that it refills itself from the leader"
                );
            }
            Repair::Join(machine) => (String::new(), machine),
            Repair::Replace { id: Some(id), machine } => {
                (format!("run etcdctl member remove {id}, "), machine)
            }
            Repair::Replace { id: None, machine } => (
                "look up the ID with etcdctl member list, run etcdctl member remove ID, ".to_owned(),
                machine,
            ),
        };
        write!(
            f,
            "stop {name} and keep it from restarting with its old flags, point etcdctl at a healthy member, \
             {removal}move {files} away, run etcdctl member add {name} --learner \
             --peer-urls={peer_urls}, start {name} with --initial-cluster-state existing and the \
             --initial-cluster that member add prints, then give its new ID a vote with etcdctl member promote ID"
        )
    }
}
