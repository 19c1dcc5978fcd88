use std::fs;
use std::time::Duration;

use membership::Version;
use proto::etcdserverpb::{AlarmRequest, CompactionRequest};
use proto::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};

use super::*;
use crate::{ChoiceError, Finishing, choose, export, open_snapshot};

fn nearest(result: Result<i64, Error>) -> [Option<Moment>; 2] {
    match result {
        Err(Error::Choice(ChoiceError::NotCovered { before, after, .. })) => [before, after],
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_time_and_revision_gives_the_last_put_before_it() {
    let cluster = Cluster::steady(60, &[10, 35]);
    for secs in [10, 14, 15, 20, 21, 34, 35, 36, 59, 60] {
        assert_eq!(cluster.value_at(Moment::Time(at(secs))).unwrap(), secs / 5 * 5);
    }
    for number in [3, 4, 7, 8, 9, 13] {
        assert_eq!(cluster.value_at(Moment::Revision(revision(number))).unwrap(), (number as i64 - 1) * 5);
    }
    assert_eq!(cluster.value_at(Moment::Newest).unwrap(), 60);
    assert_eq!(nearest(cluster.value_at(Moment::Time(at(9)))), [None, Some(Moment::Time(at(10)))]);
    assert_eq!(nearest(cluster.value_at(Moment::Time(at(61)))), [Some(Moment::Time(at(60))), None]);
}

#[test]
fn an_idle_cluster_is_covered_by_its_empty_pieces() {
    let mut cluster = Cluster::steady(20, &[10]);
    (30..=80).step_by(10).for_each(|secs| cluster.piece(secs));
    cluster.put(85);
    cluster.piece(90);
    let (mut restored, _scratch) = cluster.restore(Moment::Time(at(66))).unwrap();
    assert_eq!((values(&mut restored.replay)["k"].as_str(), restored.time), ("20", Some(at(20))));
    assert_eq!(restored.notes, [""; 0]);
}

#[test]
fn a_missing_piece_is_a_gap_until_the_next_base() {
    let cluster = Cluster::steady(80, &[10, 45]);
    fs::remove_file(cluster.piece_at(30)).unwrap();
    let spans: Vec<_> = cluster.catalog().spans().iter().map(|span| (span.from, span.to)).collect();
    assert_eq!(spans, [(at(10), at(20)), (at(45), at(80))]);
    assert_eq!(
        nearest(cluster.value_at(Moment::Time(at(42)))),
        [20, 45].map(|it| Some(Moment::Time(at(it))))
    );
    let revisions = [5, 10].map(|it| Some(Moment::Revision(revision(it))));
    assert_eq!(nearest(cluster.value_at(Moment::Revision(revision(6)))), revisions);

    fs::remove_file(cluster.piece_at(70)).unwrap();
    let (mut restored, _scratch) = cluster.restore(Moment::Newest).unwrap();
    assert_eq!(values(&mut restored.replay)["k"], "60");
    assert!(restored.notes[0].contains("entry 13 is missing"), "{:?}", restored.notes);
}

#[test]
fn writes_without_an_exact_time_are_left_out() {
    let mut cluster = Cluster::steady(20, &[10]);
    cluster.put(500);
    cluster.stamps[4].since = at(22);
    cluster.piece(500);
    for (secs, notes) in [(21, 0), (300, 1)] {
        let (mut restored, _scratch) = cluster.restore(Moment::Time(at(secs))).unwrap();
        assert_eq!((values(&mut restored.replay)["k"].as_str(), restored.notes.len()), ("20", notes));
    }
}

#[test]
fn entries_come_once_each_and_with_their_times() {
    let cluster = Cluster::steady(400, &[]);
    [(26, 2, 5), (47, 5, 9), (48, 1, 9)]
        .into_iter()
        .for_each(|it| cluster.overlapping_piece(it.0, it.1, it.2));
    let catalog = cluster.catalog();
    let read = cluster.archive.entries(&catalog, Index(2)).until(Index(75)).map(Result::unwrap);
    let expected = (1..75).map(|at| (cluster.log[at].clone(), cluster.stamps[at].time));
    assert!(read.map(|timed| (timed.entry, timed.time)).eq(expected));
}

#[test]
fn a_damaged_piece_is_replaced_by_others_or_named() {
    let cluster = Cluster::steady(60, &[10]);
    damage(cluster.piece_at(40));
    for moment in [Moment::Newest, Moment::Time(at(36)), Moment::Time(at(41))] {
        assert!(cluster.value_at(moment).unwrap_err().to_string().contains("-7-8-"), "{moment}");
    }
    assert!(
        matches!(cluster.value_at(Moment::Newest), Err(Error::LogEnds { revision, .. }) if revision.get() == 7)
    );
    assert_eq!(cluster.value_at(Moment::Revision(revision(7))).unwrap(), 30);

    cluster.overlapping_piece(37, 6, 7);
    cluster.overlapping_piece(47, 8, 9);
    assert_eq!(cluster.value_at(Moment::Newest).unwrap(), 60);
    assert_eq!(cluster.value_at(Moment::Time(at(39))).unwrap(), 35);
}

#[test]
fn an_older_base_replaces_a_damaged_one() {
    let cluster = Cluster::steady(60, &[10, 40]);
    damage(cluster.base_at(40));
    let (mut restored, scratch) = cluster.restore(Moment::Newest).unwrap();
    assert_eq!(values(&mut restored.replay)["k"], "60");
    assert_eq!(restored.compared.map(|mark| mark.time), Some(at(40)));
    assert!(restored.notes[0].ends_with("took its place"), "{:?}", restored.notes);
    drop((restored, scratch));

    fs::write(cluster.base_at(10), "").unwrap();
    assert!(matches!(cluster.value_at(Moment::Newest), Err(Error::Damaged { .. })));
}

#[test]
fn a_replay_that_differs_from_the_last_mark_fails() {
    let mut cluster = Cluster::steady(30, &[10]);
    cluster.mark(31, |digest| digest.users ^= 1);
    cluster.put(35);
    cluster.piece(40);
    for moment in [Moment::Newest, Moment::Revision(revision(8))] {
        assert!(matches!(cluster.value_at(moment), Err(Error::Mismatch { parts, .. }) if parts == ["users"]));
    }
    assert_eq!(cluster.value_at(Moment::Time(at(29))).unwrap(), 25);
}

#[test]
fn the_user_chooses_among_timelines_unless_only_one_fits() {
    let lost = Cluster::steady(60, &[10]).catalog();
    let mut fresh = Cluster::new();
    fresh.timeline.began = at(100);
    fresh.put(100);
    fresh.piece(100);
    let without_base = fresh.catalog();
    fresh.base(105);
    let (week, both) = (Duration::from_secs(7 * 86400), [lost.clone(), fresh.catalog()]);

    assert!(
        matches!(choose(&both, None, Moment::Newest, week), Err(ChoiceError::Several(it)) if it.len() == 2)
    );
    assert_eq!(choose(&both, Some(lost.timeline), Moment::Newest, week), Ok(&lost));
    assert_eq!(choose(&both, None, Moment::Time(at(30)), week), Ok(&lost));
    assert_eq!(choose(&both, None, Moment::Newest, Duration::from_secs(10)), Ok(&both[1]));
    let [before, after] = [60, 105].map(|secs| Some(Moment::Time(at(secs))));
    let wanted = Moment::Time(at(80));
    assert_eq!(choose(&both, None, wanted, week), Err(ChoiceError::NotCovered { wanted, before, after }));
    assert_eq!(choose(&[lost.clone(), without_base], None, Moment::Newest, week), Ok(&lost));
}

#[test]
fn an_export_is_a_snapshot_without_alarms_or_a_downgrade() {
    let mut cluster = Cluster::steady(20, &[10]);
    cluster.commit(21, Command::Compaction(CompactionRequest { revision: 3, physical: false }));
    cluster.commit(22, Command::ClusterVersionSet(ClusterVersionSetRequest { ver: "3.7.0".to_owned() }));
    cluster.commit(
        23,
        Command::DowngradeInfoSet(DowngradeInfoSetRequest { enabled: true, ver: "3.6.0".to_owned() }),
    );
    cluster.commit(24, Command::Alarm(AlarmRequest { action: 1, member_id: 1, alarm: 1 }));
    cluster.piece(30);
    let keys = cluster.state.hash(&mut || ()).unwrap();
    let exported = |name: &str, finishing| {
        let (target, (restored, scratch)) = (cluster.dir.path().join(name), cluster.restore(Moment::Newest)?);
        with_run(|run| export(restored.replay, scratch, finishing, &target, run))?;
        let scratch = Scratch::create(&cluster.dir.path().join("opened"))?;
        with_run(|run| open_snapshot(name, fs::File::open(target).unwrap(), None, &scratch, run))
    };

    let mut plain = exported("plain", Finishing::default()).unwrap();
    assert_eq!(plain.hash(&mut || ()).unwrap(), keys);
    assert!(plain.cluster().downgrade().is_none_or(|downgrade| !downgrade.enabled));
    let tx = plain.commit().unwrap();
    assert_eq!(storage::pairs(&tx, storage::Bucket::Alarm).unwrap(), []);
    assert_eq!(storage::storage_version(&tx).unwrap(), Some(Version::new(3, 7)));

    let (revision, version) = (Some(revision(1000)), Some(Version::new(3, 6)));
    let mut raised = exported("raised", Finishing { revision, version }).unwrap();
    assert_eq!((Some(raised.revision()), raised.view().compact_revision()), (revision, revision));
    assert_eq!(values(&mut raised)["k"], "20");
    assert_eq!(storage::storage_version(&raised.commit().unwrap()).unwrap(), version);
    assert_eq!(raised.cluster().version(), version);

    let before = fs::read(cluster.dir.path().join("raised")).unwrap();
    assert!(matches!(exported("raised", Finishing::default()), Err(Error::Io { .. })));
    assert_eq!(fs::read(cluster.dir.path().join("raised")).unwrap(), before);
    assert!(!cluster.dir.path().join("restored").exists());
}

#[test]
fn a_scratch_file_replaces_a_leftover_but_not_one_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("scratch");
    fs::write(&path, "left").unwrap();
    let scratch = Scratch::create(&path).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"");
    assert!(Scratch::create(&path).is_err() && path.exists());
    assert!(matches!(scratch.clear_for(u64::MAX), Err(Error::NoRoom { .. })));
}
