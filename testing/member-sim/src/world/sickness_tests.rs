//! Histories with one sick machine. For each rule, `cargo xtask mutants` switches it off, and expects a test to fail.

use std::time::Duration;

use bytes::Bytes;
use disk::Disk;
use raft::MessageType;
use server::Stage;

use super::script::{A, B, Script, X};
use crate::client;
use crate::history::{Call, Outcome};

impl Script {
    fn stall_log(&mut self, at: usize) {
        self.0.slots[at].stalled = (Stage::Log, Duration::MAX);
    }

    /// Begins a put without waiting for it. Returns the position of its record.
    async fn begin_put(&mut self, at: usize, value: impl Into<Bytes>) -> usize {
        let put = Call::Put { key: "k".into(), value: value.into(), lease: 0 };
        let position = self.0.recorder.records.lock().len();
        self.0.calls.spawn(client::call(self.server(at), put, self.0.recorder.clone()));
        self.step().await;
        position
    }

    async fn is_acknowledged(&mut self, position: usize) -> bool {
        self.until(|script| script.0.recorder.records.lock()[position].returned != u64::MAX).await;
        matches!(self.0.recorder.records.lock()[position].outcome, Outcome::Written { .. })
    }

    /// Writes one put per step, and checks that all are acknowledged.
    async fn write_many(&mut self, at: usize, count: usize) {
        let mut positions = Vec::new();
        for _ in 0..count {
            let value = self.0.draw_value();
            positions.push(self.begin_put(at, value).await);
        }
        for position in positions {
            assert!(self.is_acknowledged(position).await, "{}", self.0.describe_members());
        }
    }

    fn leader_changes(&self) -> u64 {
        self.server(B).metrics().server.leader_changes_seen.get()
    }

    /// Waits, and fails unless there has been exactly one leader change after the first `changes`.
    async fn expect_one_hand_over(&mut self, changes: u64) {
        self.wait(15).await;
        assert_eq!(self.leader_changes(), changes + 1);
    }
}

