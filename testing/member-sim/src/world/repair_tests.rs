//! Histories that break simpler designs of the repair. For each test, `cargo xtask mutants` switches a rule off, and
//! expects the test to fail.

use std::sync::Arc;
use std::time::Duration;

use disk::{Disk, MemDisk};
use etcdutl::restore::{Hash, Restore, restore};
use raft::{EntryKind, MessageType};
use server::{ClusterState, FailureKind, JoinAs, Stage, StopReason};

use super::repair::{Cause, Event, Step};
use super::script::{A, B, STEP, Script, X};
use crate::damage::{self, Damage, Kind, Target};
use crate::history::{Call, Outcome};
use crate::member::LOG;

const C: usize = 3;
const D: usize = 4;

impl Script {
    /// Steps for three election timeouts. Fails if the member leads meanwhile.
    async fn expect_no_election_of(&mut self, at: usize) {
        for _ in 0..3_000 / STEP.as_millis() {
            self.step().await;
            assert!(!self.leads(at), "member {at} was elected: {}", self.0.describe_members());
        }
    }

    fn id(&self, at: usize) -> u64 {
        self.0.slots[at].last_id.unwrap().0
    }

    fn empty(&mut self, at: usize) {
        self.0.empty(at, Cause::Emptied);
    }

    fn is_refilling(&self, at: usize) -> bool {
        self.0.is_repairing(at) && Step::of(&self.0.slots[at]) == Step::Refilling
    }

    /// Puts the key `old`, and then so much that later writes need no page of its value.
    async fn put_old_value(&mut self) {
        let put = Call::Put { key: "old".into(), value: vec![b'#'; 6_000].into(), lease: 0 };
        assert!(matches!(self.call(A, put).await, Outcome::Written { .. }));
        for number in 0..6 {
            assert!(self.writes(A, vec![number; 6_000]).await);
        }
        self.wait(1).await;
    }

    fn damage_old_value(&self, at: usize) {
        let (slot, path) = (&self.0.slots[at], damage::database(&self.0.slots[at].config));
        let content = slot.disk.read(&path).unwrap();
        for (number, _) in content.chunks(512).enumerate().filter(|(_, sector)| *sector == [b'#'; 512]) {
            Damage::Overwrite { path: path.clone(), offset: number * 512, bytes: vec![0; 512] }
                .apply(&slot.disk);
        }
        slot.process.as_ref().unwrap().expire_page_checks();
    }

    /// Heals everything. Checks that all members converge after this many `repairs`, and that no response was wrong.
    async fn finish(mut self, repairs: u64) {
        self.heal_and_check().await;
        assert_eq!(self.0.report.repairs.get(&Event::Repaired), Some(&repairs));
    }
}

/// Restores the file `/backup` into the member's directories.
fn restore_backup(disk: &MemDisk, config: server::Config) {
    let order = Restore {
        snapshot: "/backup".into(),
        data_dir: config.data_dir.clone(),
        wal_dir: config.wal_dir(),
        name: config.name,
        initial_cluster: config.initial_cluster,
        initial_cluster_token: config.initial_cluster_token,
        initial_advertise_peer_urls: config.initial_advertise_peer_urls,
        hash: Hash::Ignored,
        initial_memory_map_size_bytes: 0,
        bump: None,
    };
    restore(&(Arc::new(disk.clone()) as Arc<dyn Disk>), LOG, &order).unwrap();
}

/// A and X commit an entry. X is emptied, A stops, and B campaigns without that entry.
#[tokio::test(start_paused = true)]
async fn an_emptied_member_does_not_vote() {
    let mut script = Script::of(3).await;
    script.connect(&[&[A, X]]);
    assert!(script.writes(A, "on A and X").await);
    script.empty(X);
    script.stop(A);
    script.0.wires.heal();
    script.expect_no_election_of(B).await;
    script.finish(1).await;
}

/// A leads and is cut off. B and X commit in the next term. X is emptied and hears only A.
#[tokio::test(start_paused = true)]
async fn an_emptied_member_does_not_acknowledge_a_deposed_leader() {
    let mut script = Script::of(3).await;
    // A leader that has never heard from X would refill it at once.
    script.make_leader(B).await;
    script.connect(&[&[A, B]]);
    script.make_leader(A).await;
    script.pause(A);
    script.connect(&[&[B, X]]);
    script.until(|script| script.leads(B)).await;
    assert!(script.writes(B, "on B and X").await);
    script.empty(X);
    script.connect(&[&[A, X]]);
    script.resume(A);
    assert!(script.leads(A) && !script.writes(A, "rival").await);
    script.finish(1).await;
}

