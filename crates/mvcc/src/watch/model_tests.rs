//! Randomised tests that compare the hub's output with the full history. They mix writes, compactions, new
//! watchers, stalled and dropped streams, and interrupted catch-up steps. The limits are small enough that
//! all are reached.
//!
//! Each run is determined by a seed, which is printed on failure.

use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::catch_up::Job;
use super::event::EncodedEvent;
use super::fake_store::{FakeStore, Write, revision};
use super::real_store::RealStore;
use super::*;
use crate::{Change, ChangeKind, KeyRange, Revision, RevisionPair};

const SEEDS: u64 = 150;
const REAL_SEEDS: u64 = 75;
const STEPS: usize = 400;

/// splitmix64
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    fn key(&mut self) -> Bytes {
        Bytes::from(vec![b'a' + self.below(6) as u8])
    }

    fn config(&mut self) -> HubConfig {
        HubConfig {
            ring_len_max: *self.pick(&[1, 5, 20, 1000]),
            ring_bytes_max: *self.pick(&[50, 500, 100_000]),
            queue_len_max: *self.pick(&[0, 1, 4, 30, 1000]),
            response_bytes_max: *self.pick(&[1, 60, 10_000]),
            chunk_bytes_max: *self.pick(&[1, 60, 10_000]),
            stream_history_bytes_max: *self.pick(&[1, 100, 10_000]),
            catch_up_watchers_max: *self.pick(&[1, 2, 100]),
            catch_up_revisions_max: *self.pick(&[1, 3, 100]),
            catch_up_bytes_max: *self.pick(&[1, 100, 10_000]),
        }
    }
}

/// The model's state for one watcher.
struct Expectation {
    spec: WatchSpec,
    /// The first revision that the watcher has not received.
    next: Revision,
    created: bool,
    /// The highest revision in a header or a notification that the watcher has received.
    told: Revision,
    /// The revision of the last notification that covered the watcher.
    notified: Revision,
    /// The highest revision that was prompted, unless the watcher starts later.
    prompted: Revision,
}

struct Client {
    stream: Stream,
    watchers: BTreeMap<WatchId, Expectation>,
    /// Watchers with a cancel request that has no response yet.
    canceling: Vec<WatchId>,
}

struct World {
    random: Random,
    /// The reference store. The hub reads from it too, unless `real` is set.
    store: FakeStore,
    real: Option<RealStore>,
    hub: Hub,
    clients: Vec<Client>,
    /// Changes that readers can see but that are not yet published to the hub.
    unpublished: Vec<Change>,
    /// The running catch-up step: its view, its jobs, and whether it has read the history.
    reading: Option<(Box<dyn StoreView>, Vec<Job>, bool)>,
    /// Number of outputs of each kind, to check that the test covers them all.
    seen: [u64; 5],
}

impl World {
    fn new(seed: u64, real: Option<RealStore>) -> World {
        let mut random = Random(seed);
        let hub = Hub::new(random.config(), Revision::FIRST, || ());
        if seed.is_multiple_of(3) {
            hub.limit_history(0);
        }
        World {
            random,
            store: FakeStore::new(),
            real,
            hub,
            clients: Vec::new(),
            unpublished: Vec::new(),
            reading: None,
            seen: [0; 5],
        }
    }

    fn step(&mut self) {
        match self.random.below(115) {
            0..35 => self.write(),
            35..50 => self.publish(),
            50..51 => self.compact(),
            51..53 => self.poll(),
            53..56 => {
                let stream = self.hub.open_stream();
                self.clients.push(Client { stream, watchers: BTreeMap::new(), canceling: Vec::new() });
            }
            56..57 => {
                if !self.clients.is_empty() {
                    let at = self.random.below(self.clients.len() as u64) as usize;
                    self.clients.swap_remove(at);
                }
            }
            57..66 => self.create(),
            66..69 => self.cancel(),
            69..74 => self.request_progress(),
            74..75 => self.restore(),
            75..88 => self.read_history(),
            88..100 => self.poll(),
            _ => self.prompt_progress(),
        }
    }

    fn write(&mut self) {
        let count = if self.random.one_in(10) { 20 } else { 1 + self.random.below(3) };
        let mut writes = Vec::new();
        let mut keys = Vec::new();
        for _ in 0..count {
            let key = self.random.key();
            if keys.contains(&key) {
                continue; // a transaction writes a key once
            }
            keys.push(key.clone());
            let value = Bytes::from(vec![b'v'; self.random.below(20) as usize]);
            let write = if self.random.one_in(4) { Write::Delete { key } } else { Write::Put { key, value } };
            writes.push(write);
        }
        let changes = self.store.write(&writes);
        if let Some(real) = &mut self.real {
            assert_eq!(real.write(&writes), changes);
        }
        self.unpublished.extend(changes);
    }

