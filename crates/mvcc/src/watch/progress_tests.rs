//! One test per rule of the prompt progress notification, and of the order among notifications and events.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use super::fake_store::{put, revision};
use super::tests::{Bench, next, one, revisions, spec};
use super::*;

const ID: WatchId = WatchId(7);

fn notified(start: i64) -> WatchSpec {
    WatchSpec { progress_notify: true, id: Some(ID), ..spec(one("a"), start) }
}

fn progress(at: u64) -> Option<Output> {
    Some(Output::Progress { watch_id: Some(ID), revision: revision(at) })
}

fn requested(at: u64) -> Option<Output> {
    Some(Output::Progress { watch_id: None, revision: revision(at) })
}

/// Returns a store at revision 1, and a stream with the watcher [`ID`] of key `a`.
fn watching(config: HubConfig) -> (Bench, Stream) {
    let bench = Bench::with(config);
    let mut stream = bench.hub.open_stream();
    bench.watch(&mut stream, notified(2));
    (bench, stream)
}

#[test]
fn only_the_named_watcher_is_prompted_and_only_if_it_wants_notifications() {
    let (mut bench, mut stream) = watching(HubConfig::default());
    let plain = bench.watch(&mut stream, spec(one("a"), 0)).watch_id;
    bench.watch(&mut stream, WatchSpec { id: None, ..notified(0) });
    bench.puts("b", 1);
    for id in [plain, WatchId(99), ID] {
        stream.prompt_progress(id, revision(2));
    }
    assert_eq!((next(&mut stream), next(&mut stream)), (progress(2), None));
}

#[test]
fn one_notification_serves_many_prompts() {
    let (mut bench, mut stream) = watching(HubConfig::default());
    for at in 2..100 {
        bench.puts("b", 1);
        stream.prompt_progress(ID, revision(at));
    }
    assert_eq!((next(&mut stream), next(&mut stream)), (progress(99), None));
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(99));
    assert_eq!(next(&mut stream), None, "the watcher has reached that revision");
}

#[test]
fn a_prompt_follows_the_events_that_it_covers() {
    let (mut bench, mut stream) = watching(HubConfig { response_bytes_max: 1, ..HubConfig::default() });
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(2));
    bench.puts("a", 2);
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(5));
    assert_eq!((revisions(&mut stream, ID.0), revisions(&mut stream, ID.0)), (vec![3], vec![4]));
    assert_eq!((next(&mut stream), next(&mut stream)), (progress(5), None));
}

#[test]
fn a_prompt_is_dropped_after_a_later_event() {
    let (mut bench, mut stream) = watching(HubConfig::default());
    bench.puts("a", 1);
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(3));
    bench.puts("a", 1);
    assert_eq!((revisions(&mut stream, ID.0), next(&mut stream)), (vec![2, 4], None));
}

#[test]
fn a_prompt_waits_until_the_hub_has_published_the_revision() {
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    for (key, events) in [("a", true), ("b", false)] {
        let (mut bench, mut stream) = watching(HubConfig::default());
        let changes = [bench.store.write(&[put(key, "")]), bench.store.write(&[put("b", "")])].concat();
        stream.prompt_progress(ID, revision(3));
        let woken = Arc::new(Woken(AtomicBool::new(false)));
        assert!(stream.poll_next(&mut Context::from_waker(&Waker::from(Arc::clone(&woken)))).is_pending());
        bench.hub.publish(&bench.store, &changes).unwrap();
        assert!(woken.0.load(Ordering::Relaxed));
        if events {
            assert_eq!(revisions(&mut stream, ID.0), [2]);
        }
        assert_eq!(next(&mut stream), progress(3));
    }
}

#[test]
fn a_prompt_waits_until_the_watcher_has_caught_up() {
    let mut bench = Bench::new();
    bench.puts("a", 1);
    bench.puts("b", 1);
    let mut stream = bench.hub.open_stream();
    bench.watch(&mut stream, notified(2));
    stream.prompt_progress(ID, revision(3));
    assert_eq!(next(&mut stream), None);
    bench.catch_up();
    assert_eq!((revisions(&mut stream, ID.0), next(&mut stream)), (vec![2], progress(3)));
}