/// X votes for C, is emptied, and finds A still leading the earlier term. D gets C's request for a vote late.
#[tokio::test(start_paused = true)]
async fn a_forgotten_vote_elects_nobody() {
    let mut script = Script::of(5).await;
    script.make_leader(B).await;
    script.connect(&[&[A, B, C, D], &[C, X]]);
    script.make_leader(A).await;
    script.wait(1).await;
    let (candidate, voter, term) = (script.id(C), script.id(X), script.server(A).raft().term());
    script
        .0
        .wires
        .hold(move |message| message.from == candidate && message.to != voter && message.term > term);
    let leader = script.server(A);
    tokio::spawn(async move { leader.move_leader(membership::MemberId(candidate)).await });
    script.until(|script| script.server(X).raft().term() > term).await;
    script.until(|script| script.0.wires.carries(MessageType::VoteResp)).await;
    script.until(|script| !script.0.wires.carries(MessageType::VoteResp)).await;
    script.pause(C);

    script.empty(X);
    script.connect(&[&[A, B, D, X]]);
    script.until(|script| script.0.harmed.is_empty()).await;
    script.connect(&[&[A, B, X], &[C, D]]);
    script.0.wires.hold(|_| false);
    script.resume(C);
    script.expect_no_election_of(C).await;
    script.finish(1).await;
}

/// The founder is refilled from the first entry, where it is the only voter. It is cut off there, and restarts.
#[tokio::test(start_paused = true)]
async fn a_refilling_founder_does_not_elect_itself() {
    let mut script = Script::of(1).await;
    // This entry ends the first message of the refill before the other members are added.
    assert!(script.writes(A, vec![b'.'; 1 << 20]).await);
    script.0.grow_to(3).await.unwrap();
    let founder = script.id(A);
    script.0.wires.hold(move |message| {
        message.to == founder
            && message.entries.iter().any(|it| it.kind != EntryKind::Normal && it.index.0 > 1)
    });
    script.empty(A);
    script.until(|script| script.is_refilling(A) && script.server(A).cluster().members().count() == 1).await;
    script.connect(&[&[B, X]]);
    script.expect_no_election_of(A).await;
    script.stop(A);
    script.expect_no_election_of(A).await;
    assert!(script.is_refilling(A));
    script.finish(1).await;
}

/// Two of three running members find a bad page at once. One falls silent, and then lacks the other's vote.
#[tokio::test(start_paused = true)]
async fn a_silent_member_with_an_intact_log_votes_again_if_its_inquiry_fails() {
    let mut script = Script::of(3).await;
    script.put_old_value().await;
    script.0.wires.hold(|message| message.kind == MessageType::ReadIndex);
    for at in [B, X] {
        script.damage_old_value(at);
        script.0.note_harm(at, Cause::Running(Target::Database, Kind::ZeroedSector));
        script.0.harmed.get_mut(&at).unwrap().start_at = Duration::MAX;
    }
    for at in [B, X] {
        let read = script.call(at, Call::Get { key: "old".into(), linearizable: false }).await;
        assert!(!matches!(read, Outcome::Got { .. }));
    }
    script.until(|script| script.0.wires.carries(MessageType::ReadIndex)).await;
    let (silent, other) = if script.0.is_repairing(B) { (B, X) } else { (X, B) };
    assert!(!script.0.is_repairing(other));
    script.connect(&[&[A, silent]]);
    script.until(|script| !script.0.is_repairing(silent)).await;
    script.until(|script| script.leads(A)).await;
    assert!(script.writes(A, "with the damaged member's vote").await);
    script.finish(2).await;
}

/// An operator restores a snapshot on X, while the other members still run with the same ids.
#[tokio::test(start_paused = true)]
async fn a_repair_does_not_undo_a_restore() {
    let mut script = Script::of(3).await;
    assert!(script.writes(A, "restored").await);
    script.wait(1).await;
    let config = script.0.slots[X].config.clone();
    let disk = MemDisk::new();
    disk.write("/backup".as_ref(), &script.0.slots[X].disk.read(&damage::database(&config)).unwrap())
        .unwrap();
    assert!(script.writes(A, "unwanted").await);
    restore_backup(&disk, config);
    script.0.slots[X].replace_disk(&script.0.wires, disk);
    // The restored member's indexes start anew.
    script.0.applied.clear();
    for _ in 0..2 {
        script.0.start(X).unwrap();
        let server = script.server(X);
        script.until(|_| server.stopping().borrow().is_some()).await;
        let reason = server.stopping().borrow().clone();
        assert!(
            matches!(&reason, Some(StopReason::Failed(it)) if it.kind == FailureKind::BehindAfterReset),
            "{reason:?}"
        );
        let read = script.call(X, Call::Get { key: "k".into(), linearizable: false }).await;
        assert!(matches!(read, Outcome::Got { found: Some((_, value)), .. } if value == "restored"));
        script.stop(X);
    }
}

