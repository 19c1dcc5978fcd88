//! Deterministic simulation of raft clusters under faults, on a single thread.
//!
//! A run is a sequence of events drawn from a seed: a tick, a message delivery (possibly out of order), a
//! completed disk write, an applied entry, a client request, an operator command or a fault. After each event
//! [`check::Checker`] checks the affected member:
//!
//! | property | how it is checked |
//! |---|---|
//! | election safety | one leader per term, and not the same member again after a restart |
//! | log matching | an entry's index and term determine its content and the term before it |
//! | leader completeness | a leader holds everything that was committed in earlier terms |
//! | commit rule | an entry that a leader commits is durable on a quorum, or was until a member was emptied |
//! | durable before sent | a member's vote is on its disk when it grants or requests a vote |
//! | durable before applied | an entry is on a member's disk when it is released for applying |
//! | stable log | reporting a finished write changes no entry of the core's log |
//! | state machine safety | equal entry and equal state at equal applied index |
//! | no stale read | a read's index is not below any commit index at the time of the call |
//!
//! Then all faults stop. Within a bounded number of rounds the cluster must elect a leader, commit, bring all
//! members up to date, repair the emptied ones and answer a read.

pub mod check;
pub mod member;
pub mod network;
pub mod outages;
pub mod plan;
pub mod timed;
pub mod world;

pub use world::{Failure, Report, run};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_stay_safe_under_faults_and_recover() {
        let mut total = Report::default();
        for seed in 0..120 {
            match run(seed, 3_000) {
                Ok(report) => total.add(&report),
                Err(failure) => panic!("{failure}"),
            }
        }
        // Check that the runs exercised each feature.
        assert!(total.elections > 100, "{total:?}");
        assert!(total.committed > 1_000, "{total:?}");
        assert!(total.reads > 100, "{total:?}");
        assert!(total.conf_changes > 20, "{total:?}");
        assert!(total.snapshots > 10, "{total:?}");
        assert!(total.crashes > 50, "{total:?}");
        assert!(total.writes_lost > 20, "{total:?}");
        assert!(total.repaired > 20, "{total:?}");
    }

    #[test]
    fn a_seed_repeats_exactly() {
        for seed in [3, 11] {
            assert_eq!(run(seed, 2_000).unwrap(), run(seed, 2_000).unwrap());
        }
    }
}
