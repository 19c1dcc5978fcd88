//! Each rule of `docs/maintenance.md` on whole members, with minutes and hours of simulated time.

use std::time::Duration;

use disk::{Capacity, Disk};
use proto::etcdserverpb::{self as pb, request_op::Request};
use server::{ClusterState, Credentials, Error, Maintenance, Server, Stage};

use super::World;
use super::space::{LOW_DISK, has_condition};
use crate::member::Slot;

const QUOTA_BYTES: i64 = 2 << 20;
const STEP: Duration = Duration::from_millis(100);
const REFUSED: Result<(), Error> = Err(Error::NoSpace);

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: vec![0; 15_000].into(), ..Default::default() }
}

/// Returns a transaction that compares whether `key` is missing.
fn if_missing(key: &'static str, success: &[Request], failure: &[Request]) -> pb::TxnRequest {
    let ops = |requests: &[Request]| {
        requests.iter().map(|it| pb::RequestOp { request: Some(it.clone()) }).collect()
    };
    let compare = vec![pb::Compare { key: key.into(), ..Default::default() }];
    pb::TxnRequest { compare, success: ops(success), failure: ops(failure) }
}

/// A cluster without faults. Calls go to member 0 unless they name another.
struct Script(World);

impl Script {
    async fn start(modes: &[Maintenance]) -> Script {
        let (mut world, all) = (World::new(1), Vec::from_iter(0..modes.len()));
        world.slots = all.iter().map(|&n| Slot::new(n, &all, ClusterState::New, Some(QUOTA_BYTES))).collect();
        world.slots.iter_mut().zip(modes).for_each(|(slot, mode)| slot.config.maintenance = *mode);
        world.heal_and_converge().await.unwrap();
        let mut script = Script(world);
        script.wait(5).await;
        script
    }

    fn server(&self, at: usize) -> Server {
        self.0.server(at).unwrap().clone()
    }

    async fn step(&mut self) {
        self.0.advance_time(STEP).await;
        self.0.let_tasks_run().await;
        while self.0.wires.deliver_one() {}
        for process in self.0.slots.iter_mut().filter_map(|slot| slot.process.as_mut()) {
            for stage in Stage::ALL {
                process.turn(stage);
            }
        }
    }

    async fn wait(&mut self, secs: u64) {
        let end = self.0.clock.elapsed() + Duration::from_secs(secs);
        while self.0.clock.elapsed() < end {
            self.step().await;
        }
    }

    async fn run<T>(&mut self, call: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = call => result,
            () = self.wait(60) => panic!("the call does not return"),
        }
    }

    async fn put_at(&mut self, at: usize, request: pb::PutRequest) -> Result<(), Error> {
        self.run(self.server(at).put(request)).await.map(drop)
    }

    async fn put(&mut self, key: &str) -> Result<(), Error> {
        self.put_at(0, put(key)).await
    }

    /// Puts the keys that `key` returns until one is refused.
    async fn fill(&mut self, key: impl Fn(usize) -> String) {
        for number in 0..200 {
            if let Err(error) = self.put(&key(number)).await {
                assert_eq!(error, Error::NoSpace);
                return self.wait(2).await;
            }
        }
        panic!("no put was refused");
    }

    async fn take_leadership(&mut self) {
        if let Some(leader) = (1..3).map(|at| self.server(at)).find(Server::is_leader) {
            self.run(leader.move_leader(self.server(0).member_id())).await.unwrap();
        }
    }

    async fn compact(&mut self) {
        let server = self.server(0);
        let request = pb::CompactionRequest { revision: server.view().revision().to_wire(), physical: true };
        self.run(server.compact(request)).await.unwrap();
    }

    async fn make_file_mostly_free(&mut self) {
        for _ in 0..50 {
            self.put("k").await.unwrap();
        }
        self.compact().await;
    }

    /// Fills the store with small records, and removes every fourth.
    async fn fill_and_leave_gaps(&mut self) {
        let server = self.server(0);
        let small =
            |n: usize| pb::PutRequest { value: vec![0; 750].into(), ..put(&format!("{}/{n}", n % 4)) };
        for first in (0..).step_by(40) {
            let puts: Vec<_> = (first..first + 40).map(small).map(Request::RequestPut).collect();
            if self.run(server.txn(if_missing("none", &puts, &[]))).await.is_err() {
                break;
            }
        }
        let delete = pb::DeleteRangeRequest { key: "0".into(), range_end: "1".into(), prev_kv: false };
        self.run(server.delete_range(delete)).await.unwrap();
        self.compact().await;
    }

    fn restart(&mut self) {
        self.0.slots[0].end(&self.0.wires);
        self.0.start(0).unwrap();
    }

    fn is_defragmented(&self) -> bool {
        self.server(0).file().size() < 100_000
    }

    fn percent_in_use(&self) -> i64 {
        self.server(0).file().size_in_use() * 100 / QUOTA_BYTES
    }

    fn alarms(&self) -> usize {
        self.server(0).alarms().len()
    }
}

