//! Cuts the power at many points of a member's life. After a restart, all acknowledged writes must be
//! present, no write may appear that was never sent, and the member must accept writes.

#![allow(clippy::unwrap_used)]

mod gated_disk;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use disk::mem::{Fault, FaultPoint};
use disk::{Disk, MemDisk, OpenMode};
use membership::Version;
use mvcc::{KeyRange, RangeQuery};
use proto::etcdserverpb::{CompactionRequest, PutRequest};
use server::{Config, Environment, Error, Member, Server, StopReason};
use support::failure::Failure;
use support::wait::Wait;
use tokio::runtime::{Builder, Handle};

use gated_disk::GatedDisk;

fn config() -> Config {
    Config {
        heartbeat_interval: Duration::from_millis(10),
        election_timeout: Duration::from_millis(100),
        backend_batch_interval: Some(Duration::from_millis(2)),
        compaction_sleep_interval: Duration::ZERO,
        snapshot_count: 10,
        snapshot_catchup_entries: 5,
        ..Config::single("default", PathBuf::from("/data"))
    }
}

async fn start(disk: &MemDisk) -> Member {
    start_on(disk.clone()).await
}

async fn start_on(disk: impl Disk) -> Member {
    // Small segments, so that a few writes make the log start new segments and delete old ones.
    let log = wal::Options { segment_bytes: 2048, zero_ahead_bytes: 512 };
    let disk = Arc::new(disk);
    let environment = Environment { disk, log, ..Environment::default() };
    let member = Member::start(config(), environment, &Handle::current()).unwrap();
    member.ready().await;
    member
}

fn put(at: usize) -> PutRequest {
    PutRequest {
        key: Bytes::from(format!("key{:02}", at % 20)),
        value: Bytes::from(at.to_string()),
        ..PutRequest::default()
    }
}

/// Returns the number of the last put in the store. Puts are numbered from 1.
fn last_put(server: &Server) -> usize {
    let result = server.view().range(&RangeQuery::latest(KeyRange::all())).unwrap();
    let value = |record: &[u8]| {
        let value = mvcc::Record::parse(record).unwrap().value.to_vec();
        String::from_utf8(value).unwrap().parse::<usize>().unwrap()
    };
    result.iter().map(value).max().unwrap_or(0)
}

/// Runs a member twice on a recording disk: writes, a compaction, and a defragmentation with concurrent
/// writes and checkpoints.
/// Returns, for each acknowledged put, how many operations the disk had seen when it was acknowledged.
async fn live(disk: &MemDisk, puts: usize) -> Vec<usize> {
    let mut acknowledged = Vec::new();
    for run in 0..2 {
        let (gated, gate) = GatedDisk::new(disk.clone());
        let member = start_on(gated).await;
        let server = member.server.clone();
        let first = run * (puts / 2) + 1;
        let (before, beside) = (first..first + puts / 4, first + puts / 4..first + puts / 2);
        for at in before {
            server.put(put(at)).await.unwrap();
            acknowledged.push(disk.op_count());
        }
        let revision = server.view().revision().to_wire();
        server.compact(CompactionRequest { revision: revision - 3, physical: true }).await.unwrap();
        let defragmenting = server.clone();
        let defragmenting = tokio::spawn(async move { defragmenting.defragment().await });
        gate.wait_for_arrival();
        for at in beside {
            server.put(put(at)).await.unwrap();
            acknowledged.push(disk.op_count());
        }
        gate.open();
        defragmenting.await.unwrap().unwrap();
        drop(server);
        tokio::task::block_in_place(|| member.stop());
    }
    acknowledged
}

#[test]
fn a_power_cut_at_any_operation_loses_nothing_acknowledged() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        const PUTS: usize = 60;
        let disk = MemDisk::new();
        disk.start_recording();
        let acknowledged = live(&disk, PUTS).await;
        let recording = disk.recording();
        // Every fifth crash point, with three disk images each, gives about two hundred restarts.
        let points = (0..=recording.last_point()).step_by(5).chain([recording.last_point()]);
        let mut images = 0;
        for point in points {
            let acked = acknowledged.partition_point(|ops| *ops <= point);
            let crash = recording.crash_at(point);
            let nothing = vec![false; crash.pending().len()];
            let everything = vec![true; crash.pending().len()];
            let every_other = (0..crash.pending().len()).map(|at| at % 2 == point % 2).collect();
            for survived in [nothing, everything, every_other] {
                let image = crash.image(&survived);
                let context = format!("power cut after operation {point}, survivors {survived:?}");
                check(&image.disk, acked, PUTS, &context).await;
                images += 1;
            }
        }
        assert!(images > 100, "only {images} images");
    });
}