#[test]
fn a_prompt_waits_for_an_event_that_left_the_ring() {
    let (mut bench, mut stream) = watching(HubConfig { ring_len_max: 1, ..HubConfig::default() });
    let mut other = bench.hub.open_stream();
    bench.watch(&mut other, spec(one("b"), 0));
    bench.puts("a", 1);
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(3));
    assert_eq!(next(&mut stream), None);
    bench.catch_up();
    assert_eq!((revisions(&mut stream, ID.0), next(&mut stream)), (vec![2], progress(3)));
}

#[test]
fn a_prompt_waits_for_the_history_of_a_snapshot() {
    let (mut bench, mut stream) = watching(HubConfig::default());
    bench.store.write(&[put("a", "")]);
    bench.store.write(&[put("b", "")]);
    stream.prompt_progress(ID, revision(3));
    bench.hub.restore(revision(3));
    assert_eq!(next(&mut stream), None);
    bench.catch_up();
    assert_eq!((revisions(&mut stream, ID.0), next(&mut stream)), (vec![2], progress(3)));
}

#[test]
fn no_prompt_is_below_the_start_revision() {
    let mut bench = Bench::new();
    let mut stream = bench.hub.open_stream();
    bench.watch(&mut stream, notified(3));
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(2));
    assert_eq!(next(&mut stream), None);
    bench.puts("b", 1);
    assert_eq!(next(&mut stream), None, "a client that starts later does not wait for revision 2");
    stream.prompt_progress(ID, revision(3));
    assert_eq!(next(&mut stream), progress(3));
}

#[test]
fn no_notification_is_below_history_that_was_read_ahead_of_the_hub() {
    let mut bench = Bench::new();
    bench.puts("b", 1);
    let mut stream = bench.hub.open_stream();
    bench.watch(&mut stream, notified(2));
    let changes = bench.store.write(&[put("a", "")]);
    bench.catch_up();
    stream.prompt_progress(ID, revision(2));
    stream.request_progress();
    assert_eq!((revisions(&mut stream, ID.0), next(&mut stream)), (vec![3], None));
    bench.hub.publish(&bench.store, &changes).unwrap();
    assert_eq!(next(&mut stream), requested(3));
}

#[test]
fn notifications_of_different_kinds_never_go_back() {
    let (mut bench, mut stream) = watching(HubConfig::default());
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(2));
    stream.request_progress();
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(3));
    assert_eq!((next(&mut stream), next(&mut stream)), (requested(2), progress(3)));

    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(4));
    stream.tick_progress();
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(5));
    assert_eq!((next(&mut stream), next(&mut stream)), (progress(5), None));
}

#[test]
fn later_events_do_not_overtake_a_requested_notification() {
    let (mut bench, mut stream) = watching(HubConfig::default());
    for _ in 0..2 {
        bench.puts("a", 1);
        stream.request_progress();
    }
    bench.puts("a", 1);
    assert_eq!((revisions(&mut stream, ID.0), next(&mut stream)), (vec![2], requested(2)));
    assert_eq!((revisions(&mut stream, ID.0), next(&mut stream)), (vec![3], requested(3)));
    assert_eq!(revisions(&mut stream, ID.0), [4]);
}

#[test]
fn a_new_watcher_does_not_inherit_the_prompt_of_its_id() {
    let (mut bench, mut stream) = watching(HubConfig::default());
    bench.puts("b", 1);
    stream.prompt_progress(ID, revision(2));
    stream.cancel(ID);
    bench.create(&mut stream, notified(0)).unwrap();
    assert!(matches!(next(&mut stream), Some(Output::Canceled { .. })));
    assert!(matches!(next(&mut stream), Some(Output::Created(_))));
    assert_eq!(next(&mut stream), None);
}