    fn publish(&mut self) {
        let changes = std::mem::take(&mut self.unpublished);
        match &mut self.real {
            Some(real) => {
                self.hub.publish(&real.view(), &changes).unwrap();
                real.fold(self.random.below(20) as usize);
            }
            None => self.hub.publish(&self.store, &changes).unwrap(),
        }
    }

    fn catch_up(&self) -> bool {
        let more = match &self.real {
            Some(real) => self.hub.catch_up(&real.view()),
            None => self.hub.catch_up(&self.store),
        };
        more.unwrap()
    }

    fn view(&self) -> Box<dyn StoreView> {
        match &self.real {
            Some(real) => Box::new(real.view()),
            None => Box::new(self.store.clone()),
        }
    }

    fn compact(&mut self) {
        // Stay at or below the hub's revision, because the apply stage publishes a batch before it compacts.
        let from = StoreView::compact_revision(&self.store).map_or(1, Revision::get);
        let end = self.hub.revision().get() + 1;
        if from + 1 < end {
            let at = from + 1 + self.random.below(end - from - 1);
            self.store.compact(revision(at));
            if let Some(real) = &mut self.real {
                real.compact(revision(at));
            }
        }
    }

    fn create(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let range = match self.random.below(4) {
            0 => KeyRange::One(self.random.key()),
            1 => KeyRange::From(self.random.key()),
            2 => KeyRange::all(),
            _ => KeyRange::Span { start: self.random.key(), end: self.random.key() },
        };
        let current = StoreView::revision(&self.store);
        let start = match self.random.below(3) {
            0 => WatchStart::Now,
            1 if self.random.one_in(4) => WatchStart::From(revision(1 + self.random.below(current.get()))),
            1 => WatchStart::From(revision(current.get() - self.random.below(current.get().min(30)))),
            _ => WatchStart::From(revision(current.get() + self.random.below(10))),
        };
        let random = &mut self.random;
        let spec = WatchSpec {
            range,
            start,
            prev_kv: random.one_in(2),
            filters: Filters { no_put: random.one_in(5), no_delete: random.one_in(5) },
            progress_notify: random.one_in(2),
            fragment: false,
            id: random.one_in(3).then(|| WatchId(random.below(5) as i64)),
        };
        let at = random.below(self.clients.len() as u64) as usize;
        // Drain first, because the hub may have canceled a watcher with this id without the model knowing.
        self.drain(at);
        let client = &mut self.clients[at];
        if client.watchers.len() >= 5 {
            return;
        }
        let taken = spec.id.is_some_and(|id| client.watchers.contains_key(&id));
        match client.stream.create(spec.clone(), current) {
            Ok(created) => {
                assert!(!taken && !spec.range.is_empty());
                let next = match start {
                    WatchStart::Now => created.revision.next(),
                    WatchStart::From(start) => start,
                };
                let (told, notified, prompted) = (created.revision, Revision::ZERO, Revision::ZERO);
                let expectation = Expectation { spec, next, created: false, told, notified, prompted };
                let old = client.watchers.insert(created.watch_id, expectation);
                assert!(old.is_none(), "an id was matched twice");
            }
            Err(CreateError::EmptyRange) => assert!(spec.range.is_empty()),
            Err(CreateError::DuplicateId) => assert!(taken),
            Err(CreateError::NegativeStart) => panic!("the start is not negative"),
        }
    }

    fn cancel(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let at = self.random.below(self.clients.len() as u64) as usize;
        let id = WatchId(self.random.below(6) as i64);
        self.drain(at);
        let client = &mut self.clients[at];
        if client.watchers.contains_key(&id) {
            client.canceling.push(id);
        }
        client.stream.cancel(id);
        self.drain(at);
        let client = &self.clients[at];
        assert!(client.canceling.is_empty(), "a cancel was not answered");
    }

    fn request_progress(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let at = self.random.below(self.clients.len() as u64) as usize;
        if self.random.one_in(2) && self.reading.is_none() {
            // Catch up first. Otherwise all watchers of a stream would rarely be synced at once.
            while self.catch_up() || self.drain(at) {}
        }
        let stream = &mut self.clients[at].stream;
        if self.random.one_in(2) { stream.request_progress() } else { stream.tick_progress() }
    }

