use blobs::{Blob, Blobs, Directory};
use jiff::Timestamp;
use membership::ClusterId;
use mvcc::Revision;
use raft::{Index, Term};

use super::*;
use crate::{Encoding, Timeline};

const CLUSTER: ClusterId = ClusterId(0xcdf8);
const SIZE_BYTES: u64 = 4;

fn time(secs: i64) -> Timestamp {
    Timestamp::from_second(secs).unwrap()
}

fn timeline(began: i64) -> Timeline {
    Timeline { began: time(began), cluster_id: CLUSTER, nonce: 0 }
}

fn position(term: u64, index: u64, revision: u64) -> Position {
    Position { index: Index(index), term: Term(term), revision: Revision::new(revision).unwrap() }
}

fn name(member: &str, secs: i64, index: u64) -> SnapshotName {
    SnapshotName {
        series: "etcd-snapshot".parse().unwrap(),
        member: member.to_owned(),
        time: time(secs),
        timeline: timeline(0),
        position: position(5, index, index / 2),
        size_bytes: SIZE_BYTES,
        encoding: Encoding::PLAIN,
    }
}

fn listing(names: &[SnapshotName]) -> Listing {
    Listing::of(names.iter().map(|name| Blob { name: name.to_string(), size_bytes: SIZE_BYTES }).collect())
}

/// Returns the times of the snapshots that retention deletes.
fn outdated(names: &[SnapshotName], keep: usize) -> Vec<i64> {
    let (listing, series) = (listing(names), "etcd-snapshot".parse().unwrap());
    listing.outdated(&series, timeline(0), keep).iter().map(|it| it.name.time.as_second()).collect()
}

#[test]
fn any_member_name_gives_a_file_name_that_parses() {
    let encoding = Encoding { is_compressed: true, is_encrypted: true };
    let plain = SnapshotName { encoding, ..name("cp-1", 1798027200, 100) };
    let text = "etcd-snapshot-cp_1-1798027200-19700101T000000Z-cdf8-0000-5-100-50-4.db.zst.age";
    assert_eq!(plain.to_string(), text);
    for member in ["", "../../etc", "a b\n\x1b[2J", "nœud-1", &"x".repeat(300)] {
        let text = SnapshotName { member: member.to_owned(), ..plain.clone() }.to_string();
        assert!(text.len() < 200 && text.bytes().all(|it| it.is_ascii_graphic() && it != b'/'), "{text}");
        let parsed = SnapshotName::parse(&text).unwrap();
        assert_eq!(SnapshotName { member: plain.member.clone(), ..parsed }, plain);
    }
    for series in ["", "-x", ".x", "a/b", "a b", &"x".repeat(65)] {
        assert!(series.parse::<Series>().is_err(), "{series}");
    }
}

#[test]
fn retention_counts_across_members_and_spares_everything_else() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Directory::new(dir.path());
    let own = [name("old-name", 10, 100), name("new-name", 20, 200), name("replacement", 30, 300)];
    let series = |text: &str| SnapshotName { series: text.parse().unwrap(), ..name("snapshot-a", 1, 10) };
    let spared = [
        series("on-demand").to_string(),
        series("etcd").to_string(),
        series("etcd-snapshot-weekly").to_string(),
        SnapshotName { timeline: timeline(1), ..name("a", 2, 20) }.to_string(),
        format!("{}.bak", name("a", 3, 30)),
        format!("copy/{}", name("a", 4, 40)),
        "etcd-snapshot-k3s-node-1698030901".to_owned(),
    ];
    for name in own.iter().map(ToString::to_string).chain(spared) {
        blobs.put(&name, "data".into()).unwrap();
    }
    let listing = Listing::read(&blobs).unwrap();
    assert_eq!(listing.outdated_by(&own[2], 1), [own[0].to_string(), own[1].to_string()]);
    assert_eq!(listing.outdated_by(&own[2], 2), [own[0].to_string()]);
    assert!(listing.outdated_by(&own[2], 0).is_empty());
}

#[test]
fn two_uploads_for_one_slot_count_once() {
    let names = [name("a", 10, 100), name("a", 20, 200), name("b", 20, 201), name("a", 30, 300)];
    assert!(outdated(&names, 3).is_empty());
    assert_eq!(outdated(&names, 1), [10, 20, 20]);
}