#[tokio::test(start_paused = true)]
async fn the_reserve_refuses_only_new_keys() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.fill(|number| format!("k{number}")).await;
    let server = script.server(0);
    assert!((100..105).contains(&script.percent_in_use()) && has_condition(&server, "Reserve"));
    assert_eq!(script.put("k0").await, Ok(()));
    assert_eq!(script.put("compact_rev_key").await, Ok(()));

    let [old, new] = ["k0", "new"].map(|key| [Request::RequestPut(put(key))]);
    let nested = [Request::RequestTxn(if_missing("new", &new, &[]))];
    for (txn, expected) in [
        (if_missing("k0", &new, &old), Ok(())),
        (if_missing("k0", &old, &new), REFUSED),
        (if_missing("new", &nested, &[]), REFUSED),
        (if_missing("new", &[old, new].concat(), &[]), REFUSED),
    ] {
        assert_eq!(script.run(server.txn(txn)).await.map(drop), expected);
    }
    for (ttl_secs, expected) in [(61, REFUSED), (60, Ok(()))] {
        let (lease, _) = script.run(server.lease_grant(None, ttl_secs)).await.unwrap();
        assert_eq!(script.put_at(0, pb::PutRequest { lease: lease.0, ..put("leased") }).await, expected);
    }
    assert_eq!(script.alarms(), 0);

    let delete = pb::DeleteRangeRequest { key: "k1".into(), range_end: "k5".into(), prev_kv: false };
    script.run(server.delete_range(delete)).await.unwrap();
    assert_eq!(script.put("k1").await, REFUSED);
    script.compact().await;
    assert!(server.file().size() > QUOTA_BYTES && !has_condition(&server, "Reserve"));
    assert_eq!(script.put("new").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_does_not_reveal_whether_a_key_exists() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.fill(|number| format!("k{number}")).await;
    let server = script.server(0);
    for name in ["root", "guest"] {
        let options = Some(proto::authpb::UserAddOptions { no_password: true });
        script
            .run(server.auth(pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() }))
            .await
            .unwrap();
    }
    script
        .run(server.auth(pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }))
        .await
        .unwrap();
    script.run(server.auth(pb::AuthEnableRequest {})).await.unwrap();
    let guest =
        server.with_credentials(Credentials { token: None, common_name: Some("guest") }).await.unwrap();
    let denied = script.run(guest.put(put("k0"))).await;
    assert!(matches!(denied, Err(Error::Auth(_))));
    assert_eq!(script.run(guest.put(put("new"))).await, denied);
}

#[tokio::test(start_paused = true)]
async fn a_store_of_kubernetes_recovers_from_the_alarm_by_itself() {
    let mut script = Script::start(&[Maintenance::Auto; 3]).await;
    script.fill(|_| "compact_rev_key".to_owned()).await;
    assert!((110..116).contains(&script.percent_in_use()) && script.alarms() > 0);
    script.wait(295 - script.0.clock.elapsed().as_secs()).await;
    assert_eq!(script.server(0).view().compact_revision(), None);
    script.wait(90).await;
    assert_eq!((script.alarms(), script.put("new").await), (0, Ok(())));
    assert!(script.server(0).file().size() < QUOTA_BYTES);
}