    fn prompt_progress(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let at = self.random.below(self.clients.len() as u64) as usize;
        let (client, read) = (&mut self.clients[at], StoreView::revision(&self.store));
        for (id, watcher) in &mut client.watchers {
            client.stream.prompt_progress(*id, read);
            if watcher.spec.progress_notify && watcher.next <= read {
                watcher.prompted = read;
            }
        }
    }

    /// Checks all ready outputs of a client. Returns `false` if there were none.
    fn drain(&mut self, at: usize) -> bool {
        let client = &mut self.clients[at];
        let mut any = false;
        while let Poll::Ready(output) = client.stream.poll_next(&mut Context::from_waker(Waker::noop())) {
            check(client, output, &self.store, &mut self.seen);
            any = true;
        }
        any
    }

    /// Simulates installing a leader's snapshot, which skips publishing.
    fn restore(&mut self) {
        for _ in 0..self.random.below(4) {
            self.write();
        }
        self.unpublished.clear();
        self.hub.restore(StoreView::revision(&self.store));
    }

    /// Runs the next phase of a catch-up step, so that other actions can interleave with it.
    fn read_history(&mut self) {
        match &mut self.reading {
            None => {
                self.hub.discard_stalled_history();
                self.reading = Some((self.view(), self.hub.shared.take_jobs(), false));
            }
            Some((view, jobs, read @ false)) => {
                self.hub.shared.read(&**view, jobs).unwrap();
                *read = true;
            }
            Some((_, _, true)) => {
                let (view, jobs, _) = self.reading.take().unwrap();
                self.hub.shared.finish(&*view, jobs);
            }
        }
    }

    fn poll(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let at = self.random.below(self.clients.len() as u64) as usize;
        let client = &mut self.clients[at];
        for _ in 0..1 + self.random.below(8) {
            match client.stream.poll_next(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(output) => check(client, output, &self.store, &mut self.seen),
                Poll::Pending => break,
            }
        }
    }

    /// Runs until idle, then checks that no watcher missed an event and that progress requests are answered.
    fn finish_and_check(&mut self) {
        self.publish();
        while self.reading.is_some() {
            self.read_history();
        }
        for round in 0.. {
            assert!(round < 10_000, "catch-up does not finish");
            let more = self.catch_up();
            let mut quiet = true;
            for at in 0..self.clients.len() {
                quiet &= !self.drain(at);
            }
            // A poll without output may have listed its stream for history.
            if quiet && !more && self.hub.shared.wanting.lock().is_empty() {
                break;
            }
        }
        let counters = self.hub.counters();
        assert_eq!((counters.slow_watchers, counters.pending_events), (0, 0));
        let watchers: usize = self.clients.iter().map(|client| client.watchers.len()).sum();
        assert_eq!((counters.streams, counters.watchers), (self.clients.len() as u64, watchers as u64));
        let end = StoreView::revision(&self.store);
        for client in &mut self.clients {
            for (id, watcher) in &client.watchers {
                let missed = expected(&self.store, watcher).next();
                assert!(watcher.created && missed.is_none(), "watcher {id} did not receive {missed:?}");
                let is_served = watcher.next > watcher.prompted || watcher.notified >= watcher.prompted;
                assert!(is_served, "watcher {id} still waits for revision {}", watcher.prompted);
            }
            client.stream.request_progress();
            let started = |watcher: &Expectation| match watcher.spec.start {
                WatchStart::Now => true,
                WatchStart::From(start) => start <= end,
            };
            let due = !client.watchers.is_empty() && client.watchers.values().all(started);
            let answer = client.stream.poll_next(&mut Context::from_waker(Waker::noop()));
            let progress = Poll::Ready(Output::Progress { watch_id: None, revision: end });
            assert_eq!(answer, if due { progress } else { Poll::Pending });
        }
    }
}

/// Returns the changes that a watcher has yet to receive.
fn expected<'a>(store: &'a FakeStore, watcher: &'a Expectation) -> impl Iterator<Item = &'a Change> {
    let spec = &watcher.spec;
    let changes = store.all.range(RevisionPair::new(watcher.next, 0)..).map(|(_, change)| change);
    changes.filter(|change| spec.range.contains(&change.key) && spec.filters.pass(change.kind))
}

