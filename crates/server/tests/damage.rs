//! Damaged files, a full disk, a foreign or a newer directory. None of them causes a panic or a hang.
//!
//! | damage | promise |
//! |---|---|
//! | a flipped bit in the log or the database file, or a truncated one | the member refuses, or serves all data |
//! | a damaged page under a running member | see `running` |

#![allow(clippy::unwrap_used)]

#[path = "damage/running.rs"]
mod running;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use disk::mem::{Fault, FaultPoint};
use disk::{Disk, MemDisk};
use mvcc::{KeyRange, RangeQuery, ReadAt};
use proto::etcdserverpb::PutRequest;
use server::{BootError, Config, Environment, Error, Member, Server, StopReason};
use tokio::runtime::{Builder, Handle, Runtime};

const WAL: &str = "/data/member/wal/0000000000000000-0000000000000000.wal";
const DB: &str = "/data/member/snap/db";

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

fn config() -> Config {
    Config {
        heartbeat_interval: Duration::from_millis(10),
        election_timeout: Duration::from_millis(100),
        backend_batch_interval: Some(Duration::from_millis(2)),
        ..Config::single("default", PathBuf::from("/data"))
    }
}

fn start_with(disk: &MemDisk, config: Config) -> Result<Member, BootError> {
    let log = wal::Options { segment_bytes: 64 << 10, zero_ahead_bytes: 512 };
    Member::start(
        config,
        Environment { disk: Arc::new(disk.clone()), log, ..Environment::default() },
        &Handle::current(),
    )
}

fn start(disk: &MemDisk) -> Result<Member, BootError> {
    start_with(disk, config())
}

fn put(at: usize) -> PutRequest {
    PutRequest {
        key: Bytes::from(format!("key{at:03}")),
        value: Bytes::from(vec![b'v'; 100]),
        ..PutRequest::default()
    }
}

fn key_count(server: &Server) -> usize {
    server.view().count(&KeyRange::all())
}

fn stop(member: Member) {
    tokio::task::block_in_place(|| member.stop());
}

/// Returns the disk of a stopped member with 40 keys.
async fn filled() -> MemDisk {
    let disk = MemDisk::new();
    let member = start(&disk).unwrap();
    member.ready().await;
    for at in 0..40 {
        member.server.put(put(at)).await.unwrap();
    }
    stop(member);
    disk
}

/// Copies the member's files to a new disk.
fn copy_of(disk: &MemDisk) -> MemDisk {
    let copy = MemDisk::new();
    for dir in ["/data/member/wal", "/data/member/snap"] {
        copy.create_dir_all(Path::new(dir)).unwrap();
        for name in disk.list(Path::new(dir)).unwrap() {
            let path = Path::new(dir).join(name);
            copy.write(&path, &disk.read(&path).unwrap()).unwrap();
        }
    }
    copy
}

/// Returns deterministic pseudo-random offsets below `len`.
fn positions(len: usize, count: usize) -> impl Iterator<Item = usize> {
    let mut state = 0x9E37_79B9_u64;
    (0..count).map(move |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state % len as u64) as usize
    })
}

/// The data that a member serves.
#[derive(Debug, PartialEq)]
struct Served {
    /// Each key with its value and revisions, encoded.
    records: Vec<Vec<u8>>,
    hash: u32,
}

fn read_all(server: &Server) -> Option<Served> {
    let view = server.view();
    let range = view.range(&RangeQuery::latest(KeyRange::all())).ok()?;
    let records = range.iter().map(<[u8]>::to_vec).collect();
    Some(Served { records, hash: mvcc::hash_kv(&view, ReadAt::Latest).ok()?.hash })
}

async fn served_intact(disk: &MemDisk) -> Served {
    let intact = served(&copy_of(disk)).await.unwrap();
    assert_eq!(intact.records.len(), 40);
    intact
}

/// Starts a member and reads all keys. Returns `None` if the member refuses to start, stops, or fails the read.
async fn served(disk: &MemDisk) -> Option<Served> {
    let member = match start(disk) {
        Err(error) => {
            assert!(!error.to_string().is_empty());
            return None;
        }
        Ok(member) => member,
    };
    let server = member.server.clone();
    let mut stopping = server.stopping();
    let served = tokio::select! {
        () = member.ready() => read_all(&server),
        _ = stopping.wait_for(Option::is_some) => None,
    };
    drop((server, stopping));
    stop(member);
    served
}

#[test]
fn a_flipped_bit_in_the_log_is_corrected_or_harmless() {
    runtime().block_on(async {
        let disk = filled().await;
        let intact = served_intact(&disk).await;
        let log = disk.read(Path::new(WAL)).unwrap();
        let used = log.iter().rposition(|byte| *byte != 0).unwrap();
        let mut corrected = 0;
        for at in positions(used, 40) {
            let damaged = copy_of(&disk);
            let mut bytes = log.clone();
            bytes[at] ^= 1 << (at % 8);
            damaged.write(Path::new(WAL), &bytes).unwrap();
            assert_eq!(served(&damaged).await.as_ref(), Some(&intact), "byte {at} of the log");
            corrected += usize::from(damaged.exists(Path::new("/data/member/damaged")).unwrap());
        }
        assert!(corrected > 20, "only {corrected} of 40 flips were noticed");
    });
}

