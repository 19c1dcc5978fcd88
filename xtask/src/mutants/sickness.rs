//! The rules by which a cluster copes with one sick machine. Each mutant switches one off, and names the test that needs it.

use super::{Check, Mutant};

const fn history(name: &'static str) -> Check {
    Check::Test { package: "member-sim", target: "--bins", name }
}

const fn links(name: &'static str) -> Check {
    Check::Test { package: "links", target: "--lib", name }
}

const STALLED_LOG: Check =
    history("world::sickness_tests::a_member_with_a_stalled_log_serves_and_stores_nothing_ahead_of_it");

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "apply waits for the member's own sync",
        file: "server/src/boot/mod.rs",
        from: "apply_ahead_entries: APPLY_AHEAD_ENTRIES_MAX,",
        to: "",
        check: STALLED_LOG,
    },
    Mutant {
        name: "the database file passes the log",
        file: "server/src/stages/backend/mod.rs",
        from: "batch.applied.index <= synced",
        to: "true",
        check: STALLED_LOG,
    },
    Mutant {
        name: "a checkpoint passes the log",
        file: "server/src/stages/backend/mod.rs",
        from: "*index <= self.consensus.raft.synced()",
        to: "true",
        check: STALLED_LOG,
    },
    Mutant {
        name: "a lost write is not repeated",
        file: "server/src/stages/apply/mod.rs",
        from: "waiters.take_lost(term)",
        to: "waiters.take_lost(Term::ZERO)",
        check: history("world::sickness_tests::no_write_through_a_survivor_fails_when_the_leader_does"),
    },
    Mutant {
        name: "a proposal of an older term is accepted",
        file: "server/src/stages/raft/notes.rs",
        from: "if self.leads_in(term) {",
        to: "if true {",
        check: history("world::sickness_tests::a_late_copy_of_a_repeated_write_is_dropped"),
    },
    Mutant {
        name: "a write to etcd is repeated",
        file: "server/src/stages/raft/proposals.rs",
        from: "if takes_notes || self.leads_in(term) =>",
        to: "=>",
        check: history("world::sickness_tests::a_write_to_a_leader_of_etcd_is_not_repeated"),
    },
    Mutant {
        name: "a write is repeated after a snapshot",
        file: "server/src/stages/apply/install.rs",
        from: "give_up_proposals(&shared, applied.term);",
        to: "",
        check: history("world::sickness_tests::a_write_is_not_repeated_after_a_snapshot"),
    },
    Mutant {
        name: "a leader ignores its links",
        file: "server/src/stages/raft/mod.rs",
        from: "self.hand_over_for_links(now);",
        to: "",
        check: history("world::sickness_tests::a_follower_with_a_cut_link_serves_again_within_three_seconds"),
    },
    Mutant {
        name: "a successor's links need not have lasted",
        file: "links/src/successor.rs",
        from: "Duration::from_millis(sound) >= needed",
        to: "true",
        check: links("tests::a_follower_that_fails_and_returns_causes_no_hand_over"),
    },
    Mutant {
        name: "leadership follows the loss that it causes",
        file: "links/src/successor.rs",
        from: "gains && !self.has_inherited_loss()",
        to: "gains",
        check: links("tests::loss_that_follows_the_leadership_causes_one_hand_over"),
    },
];