async fn check(disk: &MemDisk, acknowledged: usize, submitted: usize, context: &str) {
    let member = start(disk).await;
    let server = member.server.clone();
    let last = last_put(&server);
    assert!(last >= acknowledged, "{context}: put {acknowledged} was acknowledged, the last there is {last}");
    assert!(last <= submitted, "{context}: put {last} was never asked for");
    // Each put adds one revision, starting at 2, so this detects duplicates and gaps.
    assert_eq!(server.view().revision().get() as usize, last + 1, "{context}: revision");
    server.put(put(last + 1)).await.unwrap();
    drop(server);
    tokio::task::block_in_place(|| member.stop());
}

#[test]
fn a_reported_storage_version_survives_a_power_cut() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let disk = MemDisk::new();
        disk.start_recording();
        // Use a long batch interval, so that no periodic fold makes the storage version durable by chance.
        let config = Config { backend_batch_interval: Some(Duration::from_secs(3600)), ..config() };
        let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::default() };
        let member = Member::start(config, environment, &Handle::current()).unwrap();
        member.ready().await;
        let server = &member.server;
        assert_storage_version_is_durable(server, &disk, Version::new(3, 7));
        server.downgrade_enable("3.6").await.unwrap();
        assert_storage_version_is_durable(server, &disk, Version::new(3, 6));
        tokio::task::block_in_place(|| member.stop());
    });
}

/// Waits until the member reports `version`, and checks that the database file would have that version after
/// a power cut at that moment.
fn assert_storage_version_is_durable(server: &Server, disk: &MemDisk, version: Version) {
    let is_reported = || Ok::<_, Failure>((server.storage_version() == Some(version)).then_some(()));
    Wait::up_to(Duration::from_secs(60)).until("the version is reported", is_reported).unwrap();
    let recording = disk.recording();
    let crash = recording.crash_at(recording.last_point());
    let image = crash.image(&vec![false; crash.pending().len()]);
    let file = image.disk.open(Path::new("/data/member/snap/db"), OpenMode::ReadWrite).unwrap();
    let db = bolt::Db::open(file, bolt::Options::default()).unwrap();
    assert_eq!(storage::storage_version(&db.begin_read()).unwrap(), Some(version));
}

#[test]
fn a_failed_sync_of_the_log_stops_the_member_and_acknowledges_nothing() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let disk = MemDisk::new();
        let member = start(&disk).await;
        let server = member.server.clone();
        server.put(put(1)).await.unwrap();
        disk.inject(Fault::eio(FaultPoint::Sync).on(".wal"));
        let put = tokio::spawn({
            let server = server.clone();
            async move { server.put(put(2)).await }
        });
        let mut stopping = server.stopping();
        let reason = stopping.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert!(
            matches!(&reason, StopReason::Failed(failure) if failure.kind == server::FailureKind::Log),
            "{reason:?}"
        );
        tokio::task::block_in_place(|| member.stop());
        assert_eq!(put.await.unwrap(), Err(Error::Stopped));
    });
}

#[test]
fn a_member_that_fails_before_it_is_ready_does_not_wait_for_ever() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let disk = MemDisk::new();
        let member = {
            let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::default() };
            Member::start(config(), environment, &Handle::current()).unwrap()
        };
        disk.inject(Fault::eio(FaultPoint::Sync).on(".wal"));
        let ready = tokio::time::timeout(Duration::from_secs(5), member.ready()).await;
        assert!(ready.is_ok(), "still waiting to be ready");
        let reason = member.server.stopping().borrow().clone();
        assert!(matches!(reason, Some(StopReason::Failed(_))), "{reason:?}");
        tokio::task::block_in_place(|| member.stop());
    });
}