/// The first member, whose flags list only itself, is emptied while it leads. It founds a cluster with the same id, and
/// its followers still forward their clients' calls to it.
#[tokio::test(start_paused = true)]
async fn an_emptied_first_member_returns_to_its_cluster() {
    let mut script = Script::of(1).await;
    script.0.grow_to(3).await.unwrap();
    assert!(script.writes(A, "before").await);
    script.pause(B);
    script.pause(X);
    script.empty(A);
    script.connect(&[&[B, X]]);
    script.until(|script| script.leads(A)).await;

    // The founder cannot ask B for its members, but gets B's messages.
    let [a, b, x] = [A, B, X].map(|at| membership::MemberId(script.id(at)));
    script.0.wires.heal();
    script.0.wires.cut(a, b);
    script.0.wires.cut(a, x);
    script.resume(B);
    assert!(!script.writes(B, "forwarded").await);

    // Without a leader, no heartbeat shows the founder that it has lost entries.
    script.0.wires.heal();
    script.until(|script| script.0.is_repairing(A)).await;
    script.finish(1).await;
}

/// A length field in the middle of a lone member's log is zeroed, and the database file is older.
#[tokio::test(start_paused = true)]
async fn a_lone_member_does_not_start_without_the_entries_after_a_hole() {
    let mut script = Script::of(1).await;
    script.0.slots[A].stalled = (Stage::Backend, Duration::MAX);
    for number in 0..10 {
        assert!(script.writes(A, format!("value {number}")).await);
    }
    script.stop(A);
    let slot = &script.0.slots[A];
    let path = damage::segments(&slot.disk, &slot.config).pop().unwrap();
    let log = slot.disk.read(&path).unwrap();
    let value_at = log.windows(7).position(|part| part == b"value 3").unwrap();
    // A record begins with its length in seven bytes, and is padded to eight.
    let next = |at: &usize| {
        Some(at + 8 + usize::from(u16::from_le_bytes([log[*at], log[at + 1]])).next_multiple_of(8))
    };
    let offset = std::iter::successors(Some(0), next).take_while(|at| *at < value_at).last().unwrap();
    Damage::Overwrite { path, offset, bytes: vec![0; 8] }.apply(&slot.disk);
    let error = script.0.start(A).unwrap_err();
    assert!(error.contains("write-ahead log"), "{error}");
}

/// Refilling members acknowledge, and so keep the leader in office, but they cannot vote for a successor. Then another
/// member is emptied.
#[tokio::test(start_paused = true)]
async fn a_repair_does_not_depose_a_leader_that_cannot_be_replaced() {
    for (size, refilling) in [(3, &[X][..]), (5, &[X, C])] {
        let mut script = Script::of(size).await;
        let ids: Vec<u64> = refilling.iter().map(|&at| script.id(at)).collect();
        script.0.wires.hold(move |message| message.kind == MessageType::App && ids.contains(&message.to));
        refilling.iter().for_each(|&at| script.empty(at));
        script.until(|script| refilling.iter().all(|&at| script.is_refilling(at))).await;
        let leader = script.leader();
        let term = script.server(leader).raft().term();
        script.empty(if leader == A { B } else { A });
        script.wait(4).await;
        assert!(script.leads(leader) && script.server(leader).raft().term() == term);
        script.finish(refilling.len() as u64 + 1).await;
    }
}

/// X is emptied while A is down, and waits with a marker. The operator then restores a snapshot beside that marker.
#[tokio::test(start_paused = true)]
async fn a_restore_ends_a_repair() {
    let mut script = Script::of(3).await;
    assert!(script.writes(A, "restored").await);
    script.wait(1).await;
    let config = script.0.slots[X].config.clone();
    let backup = script.0.slots[X].disk.read(&damage::database(&config)).unwrap();
    script.stop(A);
    script.empty(X);
    script.until(|script| script.0.is_repairing(X)).await;
    script.stop(X);
    script.stop(B);

    let (waiting, disk) = (script.0.slots[X].disk.clone(), MemDisk::new());
    disk.write("/backup".as_ref(), &backup).unwrap();
    restore_backup(&disk, config.clone());
    copy_files(&waiting, &disk, &config.repair_marker());
    script.0.slots[X].replace_disk(&script.0.wires, disk);
    script.0.applied.clear();
    script.0.start(X).unwrap();
    assert!(!script.0.is_repairing(X));
    assert_eq!(script.server(X).view().key_count(), 1);
}

