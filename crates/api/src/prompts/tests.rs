//! Tests which reads prompt which watchers, and when watchers follow the store.

use mvcc::watch::{Filters, Hub, HubConfig, WatchStart};
use proto::etcdserverpb::{Compare, RequestOp};

use super::*;

const ID: WatchId = WatchId(3);
/// The store's revision in [`due`].
const CURRENT: u64 = 90;

fn revision(number: u64) -> Revision {
    Revision::from_wire(number as i64).unwrap()
}

fn spec(key: &str, end: &str) -> WatchSpec {
    WatchSpec {
        range: KeyRange::from_wire(key.to_owned().into(), end.to_owned().into()),
        start: WatchStart::Now,
        prev_kv: false,
        filters: Filters::default(),
        progress_notify: true,
        fragment: false,
        id: Some(ID),
    }
}

fn get(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

fn watching(spec: &WatchSpec) -> Prompter {
    let mut prompter = Prompter::new(&Arc::new(Connection::new(String::new(), None, Arc::default())));
    prompter.note_created(ID, spec);
    prompter
}

fn read(prompter: &Prompter, key: &str, at: u64) {
    prompter.connection.prefix_watchers.note_read(&get(key), revision(at));
}

fn due(prompter: &mut Prompter, now: Instant) -> Vec<u64> {
    prompter.take_due(now, || revision(CURRENT)).into_values().map(Revision::get).collect()
}

#[test]
fn only_a_current_read_of_the_prefix_itself_prompts() {
    let pods = || spec("/pods/", "/pods0");
    for (spec, request, prompts) in [
        (pods(), get("/pods"), true),
        (pods(), get("/pods/"), true),
        (spec("/pods", "/podt"), get("/pods"), true),
        (spec("/pods", "/podt"), get("/pods/"), false),
        (pods(), get("/pod"), false),
        (pods(), get("/pods/a"), false),
        (pods(), RangeRequest { range_end: "/pods0".into(), ..get("/pods/") }, false),
        (pods(), RangeRequest { serializable: true, ..get("/pods") }, false),
        (pods(), RangeRequest { revision: 1, ..get("/pods") }, false),
        (WatchSpec { progress_notify: false, ..pods() }, get("/pods"), false),
        (spec("/pods", ""), get("/pods"), false),
        (spec("/pods/", "/pods/m"), get("/pods"), false),
        (spec("/pods/", "\0"), get("/pods"), false),
    ] {
        let mut prompter = watching(&spec);
        prompter.connection.prefix_watchers.note_read(&request, revision(5));
        assert_eq!(due(&mut prompter, Instant::now()) == [5], prompts, "{spec:?} {request:?}");
    }
}

#[test]
fn only_the_conflict_of_a_guarded_update_below_the_prefix_prompts() {
    let guard = |key: &str, mod_revision| Compare {
        key: key.to_owned().into(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..Default::default()
    };
    let txn = |compare| TxnRequest { compare, ..Default::default() };
    let update = || txn(vec![guard("/r/pods/shop/web", 2)]);
    let pods = || spec("/r/pods/", "/r/pods0");
    for (spec, request, prompts) in [
        (pods(), update(), true),
        (spec("/r/pods", "/r/podt"), update(), false),
        (pods(), txn(vec![guard("/r/podsets/web", 2)]), false),
        (pods(), txn(vec![guard("/r/pods/shop/web", 0)]), false),
        (pods(), txn(vec![guard("/r/pods/shop/web", 2); 2]), false),
        (pods(), TxnRequest { failure: vec![RequestOp::default()], ..update() }, false),
    ] {
        let mut prompter = watching(&spec);
        let watchers = &prompter.connection.prefix_watchers;
        if let Some(key) = watchers.guarded_key(&request) {
            watchers.note_conflict(&key, revision(5));
        }
        assert_eq!(due(&mut prompter, Instant::now()) == [5], prompts, "{spec:?} {request:?}");
    }
}

#[test]
fn many_reads_prompt_once() {
    let mut prompter = watching(&spec("a/", "a0"));
    for at in [4, 6, 5] {
        read(&prompter, "a", at);
    }
    assert_eq!(due(&mut prompter, Instant::now()), [6]);
    read(&prompter, "a", 6);
    assert_eq!(due(&mut prompter, Instant::now()), [0; 0]);
}

#[test]
fn a_read_takes_no_lock_on_a_connection_without_such_watchers() {
    let connection = Arc::clone(&watching(&spec("a/", "a0")).connection);
    let by_stem = connection.prefix_watchers.by_stem.lock();
    assert!(by_stem.is_empty(), "the stream has ended");
    connection.prefix_watchers.note_read(&get("a"), revision(5));
}

#[test]
fn a_cancellation_unlists_its_watcher_but_not_a_successor_with_the_same_id() {
    let mut stream = Hub::new(HubConfig::default(), Revision::FIRST, || ()).open_stream();
    let reason = mvcc::watch::CancelReason::Requested { revision: Revision::FIRST };
    let canceled = Output::Canceled { watch_id: ID, reason };
    let mut prompter = watching(&spec("a/", "a0"));
    read(&prompter, "a", 4);
    stream.create(spec("b/", "b0"), Revision::FIRST).unwrap();
    prompter.note_created(ID, &spec("b/", "b0"));
    prompter.note_output(&canceled, &stream);
    read(&prompter, "a", 5);
    assert_eq!(due(&mut prompter, Instant::now()), [0; 0]);
    read(&prompter, "b", 6);
    assert_eq!(due(&mut prompter, Instant::now()), [6]);
    stream.cancel(ID);
    prompter.note_output(&canceled, &stream);
    assert!(!prompter.has_watchers());
}

#[test]
fn the_prompted_watchers_of_a_connection_are_limited() {
    let mut prompter = watching(&spec("a/", "a0"));
    for id in 10..100 {
        prompter.note_created(WatchId(id), &spec("a/", "a0"));
    }
    read(&prompter, "a", 5);
    assert_eq!(due(&mut prompter, Instant::now()).len(), WATCHERS_PER_PREFIX_MAX);
    for id in 100..5000 {
        prompter.note_created(WatchId(id), &spec(&format!("{id}/"), &format!("{id}0")));
    }
    assert_eq!(prompter.stems.len(), WATCHERS_MAX);
}

#[test]
fn watchers_follow_the_store_after_a_request_that_no_read_explains() {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let mut prompter = watching(&spec("a/", "a0"));
    prompter.note_created(WatchId(4), &spec("unread/", "unread0"));
    prompter.note_progress_request(at(0));
    assert!(prompter.following.is_none(), "this client has never read a prefix");
    read(&prompter, "a", 5);
    assert_eq!(due(&mut prompter, at(10)), [5]);
    prompter.note_progress_request(at(11));
    assert!(prompter.following.is_none(), "the read explains the request");

    prompter.note_progress_request(at(200));
    assert_eq!(due(&mut prompter, at(205)), [CURRENT]);
    assert_eq!(due(&mut prompter, at(206)), [0; 0], "too soon");
    read(&prompter, "a", 6);
    assert_eq!(due(&mut prompter, at(290)), [CURRENT]);
    assert_eq!(due(&mut prompter, at(380)), [CURRENT], "the read has extended the time");
    assert_eq!(due(&mut prompter, at(400)), [0; 0]);
    assert!(prompter.following.is_none());
}