#[tokio::test(start_paused = true)]
async fn other_stores_keep_their_history_and_disarm_ten_seconds_after_a_compaction() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.fill(|_| "k".to_owned()).await;
    script.wait(600).await;
    assert_eq!(script.server(0).view().compact_revision(), None);
    // Concurrent writes raise the alarm more than once.
    let server = script.server(0);
    let again = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: server.member_id().0,
        alarm: pb::AlarmType::Nospace.into(),
    };
    script.run(server.alarm(again)).await.unwrap();
    let gauge =
        server.metrics().server.alarms.with_label_values(&[&server.member_id().to_string()[..], "NOSPACE"]);
    assert!(gauge.get() > 1);
    script.compact().await;
    script.wait(9).await;
    assert_eq!(script.alarms(), 1);
    script.wait(3).await;
    assert_eq!((script.alarms(), gauge.get()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn with_etcds_maintenance_nothing_happens_by_itself() {
    let mut script = Script::start(&[Maintenance::Etcd]).await;
    script.0.slots[0].disk.report_capacity(LOW_DISK);
    script.wait(10).await;
    script.fill(|_| "compact_rev_key".to_owned()).await;
    script.0.slots[0].disk.report_capacity(None);
    script.wait(600).await;
    assert!((90..103).contains(&script.percent_in_use()));
    script.compact().await;
    script.wait(60).await;
    assert!(script.alarms() == 1 && !script.is_defragmented());
}

#[tokio::test(start_paused = true)]
async fn the_alarm_of_another_member_stays_until_it_is_removed() {
    let mut script = Script::start(&[Maintenance::Auto, Maintenance::Auto, Maintenance::Etcd]).await;
    script.fill(|_| "k".to_owned()).await;
    script.compact().await;
    script.wait(30).await;
    assert_eq!(script.alarms(), 1);
    script.run(script.server(0).member_remove(script.server(2).member_id())).await.unwrap();
    script.wait(20).await;
    assert_eq!(script.alarms(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_low_disk_raises_the_alarm_only_while_the_majority_needs_it() {
    let mut script = Script::start(&[Maintenance::Auto; 3]).await;
    script.take_leadership().await;
    script.0.slots[0].disk.report_capacity(LOW_DISK);
    script.wait(20).await;
    assert!(!script.server(0).is_leader() && has_condition(&script.server(0), "LowDisk"));
    assert_eq!((script.put("k").await, script.put_at(1, put("k")).await), (REFUSED, Ok(())));
    script.wait(2).await;
    assert_eq!((script.put("k").await, script.alarms()), (Ok(()), 0));

    script.0.slots[2].end(&script.0.wires);
    script.wait(20).await;
    assert_eq!(script.alarms(), 1);
    script.0.start(2).unwrap();
    script.wait(20).await;
    assert_eq!(script.alarms(), 0);

    let term = script.server(0).raft().term();
    for (capacity, alarms) in [(LOW_DISK, 3), (None, 0)] {
        script.0.slots.iter().for_each(|slot| slot.disk.report_capacity(capacity));
        script.wait(20).await;
        assert_eq!(script.alarms(), alarms);
    }
    assert!(script.server(0).raft().term().0 <= term.0 + 2, "leadership goes round in circles");
}

#[tokio::test(start_paused = true)]
async fn a_low_disk_hands_leadership_past_a_stuck_voter() {
    for (stuck, healthy) in [(1, 2), (2, 1)] {
        let mut script = Script::start(&[Maintenance::Auto; 3]).await;
        script.take_leadership().await;
        // It stays connected, but its stages get no turns.
        let _stuck = script.0.slots[stuck].process.take();
        script.0.slots[0].disk.report_capacity(LOW_DISK);
        script.wait(20).await;
        assert!(script.server(healthy).is_leader(), "member {stuck} is stuck");
    }
}

#[tokio::test(start_paused = true)]
async fn a_defragmentation_waits_for_disk_space_snapshots_and_the_hour() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    let server = script.server(0);
    script.0.slots[0].disk.report_capacity(Some(Capacity { total_bytes: 5_000_000, free_bytes: 110_000 }));
    script.make_file_mostly_free().await;
    script.wait(30).await;
    let snapshot = script.run(server.snapshot()).await.unwrap();
    script.0.slots[0].disk.report_capacity(None);
    script.wait(30).await;
    assert!(!script.is_defragmented());
    drop(snapshot);

    // A snapshot also cancels a running copy.
    while !server.file().is_defragmenting() {
        script.step().await;
    }
    script.run(server.snapshot()).await.unwrap();
    script.wait(58).await;
    assert!(!script.is_defragmented());
    script.wait(4).await;
    assert!(script.is_defragmented());

    script.make_file_mostly_free().await;
    script.wait(3500).await;
    assert!(!script.is_defragmented());
    script.wait(100).await;
    assert!(script.is_defragmented());
}

#[tokio::test(start_paused = true)]
async fn a_low_disk_allows_a_defragmentation_that_fits() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.make_file_mostly_free().await;
    script.0.slots[0].disk.report_capacity(Some(Capacity { total_bytes: 50 << 30, free_bytes: 900 << 20 }));
    script.wait(15).await;
    assert!(script.server(0).is_low_on_disk() && script.is_defragmented());
}

#[tokio::test(start_paused = true)]
async fn a_small_gain_is_enough_for_a_defragmentation_that_cures_a_low_disk() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    for key in (0..20).map(|number| format!("k{number}")).chain(vec!["k0".to_owned(); 10]) {
        script.put(&key).await.unwrap();
    }
    script.compact().await;
    let size = script.server(0).file().size();
    for (missing_bytes, shrinks) in [(0, false), (1 << 20, false), (100_000, true)] {
        let capacity = Capacity { total_bytes: 50 << 30, free_bytes: (1 << 30) - missing_bytes };
        script.0.slots[0].disk.report_capacity(Some(capacity));
        script.wait(15).await;
        assert_eq!(script.server(0).file().size() < size - 100_000, shrinks, "{missing_bytes} bytes missing");
    }
}

#[tokio::test(start_paused = true)]
async fn gaps_inside_pages_do_not_keep_the_store_full() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.fill_and_leave_gaps().await;
    assert_eq!(script.put("new").await, REFUSED);
    script.wait(15).await;
    assert_eq!(script.put("new").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn gaps_that_a_restart_has_forgotten_are_found_on_trial() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.fill_and_leave_gaps().await;
    script.restart();
    script.wait(890).await;
    assert_eq!(script.put("new").await, REFUSED);
    script.wait(20).await;
    assert_eq!(script.put("new").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_stays_full_has_one_trial_an_hour_and_keeps_its_turn() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    let server = script.server(0);
    let defragmentations = || server.metrics().disk.backend_defrag.get_sample_count();
    script.fill(|number| format!("k{number}")).await;
    // Go well above the quota with new keys on a short lease, and then detach them from it.
    let (lease, _) = script.run(server.lease_grant(None, 60)).await.unwrap();
    for key in ["x", "y", "z", "zz"] {
        script.put_at(0, pb::PutRequest { lease: lease.0, ..put(key) }).await.unwrap();
        script.put_at(0, put(key)).await.unwrap();
        script.compact().await;
    }
    for (secs, count) in [(910, 1), (3500, 1), (110, 2)] {
        script.wait(secs).await;
        assert_eq!((defragmentations(), script.put("new").await), (count, REFUSED));
    }
    let delete = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    script.run(server.delete_range(delete)).await.unwrap();
    script.compact().await;
    script.wait(15).await;
    assert_eq!(defragmentations(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_its_probe_restarts_under_the_alarm_still_compacts() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    let has_file = |script: &Script| {
        let slot = &script.0.slots[0];
        slot.disk.exists(&slot.config.data_dir.join("member/revision-times")).unwrap()
    };
    script.fill(|_| "compact_rev_key".to_owned()).await;
    while script.0.clock.elapsed().as_secs() < 250 {
        script.wait(40).await;
        script.restart();
    }
    script.wait(295 - script.0.clock.elapsed().as_secs()).await;
    assert_eq!(script.server(0).view().compact_revision(), None);
    assert!(script.alarms() > 0 && has_file(&script));
    for _ in 0..3 {
        script.restart();
        script.wait(40).await;
    }
    assert_eq!((script.alarms(), script.put("new").await), (0, Ok(())));
    assert!(!has_file(&script));
}