#[test]
fn neither_a_wrong_clock_nor_a_lagging_member_displaces_newer_data() {
    let ahead = [name("a", 9_000_000, 100), name("a", 20, 200), name("a", 30, 300)];
    assert_eq!(outdated(&ahead, 2), [9_000_000]);
    let behind = [name("a", 20, 200), name("a", 30, 300), name("a", 1, 400)];
    assert_eq!(outdated(&behind, 2), [20]);
    let lagging = [name("a", 20, 200), name("a", 30, 300), name("b", 40, 100), name("b", 50, 100)];
    assert_eq!(outdated(&lagging, 2), [40, 50]);
    let idle = [name("a", 9_000_000, 100), name("a", 20, 100)];
    assert!(listing(&idle).outdated_by(&idle[1], 1).is_empty());
}

#[test]
fn a_file_that_was_cut_off_does_not_replace_the_last_whole_one() {
    let cut_off = SnapshotName { size_bytes: SIZE_BYTES + 1, ..name("a", 30, 300) };
    assert_eq!(outdated(&[name("a", 10, 100), name("a", 20, 200), cut_off], 1), [10]);
}

#[test]
fn a_timeline_ends_when_the_cluster_cannot_have_come_from_its_last_snapshot() {
    let listing = listing(&[name("a", 10, 100), name("a", 20, 1000)]);
    let timeline_at = |position| listing.timeline_for(CLUSTER, position, time(30));
    assert_eq!(timeline_at(position(5, 1000, 500)), timeline(0));
    assert_eq!(timeline_at(position(6, 1100, 600)), timeline(0));
    let other_lives = [
        ("the revision went back", position(5, 2000, 499)),
        ("the index went back", position(5, 999, 500)),
        ("a busy new cluster", position(2, 9000, 8000)),
        ("a restore that raised the revision", position(5, 2000, 1_000_000_500)),
        ("a recovery", position(7, 1_000_001_000, 1_000_000_500)),
    ];
    for (case, position) in other_lives {
        assert_eq!(timeline_at(position), timeline(30), "{case}");
    }
    assert_eq!(listing.continued(ClusterId(1), position(6, 1100, 600)), None);
}

#[test]
fn an_ended_timeline_stays_ended_although_its_clock_was_ahead() {
    let lost = SnapshotName { timeline: timeline(9_000_000), ..name("a", 9_000_000, 1000) };
    let new = listing(std::slice::from_ref(&lost)).timeline_for(CLUSTER, position(5, 10, 5), time(30));
    let both = listing(&[lost, SnapshotName { timeline: new, ..name("a", 30, 10) }]);
    assert_eq!(both.continued(CLUSTER, position(5, 4000, 2000)), Some(new));
}

#[test]
fn schedules_take_what_k3s_takes() {
    let now: Timestamp = "2026-12-23T04:10:20.5Z".parse().unwrap();
    let cases = [
        ("0 */12 * * *", "2026-12-23T00:00:00Z", "2026-12-23T12:00:00Z"),
        ("5/15 ? ? * ?", "2026-12-23T04:05:00Z", "2026-12-23T04:20:00Z"),
        ("30 2 * jan-Dec SUN", "2026-12-20T02:30:00Z", "2026-12-27T02:30:00Z"),
        ("0 0 1 * 4", "2026-12-17T00:00:00Z", "2026-12-24T00:00:00Z"),
        ("*/10 * * * * *", "2026-12-23T04:10:20Z", "2026-12-23T04:10:30Z"),
        ("@daily", "2026-12-23T00:00:00Z", "2026-12-24T00:00:00Z"),
        ("@every 1h30m", "2026-12-23T03:00:00Z", "2026-12-23T04:30:00Z"),
        ("@every 1s", "2026-12-23T04:10:20Z", "2026-12-23T04:10:21Z"),
    ];
    for (text, latest, next) in cases {
        let schedule: Schedule = format!("CRON_TZ=UTC {text}").parse().unwrap();
        assert_eq!(
            (schedule.latest(now), schedule.after(now)),
            (latest.parse().ok(), next.parse().ok()),
            "{text}"
        );
    }
    let bad =
        ["", "daily", "@reboot", "@every", "@every 0s", "@every -1h", "60 * * * *", "0 0 30 2 *", "TZ=UTC"];
    for text in bad.into_iter().chain(["TZ=No/Where @daily", "* * * * * * *", "*/0 * * * *"]) {
        assert!(text.parse::<Schedule>().is_err(), "{text}");
    }
}