#[test]
fn a_damaged_file_is_rebuilt_from_a_complete_log_unless_repair_is_off() {
    runtime().block_on(async {
        let disk = filled().await;
        let intact = served_intact(&disk).await;
        let mut file = disk.read(Path::new(DB)).unwrap();
        file[2 * 4096..].fill(0);
        disk.write(Path::new(DB), &file).unwrap();
        assert!(start_with(&disk, Config { auto_repair: false, ..config() }).is_err());
        assert_eq!(served(&disk).await, Some(intact));
        assert!(disk.read(Path::new("/data/member/damaged/salvaged/db")).unwrap() == file);
    });
}

#[test]
fn a_flipped_bit_in_the_file_is_refused_or_harmless() {
    runtime().block_on(async {
        let disk = filled().await;
        let intact = served_intact(&disk).await;
        let file = disk.read(Path::new(DB)).unwrap();
        // Most of the file is unused, so random offsets rarely hit data. Also flip a bit in the key and the
        // value of every copy of one record.
        let copies = (0..file.len()).filter(|&at| file[at..].starts_with(b"key020"));
        for at in positions(file.len(), 30).chain(copies.flat_map(|at| [at + 5, at + 50])) {
            let damaged = copy_of(&disk);
            let mut bytes = file.clone();
            bytes[at] ^= 1 << (at % 8);
            damaged.write(Path::new(DB), &bytes).unwrap();
            if let Some(served) = served(&damaged).await {
                assert_eq!(served, intact, "byte {at} of the database file");
            }
        }
    });
}

#[test]
fn truncated_files_are_refused_or_repaired_from_the_log() {
    runtime().block_on(async {
        let disk = filled().await;
        let intact = served_intact(&disk).await;
        for path in [DB, WAL] {
            let bytes = disk.read(Path::new(path)).unwrap();
            for at in positions(bytes.len(), 15) {
                let damaged = copy_of(&disk);
                damaged.write(Path::new(path), &bytes[..at]).unwrap();
                if let Some(served) = served(&damaged).await {
                    assert_eq!(served, intact, "{path} cut to {at}");
                }
            }
        }
    });
}

#[test]
fn a_missing_log_is_not_recreated() {
    runtime().block_on(async {
        let disk = filled().await;
        disk.remove_dir_all(Path::new("/data/member/wal")).unwrap();
        let error = start(&disk).err().expect("nothing may start over acknowledged data").to_string();
        assert!(error.contains("there is no write-ahead log"), "{error}");
    });
}

#[test]
fn an_emptied_log_is_kept_for_inspection() {
    runtime().block_on(async {
        let disk = filled().await;
        disk.write(Path::new(WAL), b"").unwrap();
        let error = start(&disk).err().expect("nothing may start over acknowledged data").to_string();
        assert!(error.contains("there is no write-ahead log"), "{error}");
        assert!(disk.exists(Path::new(WAL)).unwrap());
    });
}

#[test]
fn a_full_disk_stops_the_member_before_it_acknowledges() {
    runtime().block_on(async {
        let disk = filled().await;
        let member = start(&disk).unwrap();
        member.ready().await;
        let server = member.server.clone();
        disk.inject(Fault::enospc(FaultPoint::Write).on(".wal"));
        let refused = server.put(put(100)).await;
        assert!(refused.is_err(), "{refused:?}");
        let reason = server.stopping().wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert!(matches!(reason, StopReason::Failed(_)), "{reason:?}");
        drop(server);
        stop(member);
        let member = start(&disk).unwrap();
        member.ready().await;
        assert!(key_count(&member.server) >= 40);
        stop(member);
    });
}

#[test]
fn configurations_that_do_not_fit_are_refused_with_etcds_words() {
    runtime().block_on(async {
        let refusal = |change: fn(&mut Config)| {
            let mut config = config();
            change(&mut config);
            start_with(&MemDisk::new(), config).err().expect("refused").to_string()
        };
        let unknown = refusal(|config| config.name = "other".to_owned());
        assert_eq!(unknown, "couldn't find local name \"other\" in the initial cluster configuration");
        let advertised = refusal(|config| {
            config.initial_advertise_peer_urls = vec!["http://10.0.0.1:2380".to_owned()];
        });
        assert!(
            advertised.starts_with("--initial-cluster has default=http://localhost:2380"),
            "{advertised}"
        );
        let twice = refusal(|config| {
            config.initial_cluster.push(("b".to_owned(), "http://localhost:2380".to_owned()));
        });
        assert!(twice.ends_with("has duplicate url"), "{twice}");
    });
}

#[test]
fn absurd_requests_are_refused() {
    runtime().block_on(async {
        let member = start(&MemDisk::new()).unwrap();
        member.ready().await;
        let server = member.server.clone();
        let huge = PutRequest { key: "k".into(), value: vec![0; 2 << 20].into(), ..PutRequest::default() };
        assert_eq!(server.put(huge).await, Err(Error::RequestTooLarge));
        let unleased = PutRequest { lease: i64::MIN, ..put(1) };
        assert_eq!(server.put(unleased).await, Err(Error::LeaseNotFound));
        for revision in [i64::MIN, -1, i64::MAX] {
            let compaction = proto::etcdserverpb::CompactionRequest { revision, physical: false };
            assert!(server.compact(compaction).await.is_err(), "{revision}");
        }
        assert_eq!(server.lease_grant(None, i64::MAX).await, Err(Error::LeaseTtlTooLarge));
        drop(server);
        stop(member);
    });
}
