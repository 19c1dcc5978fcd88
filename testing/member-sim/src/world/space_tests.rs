//! The space policy on whole members, with minutes and hours of simulated time.

use std::time::Duration;

use disk::{Capacity, Disk};
use proto::etcdserverpb::{self as pb, request_op::Request};
use server::{AutoCompaction, ClusterState, Credentials, Error, Maintenance, Server};

use super::World;
use super::script::Script;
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

/// Calls go to member 0 unless they name another.
impl Script {
    async fn start(modes: &[Maintenance]) -> Script {
        let (mut world, all) = (World::new(1), Vec::from_iter(0..modes.len()));
        world.slots = all.iter().map(|&n| Slot::new(n, &all, ClusterState::New, Some(QUOTA_BYTES))).collect();
        world.slots.iter_mut().zip(modes).for_each(|(slot, mode)| slot.config.maintenance = *mode);
        world.heal_and_converge().await.unwrap();
        let mut script = Script(world, STEP);
        script.wait(5).await;
        script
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
async fn the_usage_worker_runs_in_simulated_time() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    assert_eq!(script.put("counted").await, Ok(()));
    script.wait(6).await;
    let server = script.server(0);
    let is_current = || server.usage().unwrap().revision == server.view().revision();
    assert!(is_current());
    // The worker rests by now, but a request for the report wakes it.
    for _ in 0..3 {
        script.wait(12).await;
        assert_eq!(script.put("counted").await, Ok(()));
        script.run(server.update_usage()).await;
        assert!(is_current());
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
async fn a_low_disk_in_a_cluster_costs_only_the_leadership() {
    let mut script = Script::start(&[Maintenance::Auto; 3]).await;
    script.take_leadership().await;
    (0..2).for_each(|at| script.0.slots[at].disk.report_capacity(LOW_DISK));
    script.wait(20).await;
    assert!(script.server(2).is_leader() && has_condition(&script.server(0), "LowDisk"));
    assert_eq!(script.put("first").await, Ok(()));

    // Now the majority has no room.
    script.0.slots[2].end(&script.0.wires);
    script.wait(20).await;
    let term = script.server(0).raft().term();
    script.wait(60).await;
    assert_eq!((script.put("second").await, script.alarms()), (Ok(()), 0));
    assert_eq!(script.server(0).raft().term(), term, "leadership goes round in circles");
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_refuses_new_keys_and_then_all_puts_without_an_alarm() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.put("old").await.unwrap();
    for (free_kib, new, old) in [(1500, REFUSED, Ok(())), (100, REFUSED, REFUSED), (3000, Ok(()), Ok(()))] {
        script.0.slots[0].disk.report_capacity(Some(Capacity::new(1 << 30, free_kib << 10)));
        script.wait(20).await;
        assert_eq!((script.put("new").await, script.put("old").await, script.alarms()), (new, old, 0));
        assert_eq!(script.put("compact_rev_key").await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn members_defragment_one_after_the_other_and_the_leader_last() {
    let mut script = Script::start(&[Maintenance::Auto; 3]).await;
    script.take_leadership().await;
    script.make_file_mostly_free().await;
    let mut done: Vec<(usize, Duration)> = Vec::new();
    for _ in 0..600 {
        script.step().await;
        for at in 0..3 {
            if script.server(at).file().size() < 100_000 && done.iter().all(|(other, _)| *other != at) {
                done.push((at, script.0.clock.elapsed()));
            }
        }
    }
    assert!(done.len() == 3 && done[2].0 == 0, "{done:?}");
    assert!(done.windows(2).all(|pair| pair[1].1 >= pair[0].1 + Duration::from_secs(2)), "{done:?}");
}

#[tokio::test(start_paused = true)]
async fn a_routine_copy_waits_for_disk_space() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.make_file_mostly_free().await;
    for (free_kib, is_defragmented) in [(2900, false), (3200, true)] {
        script.0.slots[0].disk.report_capacity(Some(Capacity::new(20_000 << 10, free_kib << 10)));
        script.wait(30).await;
        assert_eq!(script.is_defragmented(), is_defragmented);
    }
}

#[tokio::test(start_paused = true)]
async fn updates_pass_throughout_a_clean_up_and_a_restart() {
    for key_bytes in [20, 300, 1300, 2100, 5000] {
        let mut script = Script::start(&[Maintenance::Auto]).await;
        let server = script.server(0);
        let short = |key: String| pb::PutRequest { key: key.into(), value: "v".into(), ..Default::default() };
        let heartbeat = || short("heartbeat".to_owned());
        script.put_at(0, heartbeat()).await.unwrap();
        let count = 30_000 / (key_bytes + 50);
        for first in (0..).step_by(count) {
            let puts: Vec<_> = (first..first + count)
                .map(|n| Request::RequestPut(short(format!("e{n:0key_bytes$}"))))
                .collect();
            if script.run(server.txn(if_missing("none", &puts, &[]))).await.is_err() {
                break;
            }
        }
        let delete = pb::DeleteRangeRequest { key: "e".into(), range_end: "f".into(), prev_kv: false };
        script.run(server.delete_range(delete)).await.unwrap();
        drop(server);
        for restarts in [false, false, true] {
            assert_eq!(script.put_at(0, heartbeat()).await, Ok(()), "keys of {key_bytes} bytes");
            if restarts {
                script.restart();
            }
            script.wait(5).await;
        }
        assert_eq!(script.put_at(0, heartbeat()).await, Ok(()), "keys of {key_bytes} bytes");
        assert!(script.percent_in_use() > 150 && script.alarms() == 0);

        // Updates still raise the alarm, within a fifth of the quota.
        let mut updates = 0;
        while script.put("heartbeat").await.is_ok() {
            updates += 1;
        }
        assert!(
            updates * 15_000 < QUOTA_BYTES / 5 && script.alarms() == 1,
            "{updates} updates, {key_bytes} bytes"
        );

        // The compaction takes the tombstones out of the count, too.
        script.compact().await;
        script.wait(15).await;
        script.fill(|number| format!("k{number}")).await;
        assert!((95..110).contains(&script.percent_in_use()), "{} %", script.percent_in_use());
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
async fn gaps_are_closed_after_a_restart_too() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.fill_and_leave_gaps().await;
    script.restart();
    script.wait(5).await;
    assert_eq!(script.put("new").await, REFUSED);
    script.wait(20).await;
    assert_eq!(script.put("new").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn an_automatic_copy_that_gains_nothing_is_discarded() {
    let mut script = Script::start(&[Maintenance::Auto]).await;
    script.fill(|number| format!("k{number}")).await;
    let server = script.server(0);
    script.put("k0").await.unwrap();
    script.compact().await;
    script.run(server.defragment()).await.unwrap();
    let size = server.file().size();
    let mut has_copied = false;
    for _ in 0..200 {
        script.step().await;
        has_copied |= server.file().is_defragmenting();
    }
    let kept = server.metrics().disk.backend_defrag.get_sample_count();
    assert_eq!((has_copied, kept, server.file().size()), (true, 1, size));
    let slot = &script.0.slots[0];
    assert!(!slot.disk.exists(&slot.config.snap_dir().join("db.tmp.defrag")).unwrap());
}

#[tokio::test(start_paused = true)]
async fn history_is_kept_for_a_configured_retention_or_an_apiserver_that_is_gone() {
    for has_retention in [true, false] {
        let mut script = Script::start(&[Maintenance::Auto]).await;
        script.put("compact_rev_key").await.unwrap();
        if has_retention {
            script.0.slots[0].config.auto_compaction =
                AutoCompaction::Periodic(Duration::from_secs(24 * 3600));
        }
        script.wait(if has_retention { 5 } else { 910 }).await;
        script.restart();
        script.wait(5).await;
        script.fill(|_| "k".to_owned()).await;
        script.wait(600).await;
        assert_eq!((script.alarms(), script.server(0).view().compact_revision()), (1, None));
    }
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
    script.wait(910).await;
    assert!(!has_file(&script));
}