/// X starts while its directory is still being copied. No majority runs that could refill it.
#[tokio::test(start_paused = true)]
async fn files_that_come_back_end_a_repair() {
    let mut script = Script::of(3).await;
    assert!(script.writes(A, "kept").await);
    script.stop(A);
    script.stop(X);
    let (config, original) = (script.0.slots[X].config.clone(), script.0.slots[X].disk.clone());
    script.0.slots[X].replace_disk(&script.0.wires, MemDisk::new());
    script.0.start(X).unwrap();
    assert!(script.0.is_repairing(X));
    script.stop(X);
    for dir in [config.snap_dir(), config.wal_dir()] {
        copy_files(&original, &script.0.slots[X].disk, &dir);
    }
    script.0.start(X).unwrap();
    script.until(|script| script.leads(B) || script.leads(X)).await;
}

fn copy_files(from: &MemDisk, to: &MemDisk, dir: &std::path::Path) {
    to.create_dir_all(dir).unwrap();
    for path in from.list(dir).unwrap().iter().map(|name| dir.join(name)) {
        to.write(&path, &from.read(&path).unwrap()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_does_not_count_on_the_vote_of_a_refilling_member() {
    let mut script = Script::of(3).await;
    let [b, x] = [B, X].map(|at| membership::MemberId(script.id(at)));
    script.0.wires.hold(move |message| message.kind == MessageType::App && message.to == x.0);
    script.empty(X);
    script.until(|script| script.is_refilling(X)).await;
    let server = script.server(A);
    assert_eq!(script.run(server.member_remove(b)).await, Err(server::Error::Unhealthy));
    assert_eq!(script.run(server.member_remove(x)).await.unwrap().len(), 2);
}

/// X is emptied and waits with a marker. The operator removes it and adds it again, but leaves its directory alone.
#[tokio::test(start_paused = true)]
async fn a_member_that_was_added_again_does_not_start_with_the_id_in_its_marker() {
    let mut script = Script::of(3).await;
    let old_id = membership::MemberId(script.id(X));
    script.0.slots[X].replace_disk(&script.0.wires, MemDisk::new());
    script.0.start(X).unwrap();
    script.stop(X);
    assert_eq!(Step::of(&script.0.slots[X]), Step::Silent);

    script.wait(6).await;
    let (server, urls) = (script.server(A), [script.0.slots[X].url.clone()]);
    script.run(server.member_remove(old_id)).await.unwrap();
    let (added, _) = script.run(server.member_add(&urls, JoinAs::Voter)).await.unwrap();
    script.wait(1).await;
    script.0.slots[X].config.initial_cluster_state = ClusterState::Existing;
    script.0.start(X).unwrap();
    // The peers would answer the old id with "removed", which ends the process.
    assert_eq!((script.server(X).member_id(), Step::of(&script.0.slots[X])), (added.id, Step::Unmarked));
    assert!(script.writes(A, "with the new member").await);
    script.until(|script| script.server(X).view().key_count() == 1).await;
}

/// X has fallen behind. Its scrubber is in the middle of the file, at a bad page, when the leader's snapshot arrives.
#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_installed_during_a_scrub_ends_the_damage() {
    let mut script = Script::of(3).await;
    script.stop(X);
    script.0.slots[X].config.auto_repair = false;
    script.0.start(X).unwrap();
    script.put_old_value().await;
    script.connect(&[&[A, B]]);
    for number in 0..160 {
        assert!(script.writes(A, format!("{number}")).await);
    }
    script.damage_old_value(X);
    let server = script.server(X);
    let scrub = &server.metrics().scrub;
    let is_damaged = || server.current_conditions().iter().any(|it| it.message == "damaged database file");
    script.until(|_| scrub.bad_pages.get() == 1).await;
    let last_finished = scrub.last_finished.get();
    assert!(is_damaged());

    script.0.wires.heal();
    for _ in 0..100 {
        script.0.clock.advance(STEP);
        tokio::time::advance(STEP).await;
        script.step_without_workers().await;
    }
    assert_eq!(server.view().revision(), script.server(A).view().revision());
    assert_eq!((is_damaged(), scrub.last_finished.get()), (false, last_finished));
    script.until(|_| scrub.last_finished.get() > last_finished).await;
    assert_eq!((is_damaged(), scrub.bad_pages.get()), (false, 1));
    let read = script.call(X, Call::Get { key: "old".into(), linearizable: true }).await;
    assert!(matches!(read, Outcome::Got { found: Some((_, value)), .. } if value == vec![b'#'; 6_000]));
}
