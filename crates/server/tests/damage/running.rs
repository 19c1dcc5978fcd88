//! A page goes bad under a running member: whatever needs it fails, and everything else goes on.

use std::path::Path;
use std::task::Poll;

use disk::{Disk, MemDisk, OpenMode};
use mvcc::watch::{CancelReason, Filters, Output, Stream, WatchSpec, WatchStart};
use mvcc::{KeyRange, RangeQuery, RecordRef, Revision};
use proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest};
use server::{Error, FailureKind, Member, Server, StopReason};

use super::{DB, filled, put, runtime, start, stop};

const KEYS: usize = 200;
const DAMAGED: usize = 100;

/// Returns a member with several leaves of keys, all of them in its database file.
async fn member() -> (MemDisk, Member) {
    let disk = MemDisk::new();
    let member = start(&disk).unwrap();
    member.ready().await;
    for at in 0..KEYS {
        member.server.put(put(at)).await.unwrap();
    }
    member.server.hash().await.unwrap();
    (disk, member)
}

fn offset_of(server: &Server, at: usize) -> u64 {
    let result = server.view().range(&RangeQuery::latest(KeyRange::One(put(at).key))).unwrap();
    let RecordRef::File(found) = result.records[0] else { panic!("key {at} is not in the file") };
    found.offset + 50
}

fn write_byte(disk: &MemDisk, offset: u64, byte: u8) {
    disk.open(Path::new(DB), OpenMode::ReadWrite).unwrap().write_at(&[byte], offset).unwrap();
}

/// Changes two bits of a value, which cannot be corrected, and waits until the last check of its page has expired.
async fn damage(disk: &MemDisk, server: &Server) {
    write_byte(disk, offset_of(server, DAMAGED), b'v' ^ 3);
    while get(server, DAMAGED).is_ok() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

fn get(server: &Server, at: usize) -> Result<(), Error> {
    server.read_range(&server.view(), RangeRequest { key: put(at).key, ..RangeRequest::default() }).map(drop)
}

fn watch(server: &Server, at: usize, start: WatchStart) -> Stream {
    let spec = WatchSpec {
        range: KeyRange::One(put(at).key),
        start,
        prev_kv: true,
        filters: Filters::default(),
        progress_notify: false,
        fragment: false,
        id: None,
    };
    let mut stream = server.watch_hub().open_stream();
    stream.create(spec, server.view().revision()).unwrap();
    stream
}

/// Returns whether the watcher's next response holds events. Otherwise it was canceled for the damage.
async fn gets_events(stream: &mut Stream) -> bool {
    std::future::poll_fn(|cx| {
        loop {
            match std::task::ready!(stream.poll_next(cx)) {
                Output::Events(_) => return Poll::Ready(true),
                Output::Canceled { reason: CancelReason::Unreadable, .. } => return Poll::Ready(false),
                Output::Created(_) => {}
                other => panic!("{other:?}"),
            }
        }
    })
    .await
}

#[test]
fn only_the_requests_that_need_a_damaged_page_fail() {
    runtime().block_on(async {
        let (disk, member) = member().await;
        let server = member.server.clone();
        let list = server.view().range(&RangeQuery::latest(KeyRange::all())).unwrap();
        damage(&disk, &server).await;
        assert_eq!((get(&server, DAMAGED), get(&server, 0)), (Err(Error::Damaged), Ok(())));
        assert!(list.recheck(DAMAGED).is_err() && list.recheck(0).is_ok());
        assert_eq!(server.hash().await, Err(Error::Damaged));
        assert_eq!(server.hash_kv(None).await, Err(Error::Damaged));
        assert_eq!(server.defragment().await, Err(Error::Damaged));
        let mut snapshot = server.snapshot().await.unwrap();
        assert!(
            std::iter::repeat_with(|| snapshot.read(&mut [0; 4096])).take(1000).any(|read| read.is_err())
        );

        // Key number `at` was put at revision `at + 2`.
        let from = |at: usize| WatchStart::From(Revision::new(at as u64 + 2).unwrap());
        let mut old = [watch(&server, DAMAGED, from(0)), watch(&server, KEYS - 1, from(KEYS - 1))];
        assert!(!gets_events(&mut old[0]).await && gets_events(&mut old[1]).await);
        let mut live = [DAMAGED, 0].map(|at| watch(&server, at, WatchStart::Now));
        server.put(put(DAMAGED)).await.unwrap();
        server.put(put(0)).await.unwrap();
        assert!(!gets_events(&mut live[0]).await && gets_events(&mut live[1]).await);

        let revision = server.view().revision().to_wire();
        assert_eq!(server.compact(CompactionRequest { revision, physical: true }).await, Err(Error::Damaged));
        server.put(put(1)).await.unwrap();
        assert_eq!(*server.stopping().borrow(), None);
        drop((server, list, snapshot));
        stop(member);
    });
}

#[test]
fn a_write_that_needs_a_damaged_page_stops_the_member_despite_a_recent_check() {
    runtime().block_on(async {
        let (disk, member) = member().await;
        let server = member.server.clone();
        write_byte(&disk, offset_of(&server, DAMAGED), b'v' ^ 3);
        let keeping = PutRequest { key: put(DAMAGED).key, ignore_value: true, ..PutRequest::default() };
        assert!(server.put(keeping).await.is_err());
        let reason = server.stopping().wait_for(Option::is_some).await.unwrap().clone();
        assert!(
            matches!(&reason, Some(StopReason::Failed(it)) if it.kind == FailureKind::Damage),
            "{reason:?}"
        );
        drop(server);
        stop(member);
    });
}

#[test]
fn a_file_without_checksums_gets_them_at_a_start_with_room() {
    runtime().block_on(async {
        let disk = filled().await;
        let open = |checksums| {
            // A task of the stopped member may still hold the file.
            loop {
                let file = disk.open(Path::new(DB), OpenMode::ReadWrite).unwrap();
                match bolt::Db::open(file, bolt::Options { checksums, ..bolt::Options::default() }) {
                    Err(bolt::Error::Locked) => std::thread::yield_now(),
                    opened => return opened.unwrap(),
                }
            }
        };
        let db = open(false);
        let key = storage::pairs(&db.begin_read(), storage::Bucket::Key).unwrap()[0].0.to_vec();
        let mut tx = db.begin_write().unwrap();
        let bucket = tx.bucket(b"key").unwrap().unwrap();
        let value = tx.get(bucket, &key).unwrap().unwrap().to_vec();
        tx.put(bucket, &key, &value).unwrap();
        tx.commit().unwrap();
        drop(db);
        for is_full in [true, false] {
            if is_full {
                disk.inject(disk::mem::Fault::enospc(disk::mem::FaultPoint::Write).on("snap/db"));
            }
            let member = start(&disk).unwrap();
            member.ready().await;
            assert_eq!(super::key_count(&member.server), 40);
            stop(member);
            let tx = open(true).begin_read();
            let position =
                bolt::Position { applied_index: storage::applied(&tx).unwrap().index.0, revision: 41 };
            assert_eq!(tx.seal().map(|seal| seal.position), (!is_full).then_some(position));
        }
    });
}