async fn cluster() -> Script {
    let mut script = Script::of(3).await;
    script.0.large_values = 0;
    script.0.quota_bytes = None;
    script.wait(2).await;
    script
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_stalled_log_serves_and_stores_nothing_ahead_of_it() {
    let mut script = cluster().await;
    let snap_dir =
        |script: &Script| script.0.slots[X].disk.list(&script.0.slots[X].config.snap_dir()).unwrap();
    let files = snap_dir(&script);
    script.stall_log(X);
    // More entries than make a checkpoint, or stay in raft's memory.
    script.write_many(X, 200).await;
    let read = script.call(X, Call::Get { key: "k".into(), linearizable: true }).await;
    assert!(matches!(read, Outcome::Got { found: Some(_), .. }), "{read:?}");
    script.wait(1).await;
    assert_eq!(snap_dir(&script), files, "a checkpoint is ahead of the log");
    let slot = &mut script.0.slots[X];
    slot.replace_disk(&script.0.wires, slot.image(|_| false));
    script.heal_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_log_that_stays_stalled_stops_the_flow_of_entries() {
    let mut script = cluster().await;
    script.stall_log(X);
    script.write_many(A, 700).await;
    let (leader, member) = (script.server(A), script.server(X));
    assert!(member.raft().applied().plus(100) < leader.raft().applied());
    script.heal_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_stalled_log_serves_and_hands_over_once() {
    let mut script = cluster().await;
    let changes = script.leader_changes();
    script.stall_log(A);
    script.write_many(A, 30).await;
    script.expect_one_hand_over(changes).await;
    script.heal_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_does_not_hand_over_to_a_stalled_member() {
    for (stalled, healthy) in [(B, X), (X, B)] {
        let mut script = cluster().await;
        script.stall_log(stalled);
        script.write_many(A, 40).await;
        script.run(script.server(A).hand_over()).await;
        assert!(script.leads(healthy));
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_through_a_survivor_fails_when_the_leader_does() {
    let faults: [fn(&mut Script); 3] = [|it| it.pause(A), |it| it.connect(&[&[B, X]]), |it| it.stop(A)];
    for fault in faults {
        let mut script = cluster().await;
        fault(&mut script);
        let other = script.begin_put(X, "through X").await;
        script.write_many(B, 100).await;
        assert!(script.is_acknowledged(other).await);
        script.heal_and_check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_of_a_repeated_write_is_dropped() {
    for leader_at_arrival in [X, A] {
        let mut script = cluster().await;
        script.0.wires.state.lock().held_term = Some(script.server(A).raft().term());
        let put = script.begin_put(B, "once").await;
        script.make_leader(X).await;
        assert!(script.is_acknowledged(put).await);
        script.make_leader(leader_at_arrival).await;
        script.0.wires.state.lock().held_term = None;
        script.heal_and_check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_leader_of_etcd_is_not_repeated() {
    let mut script = cluster().await;
    script.make_leader(X).await;
    script.0.wires.state.lock().as_etcd.insert(script.server(A).member_id());
    script.make_leader(A).await;
    assert!(script.writes(B, "while A leads").await);
    let old_leader = script.server(A).member_id().0;
    script.0.wires.hold(move |message| message.kind == MessageType::Prop && message.to == old_leader);
    let put = script.begin_put(B, "once").await;
    script.make_leader(X).await;
    assert!(!script.is_acknowledged(put).await);
    script.heal_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_the_leader_cannot_connect_to_still_forwards_writes() {
    let mut script = cluster().await;
    let since = script.0.clock.elapsed();
    script.0.wires.state.lock().closed.insert((script.server(B).member_id(), script.server(A).member_id()));
    assert!(script.writes(B, "posted").await);
    assert!(script.0.clock.elapsed() - since < Duration::from_millis(500));
    script.heal_and_check().await;
}

/// B's write is committed, but B learns of it only through a snapshot. Then the term ends.
#[tokio::test(start_paused = true)]
async fn a_write_is_not_repeated_after_a_snapshot() {
    let mut script = cluster().await;
    let deaf = script.server(B).member_id();
    [A, X].into_iter().for_each(|at| script.0.wires.cut(script.server(at).member_id(), deaf));
    let put = script.begin_put(B, "once").await;
    script.write_many(A, 160).await;
    script.0.wires.heal();
    script.until(|script| script.server(B).raft().applied() == script.server(A).raft().applied()).await;
    script.make_leader(X).await;
    assert!(!script.is_acknowledged(put).await);
    script.heal_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_a_cut_link_serves_again_within_three_seconds() {
    let mut script = cluster().await;
    let (changes, cut_at) = (script.leader_changes(), script.0.clock.elapsed());
    script.connect(&[&[A, B], &[B, X]]);
    assert!(script.writes(X, "forwarded into the cut").await);
    assert!(script.0.clock.elapsed() - cut_at < Duration::from_secs(3) && script.leads(B));
    script.expect_one_hand_over(changes).await;
    script.heal_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_loses_packets_hands_over_within_five_seconds() {
    let mut script = cluster().await;
    let changes = script.leader_changes();
    script.0.wires.state.lock().lossy.insert(script.server(A).member_id());
    script.write_many(B, 200).await;
    assert!(!script.leads(A));
    script.expect_one_hand_over(changes).await;
    script.heal_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_stays_if_all_lose_packets_or_a_follower_is_cut_off() {
    let mut script = cluster().await;
    let changes = script.leader_changes();
    script.connect(&[&[A, B]]);
    script.wait(5).await;
    script.0.wires.heal();
    script.wait(2).await;
    script.0.wires.state.lock().lossy = [A, B, X].map(|at| script.server(at).member_id()).into();
    script.wait(30).await;
    assert_eq!(script.leader_changes(), changes);
}
