//! Snapshots, corruption checks and defragmentation in a cluster.

use std::path::Path;
use std::time::Duration;

use apply::AlarmKind;
use disk::Disk;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, CompactionRequest};
use server::{ClusterState, Config, Error, Server};
use tokio::time::{sleep, timeout};

use crate::{Cluster, PATIENCE, config, count, put_with_retries, runtime, with_retries};

pub async fn compact_all(server: &Server) {
    let request = CompactionRequest { revision: server.view().revision().to_wire(), physical: false };
    let outcome = with_retries(|| server.compact(request)).await;
    assert!(matches!(outcome, Ok(()) | Err(Error::Compacted)), "{outcome:?}");
}

#[test]
fn a_defragmentation_frees_the_history_of_earlier_compactions() {
    runtime().block_on(async {
        let cluster = Cluster::configured(3, |config| Config { compaction_batch_limit: 1, ..config }).await;
        let value = "v".repeat(50_000);
        // The second compaction queues up after the first.
        for puts in [40, 10] {
            for _ in 0..puts {
                put_with_retries(cluster.server(0), "key", &value).await;
            }
            compact_all(cluster.server(0)).await;
        }
        for server in [0, 1, 2].map(|n| cluster.server(n)) {
            server.defragment().await.expect("defragmented");
            assert!(server.file().size() < 200_000, "{} bytes for one value", server.file().size());
        }
    });
}

#[test]
fn a_disarmed_corrupt_alarm_is_raised_again_while_the_hashes_differ() {
    runtime().block_on(async {
        let compact_hash_check_interval = Some(Duration::from_millis(50));
        let cluster = Cluster::configured(3, |config| Config { compact_hash_check_interval, ..config }).await;
        let leader = cluster.leader().await;
        let server = cluster.server(leader);
        cluster.wires.corrupt(cluster.id((leader + 1) % 3));
        put_with_retries(server, "key", "v").await;
        compact_all(server).await;
        for _ in 0..3 {
            let raised = async {
                while server.alarms().is_empty() {
                    // Only the leader compares hashes, and the corrupt member does not see its own hash
                    // falsified. So keep the leadership on `server`.
                    cluster.server(cluster.leader().await).move_leader(server.member_id()).await.ok();
                    sleep(Duration::from_millis(5)).await;
                }
            };
            timeout(PATIENCE, raised).await.expect("an alarm in time");
            for alarm in server.alarms() {
                assert_eq!(alarm.kind, AlarmKind::Corrupt);
                let action = AlarmAction::Deactivate as i32;
                let disarm = AlarmRequest { action, member_id: alarm.member.0, alarm: alarm.kind.to_wire() };
                with_retries(|| server.alarm(disarm)).await.expect("disarmed");
            }
        }
    });
}

/// Returns the text of the member's condition `HashMismatch`, or an empty one.
fn mismatch(server: &Server) -> String {
    let conditions = server.current_conditions().into_iter();
    conditions.filter(|condition| condition.r#type == "HashMismatch").map(|it| it.to_string()).collect()
}

#[test]
fn differing_hashes_are_only_a_condition_that_names_the_odd_member() {
    runtime().block_on(async {
        let mut cluster = Cluster::of(3).await;
        cluster.wires.corrupt(cluster.id(2));
        put_with_retries(cluster.server(0), "key", "v").await;
        compact_all(cluster.server(0)).await;
        let shown = async |server: &Server, is_expected: fn(&str) -> bool| {
            while !is_expected(&mismatch(server)) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        for server in [0, 1].map(|n| cluster.server(n)) {
            let named = shown(server, |text| text.contains("the majority differs from m2"));
            timeout(PATIENCE, named).await.expect("a condition in time");
            let text = mismatch(server);
            assert!(text.contains("may be the wrong side") && text.contains("stop m2, move its"), "{text}");
            assert_eq!(server.alarms(), []);
        }
        put_with_retries(cluster.server(2), "other", "v").await;
        assert_eq!(count(cluster.server(2)).await, 2);

        // A member that was refilled has no hash of the old data, like one that has only restarted.
        cluster.stop(2).await;
        cluster.start(config(2, &[0, 1, 2], ClusterState::New), 2).await;
        timeout(PATIENCE, shown(cluster.server(0), str::is_empty)).await.expect("its end in time");
    });
}

/// Source: etcd `server/etcdserver/server.go`, `shouldSnapshotToDisk`.
#[test]
fn a_snapshot_is_taken_after_more_than_snapshot_count_entries() {
    runtime().block_on(async {
        let mut cluster = Cluster::of(1).await;
        while cluster.server(0).raft().applied().0 < 110 {
            put_with_retries(cluster.server(0), "key", "v").await;
        }
        cluster.stop(0).await;
        let index_of =
            |name: &str| u64::from_str_radix(name.strip_suffix(".snap")?.split_once('-')?.1, 16).ok();
        let names = cluster.disks[0].list(Path::new("/data/member/snap")).expect("listed");
        let indexes: Vec<u64> = names.iter().filter_map(|name| index_of(name.to_str()?)).collect();
        assert_eq!(indexes, [51, 102]);
    });
}

#[test]
fn a_snapshot_cuts_the_log_in_memory_to_the_catch_up_entries() {
    runtime().block_on(async {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        let lagging = (leader + 1) % 3;
        cluster.wires.cut(cluster.id(lagging));
        for n in 0..60 {
            put_with_retries(cluster.server(leader), &format!("k{n}"), "v").await;
        }
        cluster.wires.heal();
        assert_eq!(count(cluster.server(lagging)).await, 60);
        assert!(cluster.wires.snapshots() > 0);
    });
}
