//! Runs the tracker on a real store, and compares it with a count of the stored records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use k8s::{Metadata, ObjectKey};
use mvcc::{
    CompactionsOnFile, DeleteRange, KeyRange, MemorySource, PrevKv, Put, PutLease, PutValue, Record,
    RecordKey, Revision, Store,
};
use proptest::prelude::*;
use proto::kelsonpb::{UsageFigures, UsageRow};
use usage::{ClientWrites, Place, Report, Tracker};

type File = BTreeMap<RecordKey, Vec<u8>>;

const ENCRYPTED: &str = "k8s:enc:aesgcm:v1:one:";

struct Member {
    store: Store,
    file: File,
    tracker: Tracker,
    clients: ClientWrites,
    now: Duration,
    report: Report,
}

fn restore(file: &File, compacted: Option<Revision>) -> Store {
    let source = MemorySource::new(file.iter().map(|(key, value)| (key.to_bytes().to_vec(), value.clone())));
    let compactions = CompactionsOnFile { scheduled: compacted, finished: compacted };
    Store::restore(Arc::new(source), compactions, &mut |_, _| ()).expect("a valid file").store
}

fn object(writer: &str, padding: usize) -> String {
    let metadata = format!(r#"{{"managedFields":[{{"manager":"{writer}"}}]}}"#);
    format!(r#"{{"apiVersion":"v1","kind":"K","metadata":{metadata}}}{}"#, " ".repeat(padding))
}

impl Member {
    fn new() -> Member {
        let (file, tracker, clients, now, report) = Default::default();
        let mut member = Member { store: restore(&file, None), file, tracker, clients, now, report };
        member.turn();
        member
    }

    fn put(&mut self, key: &str, value: &str) {
        let (key, value) = (key.to_owned().into(), PutValue::Set(value.to_owned().into()));
        let put = Put { key, value, lease: PutLease::Set(None), prev_kv: PrevKv::Unwanted };
        let mut txn = self.store.begin();
        txn.put(&put, &|_| true).expect("a valid put");
        txn.commit();
    }

    fn put_as(&mut self, client: &str, key: &str) {
        self.put(key, "v");
        self.clients.offer(self.store.revision(), 1, || client.to_owned());
    }

    fn delete(&mut self, start: &str, end: &str) {
        let keys = KeyRange::from_wire(start.to_owned().into(), end.to_owned().into());
        let mut txn = self.store.begin();
        txn.delete_range(&DeleteRange { keys, prev_kv: PrevKv::Unwanted }).expect("a valid delete");
        txn.commit();
    }

    fn publish(&mut self) {
        if let Some(chunk) = self.store.publish() {
            self.file.extend(chunk.records().iter().map(|record| (record.key, record.value.to_vec())));
        }
    }

    fn compact(&mut self, kept: u64) {
        self.publish();
        let revision = Revision::new(self.store.revision().get().saturating_sub(kept)).expect("in range");
        if let Ok(plan) = self.store.compact(revision) {
            for garbage in plan.into_job().next_slice(usize::MAX) {
                self.file.remove(garbage);
            }
        }
    }

    fn install(&mut self) {
        self.publish();
        self.store.replace_with(restore(&self.file, self.store.compact_revision()));
    }

    fn turn(&mut self) {
        self.turn_after(1);
    }

    fn turn_after(&mut self, secs: u64) {
        self.publish();
        self.now += Duration::from_secs(secs);
        let clients = std::mem::take(&mut self.clients);
        if let Continue(Some(report)) =
            self.tracker.turn(self.store.cell(), &clients, self.now, &mut || Continue(()))
        {
            self.report = report;
        }
    }

    /// Returns the objects, live bytes and history bytes of the file, by name.
    fn model<N: Ord>(&self, name: impl Fn(Record<'_>) -> Option<N>) -> BTreeMap<Option<N>, [u64; 3]> {
        let (mut sums, mut seen) = (BTreeMap::from([(None, [0; 3])]), BTreeSet::new());
        for (at, bytes) in self.file.iter().rev() {
            let record = Record::parse(bytes).expect("a valid record");
            let [objects, live, history] = sums.entry(name(record)).or_default();
            if seen.insert(record.key) && !at.tombstone {
                *objects += 1;
                *live += bytes.len() as u64;
            } else {
                *history += bytes.len() as u64;
            }
        }
        sums
    }

    /// Checks the sizes of all rows. A table of at least `complete_below` rows may omit a name.
    fn check(&self, rows: &[UsageRow], complete_below: usize, name: impl Fn(Record<'_>) -> Option<String>) {
        let rows = rows.iter().map(|row| (Some(label(row)), sizes(row)));
        let found: BTreeMap<_, _> = rows.filter(|(_, sizes)| *sizes != [0; 3]).collect();
        let mut expected = self.model(name);
        expected
            .retain(|name, _| name.is_some() && (found.len() < complete_below || found.contains_key(name)));
        assert_eq!(found, expected);
    }

    fn check_exact_tables(&self) {
        let details = &self.report.details;
        self.check(&details.kinds, 200, |record| Some(Place::of(record.key)?.kind.to_owned()));
        self.check(&details.namespaces, 200, |record| {
            Some(ObjectKey::parse(record.key)?.namespace?.to_owned())
        });
        self.check(&details.parts, 200, |record| {
            Place::of(record.key).map(|it| format!("{}{}", it.kind, it.part))
        });
        self.check(&details.keys, 0, |record| Some(String::from_utf8_lossy(record.key).into()));

        let ranking = &self.report.kinds;
        let is_ranked =
            |kind: &String| ranking.rows.len() < 200 || ranking.rows.iter().any(|row| row.0 == *kind);
        let rows = ranking.rows.iter().filter(|(_, figures)| figures.bytes() > 0);
        let rows = rows.map(|(kind, figures)| (Some(kind.clone()), figures)).chain([(None, &ranking.other)]);
        let found: BTreeMap<_, _> =
            rows.map(|(kind, it)| (kind, [it.objects, it.live_bytes, it.history_bytes])).collect();
        assert_eq!(
            found,
            self.model(|record| Some(ObjectKey::parse(record.key)?.kind.to_owned()).filter(is_ranked))
        );
    }
}

/// Returns the key of a row, or else all its names in one word.
fn label(row: &UsageRow) -> String {
    if row.key.is_empty() {
        format!("{}{}{}{}", row.client, row.writer, row.kind, row.part)
    } else {
        String::from_utf8_lossy(&row.key).into()
    }
}

fn find<'r>(rows: &'r [UsageRow], name: &str) -> &'r UsageRow {
    rows.iter().find(|row| label(row) == name).unwrap_or_else(|| panic!("no {name} in {rows:?}"))
}

fn figures(row: &UsageRow) -> UsageFigures {
    row.figures.expect("figures")
}

fn sizes(row: &UsageRow) -> [u64; 3] {
    let figures = figures(row);
    [figures.objects, figures.live_bytes, figures.history_bytes].map(|figure| figure.expect("known"))
}

fn rate(rows: &[UsageRow], name: &str) -> f64 {
    figures(find(rows, name)).writes_per_second.expect("a rate")
}

fn writer(record: Record<'_>) -> Option<String> {
    Metadata::read(record.value)?.writer
}

const KEY: &str = "(/registry/(pods|minions|services/specs)|/app)/(a/|b/|a/a/|1/)?[ab]";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn the_counters_equal_a_recount(steps in prop::collection::vec((0..20, KEY, 0..300_usize), 1..64)) {
        let mut member = Member::new();
        let mut live_at_start = 0;
        for (step, key, number) in steps {
            match step {
                0..9 => member.put(&key, &object(&format!("w{}", number % 3), number)),
                9 => member.delete(&key, ""),
                10 => member.delete(&key, "\0"),
                11 | 12 => member.compact(number as u64 % 5),
                13 => _ = member.store.compact_index(number),
                14 => member.install(),
                15 => {
                    member.install();
                    member.tracker = Tracker::default();
                    member.turn();
                    live_at_start = member.report.total.live_bytes as i64;
                }
                _ => {
                    member.turn();
                    member.check_exact_tables();
                    member.check(&member.report.details.writers, 200, writer);
                    let total = member.report.total;
                    assert_eq!(total.growth_bytes, total.live_bytes as i64 - live_at_start);
                }
            }
        }
    }
}

#[test]
fn late_names_are_ranked_after_the_tables_overflow() {
    let mut member = Member::new();
    for n in 0..9000 {
        member.put(&format!("/registry/k{n}/n{n}/a"), &format!("{ENCRYPTED}{:160}", ""));
    }
    member.turn();
    for n in 0..50 {
        member.put(&format!("/registry/late.io/reports/r{n}"), &object("w", 0));
        member.put(&format!("/registry/k{}/late/a", n * 170), ENCRYPTED);
        if n % 10 == 9 {
            member.turn();
            member.check_exact_tables();
        }
    }
    let Report { kinds, details, .. } = &member.report;
    assert_eq!((kinds.rows.len(), &*kinds.rows[0].0), (200, "late.io/reports"));
    assert_eq!(sizes(find(&details.namespaces, "late"))[0], 50);
    assert_eq!(sizes(find(&details.parts, "late.io/reports"))[0], 50);
    assert!(details.namespaces.len() <= 400 && details.parts.len() <= 1200);
}

#[test]
fn writes_to_ever_new_prefixes_do_not_keep_the_store_being_recounted() {
    const KEYS: usize = 5000;
    let mut member = Member::new();
    let key = |n: usize| format!("/users/{}{}/state", "u".repeat(1 + n / 100), n % 100);
    (0..KEYS).for_each(|n| member.put(&key(n), ""));
    member.turn();
    let mut recounts = 0;
    for n in 0..10 {
        member.put(&key(KEYS + n), "");
        member.publish();
        member.now += Duration::from_millis(50);
        let mut steps = 0;
        let flow = member.tracker.turn(member.store.cell(), &member.clients, member.now, &mut || {
            steps += 1;
            Continue(())
        });
        assert!(flow.is_continue());
        recounts += usize::from(steps > 2 * KEYS);
    }
    assert_eq!(recounts, 1);
}

#[test]
fn a_large_key_among_many_writes_is_listed_without_a_compaction() {
    let mut member = Member::new();
    for round in 0..2 {
        (0..3000).for_each(|n| member.put(&format!("/app/small/{round}-{n}"), "v"));
        // The sample of the written keys may pick one of them, but not all.
        let large = (0..10).map(|n| format!("/app/blobs/{round}-{n}"));
        large.clone().for_each(|key| member.put(&key, &"v".repeat(10_000)));
        member.turn();
        member.check_exact_tables();
        large.for_each(|key| assert!(sizes(find(&member.report.details.keys, &key))[1] > 10_000));
    }
}

#[test]
fn the_snapshot_that_fills_an_empty_member_is_no_growth() {
    let mut member = Member::new();
    for (key, writes) in [("received", 0), ("missed", 1)] {
        member.put(key, "v");
        member.install();
        member.tracker.note_snapshot();
        member.turn();
        let total = member.report.total;
        assert_eq!((total.objects, total.writes, total.growth_bytes > 0), (1 + writes, writes, writes > 0));
    }
}

#[test]
fn samples_find_the_writers_and_the_hot_key_of_a_busy_store() {
    let mut member = Member::new();
    for n in 0..30_000 {
        let value = if n % 4 == 0 { object("large", 900) } else { object("small", 0) };
        member.put(&format!("/registry/pods/a/p{}", n % 20_000), &value);
        if n % 500 == 499 {
            if n > 15_000 {
                member.put("hot", "");
            }
            member.turn();
        }
    }
    member.check_exact_tables();
    let details = &member.report.details;
    assert_eq!((&*label(&details.keys[0]), rate(&details.keys, "hot")), ("hot", 1.0));
    assert_eq!(rate(&details.kinds, "pods"), 500.0);
    assert_eq!(find(&details.kinds, "pods").most_writes_by, "small");
    let model = member.model(writer);
    for (name, writes_per_sec) in [("large", 125), ("small", 375)] {
        let row = find(&details.writers, name);
        assert_eq!(row.figures, find(&details.kinds_by_writer, &format!("{name}pods")).figures);
        let pairs = sizes(row).into_iter().zip(model[&Some(name.to_owned())]);
        let rates = (rate(&details.writers, name) as u64, writes_per_sec);
        for (estimate, exact) in pairs.chain([rates]) {
            assert!(estimate.abs_diff(exact) < exact / 4, "{name}: {estimate} for {exact}");
        }
    }
}

#[test]
fn foreign_keys_in_the_layout_of_kubernetes_are_not_named() {
    let mut member = Member::new();
    member.put("/registry/payments/host", "10.0.0.1");
    member.put("/registry/com.example/billing/host", r#"{"port":80}"#);
    member.put("/registry/private-prefix/minions/a", &object("w", 0));
    member.put("/tenant/secrets/a/b", ENCRYPTED);
    member.put("/registry/other/a", &object("w", 0));
    member.put("/registry/example.com/widgets/a", ENCRYPTED);
    member.turn();
    let kinds: Vec<_> =
        member.report.kinds_and_other().map(|(kind, figures)| (kind, figures.objects)).collect();
    assert_eq!(kinds, [("example.com/widgets", 1), ("other", 5)]);
    assert_eq!(sizes(find(&member.report.details.kinds, "/tenant/secrets/"))[0], 1);
}

#[test]
fn activity_survives_a_compaction_and_expires_after_an_hour() {
    let mut member = Member::new();
    let activity = |member: &Member| {
        let pods = member.report.kinds.rows[0].1;
        (pods.writes, pods.writes_last_hour, pods.growth_bytes)
    };
    member.put("/registry/pods/a/b", "12345");
    member.turn();
    let size = member.report.total.live_bytes as i64;
    member.put("/registry/pods/a/b", "12");
    member.turn_after(1800);
    member.compact(0);
    member.turn();
    assert_eq!(activity(&member), (2, 2, size - 3));
    member.turn_after(1800);
    assert_eq!(activity(&member), (2, 1, -3));
    member.turn_after(1800);
    assert_eq!(activity(&member), (2, 0, 0));
    assert_eq!(member.now - member.report.growth_since, Duration::from_secs(3303));
}

#[test]
fn rates_cover_ten_seconds_and_fall_to_zero_without_a_write() {
    let mut member = Member::new();
    assert_eq!(member.report.details.total.expect("a total").writes_per_second, None);
    for (turns, writes_per_turn, expected) in [(2, 4, 4.0), (20, 10, 10.0), (5, 0, 5.0), (5, 0, 0.0)] {
        for _ in 0..turns {
            (0..writes_per_turn).for_each(|_| member.put("/apisix/routes/1", ""));
            member.turn();
        }
        assert_eq!(rate(&member.report.details.kinds, "/apisix/routes/"), expected);
    }
    let flow = member.tracker.turn(member.store.cell(), &member.clients, member.now, &mut || Continue(()));
    assert_eq!(flow, Continue(None), "an idle store needs no new report");
}

#[test]
fn a_small_flood_is_listed_and_named_among_larger_kinds() {
    let mut member = Member::new();
    for n in 0..600 {
        member.put(&format!("/registry/k{n}/old/a"), &object("installer", 20_000));
    }
    (0..300).for_each(|n| member.put(&format!("/registry/leases/shop/{n}"), &object("kubelet", 0)));
    member.turn();
    member.turn_after(3600);
    for _ in 0..30 {
        (0..20).for_each(|_| member.put("/registry/leases/shop/0", &object("flooder", 0)));
        member.turn();
    }
    let details = &member.report.details;
    for (rows, name) in [
        (&details.kinds, "leases"),
        (&details.namespaces, "shop"),
        (&details.parts, "leasesshop"),
        (&details.keys, "/registry/leases/shop/0"),
    ] {
        assert_eq!((rate(rows, name), &*find(rows, name).most_writes_by), (20.0, "flooder"), "{name}");
    }
    assert!(details.kinds.len() < 600 && details.kinds.iter().all(|row| !row.most_writes_by.is_empty()));
}

#[test]
fn clients_are_counted_by_prefix_also_when_they_take_turns() {
    let mut member = Member::new();
    for _ in 0..10 {
        for n in 0..1000 {
            member.put_as("patroni", "/service/main/leader");
            member.put_as("apisix", if n % 2 == 0 { "/apisix/routes/1" } else { "/apisix/upstreams/1" });
        }
        member.turn();
    }
    let details = &member.report.details;
    for (rows, name, exact) in [
        (&details.clients, "patroni", 1000.0),
        (&details.clients, "apisix", 1000.0),
        (&details.kinds_by_client, "patroni/service/main/", 1000.0),
        (&details.kinds_by_client, "apisix/apisix/routes/", 500.0),
    ] {
        assert!((rate(rows, name) - exact).abs() < exact * 0.15, "{name}: {}", rate(rows, name));
        assert_eq!(figures(find(rows, name)).objects, None);
    }
}

#[test]
fn a_delete_counts_for_its_client_and_a_late_answer_for_no_kind() {
    let mut member = Member::new();
    (0..3).for_each(|n| member.put(&format!("/jobs/{n}"), ""));
    member.turn();
    member.clients.offer(member.store.revision(), 1, || "late".to_owned());
    member.delete("/jobs/", "/jobs0");
    member.clients.offer(member.store.revision(), 3, || "cleaner".to_owned());
    member.turn();
    let details = &member.report.details;
    assert_eq!((rate(&details.clients, "late"), rate(&details.clients, "cleaner")), (0.5, 1.5));
    assert_eq!(Vec::from_iter(details.kinds_by_client.iter().map(label)), ["cleaner/jobs/"]);
    assert!(figures(&details.kinds_by_client[0]).growth_bytes < Some(0));
}

#[test]
fn a_file_is_counted_with_its_writers_and_largest_keys() {
    let mut member = Member::new();
    (0..500).for_each(|n| member.put(&format!("/registry/pods/a/{n}"), &object("kubelet", n)));
    member.install();
    let Continue(report) = usage::count_once(member.store.cell(), &mut || Continue(())) else {
        panic!("stopped")
    };
    member.check(&report.writers, 200, writer);
    assert_eq!((report.keys.len(), &*label(&report.keys[0])), (200, "/registry/pods/a/499"));
    assert!(report.keys.iter().all(|row| row.most_writes_by == "kubelet"));
    let pods = figures(find(&report.kinds, "pods"));
    assert_eq!((pods.objects, pods.writes_per_second, pods.growth_bytes), (Some(500), None, None));
}

#[test]
fn no_report_is_made_while_missed_writes_await_a_recount() {
    let mut member = Member::new();
    for (key, secs) in [("a", 1), ("b", 0)] {
        member.put(key, "");
        member.compact(0);
        member.turn_after(secs);
        assert_eq!((member.report.revision.get(), member.report.total.objects), (2, 1));
    }
    member.turn();
    assert_eq!(member.report.total.objects, 2);
}

#[test]
fn a_recount_pins_no_view_and_stops_at_once() {
    let mut member = Member::new();
    (0..100).for_each(|_| member.put("a", ""));
    member.publish();
    let (view, mut pauses) = (member.store.cell().load(), 0);
    let holders = Arc::strong_count(&view);
    let flow = Tracker::default().turn(member.store.cell(), &member.clients, Duration::ZERO, &mut || {
        assert_eq!(Arc::strong_count(&view), holders);
        pauses += 1;
        if pauses < 10 { Continue(()) } else { Break(()) }
    });
    assert_eq!((flow, pauses), (Break(()), 10));
}
