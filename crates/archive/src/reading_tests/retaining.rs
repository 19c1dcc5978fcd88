use std::fs;
use std::time::Duration;

use super::*;
use crate::proof::{ProofName, Verdict};
use crate::retention::{self, Files};

impl Cluster {
    /// Applies the retention, and returns the times of the bases that are left.
    fn retain(&self, now: i64, retention_secs: u64) -> Vec<i64> {
        retention::apply(&self.archive, self.timeline, at(now), Duration::from_secs(retention_secs)).unwrap();
        self.catalog().bases.iter().map(|base| base.name.time.duration_since(at(0)).as_secs()).collect()
    }

    /// Stores a verdict on the base of a [`Cluster::steady`] at `secs`.
    fn verdict(&self, secs: i64, verdict: Verdict) {
        let index = Index(secs as u64 / 5);
        self.archive
            .write(self.timeline, &ProofName { time: at(secs + 1), base: index, index, verdict }, b"")
            .unwrap();
    }
}

#[test]
fn every_moment_of_the_retention_stays() {
    let cluster = Cluster::steady(100, &[10, 35, 60, 90]);
    assert_eq!(cluster.retain(100, 1000), [10, 35, 60, 90]);
    assert_eq!(cluster.retain(100, 50), [35, 60, 90]);
    let catalog = cluster.catalog();
    assert_eq!((catalog.pieces[0].name.time, catalog.marks[0].name.time), (at(40), at(35)));
    assert_eq!(cluster.value_at(Moment::Time(at(36))).unwrap(), 35);
    assert_eq!(cluster.value_at(Moment::Time(at(50))).unwrap(), 50);
    assert_eq!(cluster.retain(100_000, 0), [90]);
    assert_eq!(cluster.value_at(Moment::Newest).unwrap(), 100);
}

#[test]
fn the_newest_verified_base_stays_with_the_log_after_it() {
    let cluster = Cluster::steady(100, &[10, 35, 60, 90]);
    cluster.verdict(10, Verdict::Verified);
    cluster.verdict(35, Verdict::Verified);
    assert_eq!(cluster.retain(100, 10), [35, 60, 90]);
    assert_eq!(cluster.catalog().spans().len(), 1);

    cluster.prove().unwrap();
    assert_eq!(cluster.retain(100, 10), [90]);
    let files = Files::list(&cluster.archive, cluster.timeline).unwrap();
    assert_eq!(files.count_and_size_bytes().0, 6, "a base, its mark, two pieces, a table and a proof");
}

#[test]
fn a_base_that_failed_its_proof_replaces_no_older_one() {
    let cluster = Cluster::steady(100, &[10, 35, 60, 90]);
    cluster.verdict(60, Verdict::Damaged);
    cluster.verdict(90, Verdict::Verified);
    assert_eq!(cluster.retain(100, 30), [35, 60, 90]);
}

#[test]
fn a_clock_that_jumps_years_ahead_deletes_nothing() {
    const LATER: i64 = 100_000_000;
    let mut cluster = Cluster::steady(100, &[10, 60]);
    assert_eq!(cluster.retain(LATER, 200), [10, 60]);
    cluster.put(LATER);
    cluster.base(LATER);
    (0..3).for_each(|count| cluster.piece(LATER + count * 10));
    assert_eq!(cluster.retain(LATER + 20, 200), [10, 60, LATER]);
    assert_eq!(cluster.value_at(Moment::Time(at(22))).unwrap(), 20);
}

#[test]
fn an_interrupted_run_is_completed_and_foreign_files_stay() {
    let mut cluster = Cluster::steady(60, &[10, 50]);
    let ours = cluster.timeline;
    cluster.timeline.nonce = 1;
    cluster.base(0);
    let other = std::mem::replace(&mut cluster.timeline, ours);
    let foreign =
        [cluster.piece_at(10).with_file_name("notes.txt"), cluster.base_at(10).with_extension("bak")];
    foreign.iter().for_each(|path| fs::write(path, "").unwrap());
    fs::remove_file(cluster.base_at(10)).unwrap();

    assert_eq!(cluster.retain(60, 10), [50]);
    assert_eq!(cluster.catalog().pieces.len(), 2);
    assert_eq!(Files::list(&cluster.archive, ours).unwrap().delete_all(&cluster.archive).unwrap(), 4);
    assert!(foreign.iter().all(|path| path.exists()));
    assert_eq!(cluster.archive.catalog(other).unwrap().bases.len(), 1);
}