fn check(client: &mut Client, output: Output, store: &FakeStore, seen: &mut [u64; 5]) {
    match output {
        Output::Created(created) => {
            seen[0] += 1;
            let watcher = client.watchers.get_mut(&created.watch_id).expect("created without request");
            assert!(!watcher.created, "created twice");
            watcher.created = true;
        }
        Output::Events(batch) => {
            seen[1] += 1;
            let watcher = client.watchers.get_mut(&batch.watch_id).expect("events of no watcher");
            assert!(watcher.created, "events before created");
            assert!(!batch.events.is_empty(), "an empty batch would look like progress");
            let mut changes = expected(store, watcher).peekable();
            let mut last = Revision::ZERO;
            for event in &batch.events {
                let change = changes.next().expect("an unexpected or duplicate event");
                last = change.revision.main;
                check_event(event, change, watcher.spec.prev_kv, store);
            }
            let split = changes.peek().is_some_and(|change| change.revision.main == last);
            assert!(!split, "revision {last} was split");
            assert!(batch.revision >= last, "header before its events");
            drop(changes);
            watcher.next = last.next();
            watcher.told = watcher.told.max(batch.revision);
        }
        Output::Progress { watch_id, revision } => {
            seen[if watch_id.is_some() { 2 } else { 3 }] += 1;
            for (id, watcher) in
                client.watchers.iter_mut().filter(|(id, _)| watch_id.is_none_or(|w| w == **id))
            {
                if !watcher.created {
                    assert!(watch_id.is_none(), "progress before created");
                    continue; // the request was made before this watch
                }
                let early = expected(store, watcher).next().filter(|change| change.revision.main <= revision);
                assert!(early.is_none(), "progress {revision} of {id} came before {early:?}");
                assert!(revision >= watcher.told, "progress {revision} of {id} came after {}", watcher.told);
                if let WatchStart::From(start) = watcher.spec.start {
                    assert!(revision >= start, "progress {revision} of {id} is below its start {start}");
                }
                (watcher.told, watcher.notified) = (revision, revision);
            }
            if let Some(id) = watch_id {
                assert!(client.watchers[&id].spec.progress_notify);
            }
        }
        Output::Canceled { watch_id, reason } => {
            let watcher = client.watchers.remove(&watch_id).expect("canceled, but not there");
            assert!(watcher.created, "canceled before created");
            match reason {
                CancelReason::Requested { .. } => {
                    let at = client.canceling.iter().position(|id| *id == watch_id);
                    client.canceling.remove(at.expect("canceled without request"));
                }
                CancelReason::Unreadable => panic!("the store is readable"),
                CancelReason::Compacted { compact_revision } => {
                    seen[4] += 1;
                    client.canceling.retain(|id| *id != watch_id);
                    assert!(watcher.next < compact_revision, "history from {} is there", watcher.next);
                    assert!(Some(compact_revision) <= StoreView::compact_revision(store));
                }
            }
        }
    }
}

fn check_event(event: &Bytes, change: &Change, prev_kv: bool, store: &FakeStore) {
    let short = EncodedEvent::encode(change, None).form(false);
    let created = change.kind == ChangeKind::Put { created: true };
    match change.previous.filter(|_| prev_kv && !created) {
        None => assert_eq!(event, &short, "{change:?}"),
        Some(at) => {
            let long = EncodedEvent::encode(change, Some(&store.all_records[&at])).form(true);
            let compacted = StoreView::record(store, at).unwrap().is_none();
            assert!(event == &long || (compacted && event == &short), "{change:?}: {event:?}");
        }
    }
}

struct PrintSeed(u64);

impl Drop for PrintSeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}", self.0);
        }
    }
}

fn run(seeds: std::ops::Range<u64>, real: fn() -> Option<RealStore>) {
    let mut seen = [0; 5];
    for seed in seeds {
        let _print = PrintSeed(seed);
        let mut world = World::new(seed, real());
        for _ in 0..STEPS {
            world.step();
        }
        world.finish_and_check();
        for (sum, seen) in seen.iter_mut().zip(world.seen) {
            *sum += seen;
        }
    }
    println!("created, events, progress of one, progress of all, compacted: {seen:?}");
    assert!(seen.iter().all(|count| *count > 40), "some kinds of output are barely covered: {seen:?}");
}

#[test]
fn every_watcher_gets_exactly_its_history() {
    run(0..SEEDS, || None);
}

#[test]
fn every_watcher_gets_exactly_the_history_of_the_real_store() {
    run(SEEDS..SEEDS + REAL_SEEDS, || Some(RealStore::new()));
}
