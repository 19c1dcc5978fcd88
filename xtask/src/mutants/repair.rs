//! The rules by which damage is found and repaired. Each mutant switches one off, and names the history that needs it.

use super::{Check, Mutant};

const fn history(name: &'static str) -> Check {
    Check::Test { package: "member-sim", target: "--bins", name }
}

const FALL_SILENT: &str =
    "self.node.set_standing(Standing::Silent);\n            self.to_inquiry = Some(to_inquiry);";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "an emptied member votes",
        file: "server/src/stages/raft/repair.rs",
        from: FALL_SILENT,
        to: "self.node.set_standing(Standing::Voting);",
        check: history("world::repair_tests::an_emptied_member_does_not_vote"),
    },
    Mutant {
        name: "an emptied member follows any leader",
        file: "server/src/stages/raft/repair.rs",
        from: FALL_SILENT,
        to: "self.node.set_standing(Standing::Abstaining);",
        check: history("world::repair_tests::an_emptied_member_does_not_acknowledge_a_deposed_leader"),
    },
    Mutant {
        name: "a refill begins without a new term",
        file: "raft/src/inquiry.rs",
        from: "answer.term > first.term",
        to: "answer.term >= first.term",
        check: history("world::repair_tests::a_forgotten_vote_elects_nobody"),
    },
    Mutant {
        name: "a refilling member campaigns",
        file: "server/src/boot/refill.rs",
        from: "Standing::Abstaining",
        to: "Standing::Voting",
        check: history("world::repair_tests::a_refilling_founder_does_not_elect_itself"),
    },
    Mutant {
        name: "a silence has no time-out",
        file: "server/src/tasks/repair/mod.rs",
        from: "const SILENCE_TIMEOUTS: u32 = 5;",
        to: "const SILENCE_TIMEOUTS: u32 = 5_000_000;",
        check: history(
            "world::repair_tests::a_silent_member_with_an_intact_log_votes_again_if_its_inquiry_fails",
        ),
    },
    Mutant {
        name: "a restored member is repaired",
        file: "server/src/stages/raft/repair.rs",
        from: "Origin::Reset if was_sole_voter || !is_continued => Loss::Unclear,",
        to: "",
        check: history("world::repair_tests::a_repair_does_not_undo_a_restore"),
    },
    Mutant {
        name: "a founder ignores its earlier peers",
        file: "server/src/requests/strangers.rs",
        from: "may_be_alone_by_mistake() && is_proof {",
        to: "may_be_alone_by_mistake() && is_proof && false {",
        check: history("world::repair_tests::an_emptied_first_member_returns_to_its_cluster"),
    },
    Mutant {
        name: "a founder does not wait for its earlier peers",
        file: "etcd/src/earlier_peers.rs",
        from: "const WAIT: Duration = Duration::from_secs(1);",
        to: "const WAIT: Duration = Duration::ZERO;",
        check: Check::Test {
            package: "etcd",
            target: "--lib",
            name: "earlier_peers::tests::an_emptied_first_member_serves_nobody_before_its_peers_can_call",
        },
    },
    Mutant {
        name: "a commit copies a page without checking it again",
        file: "bolt/src/page.rs",
        from: "at.crc.map_or(Ok(()), |crc| self.verify(at.id, self.span(at.id)?, crc))",
        to: "Ok(())",
        check: Check::Test {
            package: "bolt",
            target: "--test=engine",
            name: "checksums::a_commit_never_gives_damage_a_fresh_crc",
        },
    },
    Mutant {
        name: "a page is not compared with the CRC in its parent",
        file: "bolt/src/page.rs",
        from: "checksum::verify(id, bytes, crc).inspect_err(|_| self.checked.remove(id))",
        to: "Ok(())",
        check: Check::Test {
            package: "bolt",
            target: "--test=engine",
            name: "checksums::an_older_valid_page_in_the_place_of_a_dropped_write_is_damage",
        },
    },
    Mutant {
        name: "a lone member takes a hole for a torn write",
        file: "server/src/boot/hole.rs",
        from: "conf_state.voters == [me.0]",
        to: "false",
        check: history("world::repair_tests::a_lone_member_does_not_start_without_the_entries_after_a_hole"),
    },
    Mutant {
        name: "a copy from before the compaction is restored",
        file: "salvage/src/patch.rs",
        from: "slot.at.revision >= floor && is_applied(slot)",
        to: "is_applied(slot)",
        check: Check::Test {
            package: "salvage",
            target: "--lib",
            name: "tests::recovery::a_deleted_key_in_a_free_page_is_exported_and_not_revived",
        },
    },
    Mutant {
        name: "a repair deposes a leader that cannot be replaced",
        file: "server/src/tasks/repair/silence.rs",
        from: "&& voters.can_elect()",
        to: "",
        check: history("world::repair_tests::a_repair_does_not_depose_a_leader_that_cannot_be_replaced"),
    },
];
