//! What `plan` restores, withholds and reports.

use std::path::Path;
use std::sync::Arc;

use apply::Command;
use auth::Caller;
use bytes::Bytes;
use disk::{Capacity, Disk, LockKind, OpenMode};
use golang::json::Json;
use prost::Message;
use proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest,
};
use storage::Bucket;

use super::member::{Dir, IDS, Member, PAGE_BYTES, Writer, options, paths, put_request, update};
use crate::{Diagnosis, Error, Fate, Options, Others, Report};

const BOTH: [Writer; 2] = [Writer::Kelson, Writer::Etcd];

pub fn fate(report: &Report, key: &str) -> Option<Fate> {
    report.keys.get(key.as_bytes()).copied()
}

fn base64(text: &str) -> String {
    Json::Bytes(Bytes::copy_from_slice(text.as_bytes())).to_string()
}

pub fn with_backup(dir: &Dir, backup: &[u8]) -> Options {
    dir.disk.write(Path::new("/backup"), backup).unwrap();
    Options { backup: Some("/backup".into()), ..options() }
}

pub fn add_accounts(member: &mut Member) {
    for name in ["root", "alice", "bob"] {
        let hashed_password = "aGFz".repeat(40);
        let user = AuthUserAddRequest { name: name.into(), hashed_password, ..Default::default() };
        member.propose(Command::Auth(user.into()));
    }
    member.propose(Command::Auth(AuthRoleAddRequest { name: "root".into() }.into()));
    member
        .propose(Command::Auth(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }.into()));
}

fn enable_auth(member: &mut Member) {
    add_accounts(member);
    member.propose(Command::Auth(AuthEnableRequest {}.into()));
    member.caller = Caller { user: "root".into(), auth_revision: 100 };
}

/// Zeroes the log record that contains `text`.
pub fn punch_hole(dir: &Dir, text: &str) {
    let (segment, offset) = dir.locate_in_log(text);
    dir.change(&segment, |bytes| bytes[offset - 20..offset + 30].fill(0));
}

fn is_auth_on(dir: &Dir) -> bool {
    storage::pairs(&dir.open().begin_read(), Bucket::Auth).unwrap().contains(&(b"authEnabled", &[1]))
}

/// Returns a directory with 40 keys, whose log has none of them.
pub fn purged(writer: Writer) -> Dir {
    let mut member = Member::new(writer);
    member.fill("k", 40);
    member.purge();
    member.stop()
}

#[test]
fn an_intact_directory_is_left_alone() {
    for writer in BOTH {
        let mut member = Member::new(writer);
        member.fill("k", 20);
        member.delete("k03");
        member.compact();
        member.fill("k", 5);
        for dir in [member.stop(), purged(writer)] {
            dir.disk.start_recording();
            assert!(dir.recover_with(&options()).unwrap().is_none());
            assert_eq!(dir.disk.op_count(), 0);
        }
    }
}

#[test]
fn a_complete_log_replaces_the_file_and_the_revision_is_raised() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 20);
    member.delete("k07");
    let dir = member.stop();
    dir.disk.remove_file(&paths().database()).unwrap();
    let report = dir.recover();
    assert_eq!((dir.stored(), report.whole_keys, report.revision), (dir.keys.clone(), 19, 22));
    let compactions = storage::compactions(&dir.open().begin_read()).unwrap();
    assert_eq!(compactions.scheduled.unwrap().get(), 1_000_000_022);
    let snapshot = wal::valid_snapshots(&dir.disk, &paths().wal_dir).unwrap().pop().unwrap();
    assert_eq!(wal::read(&dir.disk, &paths().wal_dir, snapshot.id()).unwrap().metadata, IDS.encode_to_vec());
    assert!(dir.recover_with(&options()).unwrap().is_none());
}

#[test]
fn a_lost_page_is_reproduced_from_a_purged_log() {
    for writer in BOTH {
        let mut member = Member::new(writer);
        member.fill("old", 10);
        member.purge();
        member.fill("k", 15);
        member.propose(update("old03", 5, "swapped"));
        member.keys.insert("old03".into(), "swapped".into());
        member.propose(update("old04", 5, "refused"));
        member.delete("old05");
        member.fill("later", 15);
        let dir = member.stop();
        dir.zero_free_pages();
        dir.zero_page(dir.locate("swapped").0);
        let report = dir.recover();
        assert_eq!(dir.stored(), dir.keys);
        assert!(report.restored_by_replay > 0 && report.lost_revisions.is_empty(), "{report}");
    }
}

#[test]
fn the_log_corrects_a_value_that_has_no_checksum() {
    for is_purged in [false, true] {
        let mut member = Member::new(Writer::Etcd);
        if is_purged {
            member.purge();
        }
        member.fill("k", 20);
        let dir = member.stop();
        let (_, offset) = dir.locate("k12-v");
        dir.change(&paths().database(), |bytes| bytes[offset + 20] ^= 4);
        assert!(dir.recover().findings[0].ends_with("records of k12"));
        assert_eq!(dir.stored(), dir.keys);
    }
}

#[test]
fn a_member_record_with_a_changed_id_is_taken_from_the_snap_file() {
    let dir = purged(Writer::Etcd);
    dir.change(&paths().database(), |bytes| {
        let ids = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(br#"{"id":1,"#));
        ids.collect::<Vec<_>>().into_iter().for_each(|at| bytes[at + 6] = b'3');
    });
    dir.recover();
    assert!(
        storage::pairs(&dir.open().begin_read(), Bucket::Members).unwrap()[0].1.starts_with(br#"{"id":1,"#)
    );
}

#[test]
fn a_lost_page_without_copies_is_reported_as_a_range() {
    for writer in BOTH {
        let dir = purged(writer);
        dir.zero_free_pages();
        dir.zero_page(dir.locate("k20-").0);
        let (report, stored) = (dir.recover(), dir.stored());
        let [(first, Some(last))] = report.lost_revisions[..] else { panic!("{report}") };
        // Key n was written at revision n + 2.
        let kept = dir.keys.clone().into_iter().zip(2..).filter(|(_, at)| !(first..=last).contains(at));
        assert_eq!(stored, kept.map(|(pair, _)| pair).collect());
        assert!(!stored.contains_key("k20"));
        assert_eq!((report.doubtful_keys, report.whole_keys), (first - 2, 41 - last));
    }
}

/// Below the compact revision, the state for a replay is gone.
#[test]
fn the_log_names_the_keys_of_a_compacted_page() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("old", 3);
    member.purge();
    member.fill("k", 30);
    member.delete("k14");
    member.fill("later", 3);
    member.compact();
    let dir = member.stop();
    dir.zero_free_pages();
    dir.zero_page(dir.locate("k13-").0);
    let (report, stored) = (dir.recover(), dir.stored());
    let lost = dir.keys.keys().filter(|key| !stored.contains_key(*key));
    assert_eq!(report.keys, lost.map(|key| (Bytes::from(key.clone()), Fate::Lost)).collect());
    assert!(dir.export().contains(&base64(&dir.keys["k13"])));
}

#[test]
fn a_damaged_page_names_its_keys_and_their_older_values_are_withheld() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 20);
    member.put("k01", "second value");
    member.delete("k02");
    member.fill("later", 20);
    member.purge();
    let dir = member.stop();
    dir.zero_free_pages();
    let (page, offset) = dir.locate("second value");
    assert_eq!(dir.locate("k02").0, page);
    dir.change(&paths().database(), |bytes| bytes[offset..offset + 3].fill(b'#'));
    let report = dir.recover();
    assert_eq!(
        [fate(&report, "k01"), fate(&report, "k02")],
        [Some(Fate::Lost), Some(Fate::Deleted)],
        "{report}"
    );
    assert!(dir.stored().iter().all(|(key, value)| dir.keys.get(key) == Some(value)));
    assert!(dir.export().contains(&format!(r#""kind":"outdated","revision":3,"key":{}"#, base64("k01"))));
}

#[test]
fn free_pages_restore_records_above_the_compact_revision() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 14);
    member.pin();
    member.fill("later", 14);
    member.purge();
    let dir = member.stop();
    dir.zero_page(dir.locate("k13-").0);
    let report = dir.recover();
    assert!(report.restored_from_copies > 0, "{report}");
    assert!(dir.stored().contains_key("k13"));
}

/// The secret survives in a free page after its tombstone was compacted.
#[test]
fn a_deleted_key_in_a_free_page_is_exported_and_not_revived() {
    for writer in BOTH {
        let mut member = Member::new(writer);
        member.fill("a", 15);
        member.put("secret", "revoked password");
        member.fill("b", 15);
        member.pin();
        member.delete("secret");
        member.fill("c", 2);
        member.compact();
        member.purge();
        let dir = member.stop();
        for page in [dir.locate("a14-").0, dir.locate("b0-").0] {
            dir.zero_page(page);
        }
        let report = dir.recover();
        assert!(!dir.stored().contains_key("secret"));
        assert_eq!(fate(&report, "secret"), Some(Fate::LostOrDeleted));
        assert!(dir.export().contains(&base64("revoked password")));
        assert_eq!(report.doubtful_keys, 0);
    }
}

#[test]
fn a_backup_restores_compacted_records_only_if_it_is_newer_than_the_compaction() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 30);
    let early = member.database();
    member.delete("k14");
    let late = member.database();
    member.compact();
    member.fill("later", 3);
    member.purge();
    let dir = member.stop();
    dir.zero_free_pages();
    for page in [dir.locate("k13-").0, dir.locate("k15-").0] {
        dir.zero_page(page);
    }
    let disk: Arc<dyn Disk> = Arc::new(dir.disk.clone());
    let report = match crate::plan(&disk, &with_backup(&dir, &early), &|_, _, _| {}).unwrap() {
        Diagnosis::Damaged(plan) => plan.report.clone(),
        Diagnosis::Intact(_) => panic!("no damage was found"),
    };
    assert_eq!([fate(&report, "k13"), fate(&report, "k14")], [Some(Fate::LostOrDeleted); 2]);
    dir.recover_with(&with_backup(&dir, &late)).unwrap();
    assert_eq!(dir.stored(), dir.keys);
}

#[test]
fn the_log_continues_a_backup_but_not_a_foreign_one() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 10);
    member.purge();
    member.fill("before", 2);
    let backup = member.database();
    member.fill("after", 5);
    let dir = member.stop();
    dir.zero_page(dir.locate("after2-").0);
    let mut stranger = Member::new(Writer::Kelson);
    stranger.fill("x", 12);
    let refused = dir.recover_with(&with_backup(&dir, &stranger.database()));
    assert!(matches!(refused, Err(Error::Backup { .. })));
    dir.disk.remove_file(&paths().database()).unwrap();
    dir.recover_with(&with_backup(&dir, &backup)).unwrap();
    assert_eq!(dir.stored(), dir.keys);
}

#[test]
fn entries_after_a_hole_are_exported_and_not_applied() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 5);
    let keys = member.keys.clone();
    for (key, value) in [("a", "in the hole"), ("b", "unverified"), ("k01", "after the hole")] {
        member.only_log(Command::Put(put_request(key, value)));
    }
    let dir = member.stop();
    let (segment, offset) = dir.locate_in_log("in the hole");
    dir.change(&segment, |bytes| bytes[offset - 50..offset + 30].fill(0));
    let report = dir.recover();
    assert_eq!(dir.stored(), keys);
    assert_eq!([fate(&report, "b"), fate(&report, "k01")], [Some(Fate::LostOrDeleted), Some(Fate::Outdated)]);
    assert_eq!((report.applied_index, report.last_index), (6, 9));
    assert!(dir.export().contains(&base64("after the hole")));
}

#[test]
fn a_condition_on_a_lost_key_is_not_guessed() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 40);
    member.purge();
    member.only_log(update("k20", 0, "created twice"));
    member.only_log(update("k39", 41, "updated"));
    let dir = member.stop();
    dir.zero_free_pages();
    dir.zero_page(dir.locate("k20-").0);
    let (report, stored) = (dir.recover(), dir.stored());
    assert_eq!((stored.get("k20"), &stored["k39"][..]), (None, "updated"));
    assert_eq!(fate(&report, "k20"), Some(Fate::LostOrDeleted));
}

#[test]
fn a_key_of_a_revoked_lease_is_not_revived() {
    let mut member = Member::new(Writer::Kelson);
    member.propose(Command::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 }));
    member.propose(Command::Put(PutRequest { lease: 7, ..put_request("lock", "held") }));
    member.fill("a", 15);
    member.propose(Command::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    member.fill("b", 15);
    member.purge();
    let dir = member.stop();
    dir.zero_free_pages();
    dir.zero_page(dir.locate("lock").0);
    assert_eq!(fate(&dir.recover(), "lock"), Some(Fate::Deleted));
    assert!(!dir.stored().contains_key("lock"));
}

#[test]
fn lost_meta_pages_and_a_lost_log_cost_nothing() {
    for writer in BOTH {
        let dir = purged(writer);
        (0..2).for_each(|page| dir.zero_page(page));
        dir.disk.remove_dir_all(&paths().wal_dir).unwrap();
        dir.recover();
        assert_eq!(dir.stored(), dir.keys);
    }
}

#[test]
fn lost_users_stop_the_recovery_unless_a_backup_has_them() {
    let mut member = Member::new(Writer::Kelson);
    enable_auth(&mut member);
    let backup = member.database();
    member.purge();
    member.fill("k", 3);
    let dir = member.stop();
    dir.zero_page(dir.locate("alice").0);
    assert!(matches!(dir.recover_with(&options()), Err(Error::AuthLost)));
    dir.recover_with(&with_backup(&dir, &backup)).unwrap();
    assert_eq!(dir.stored(), dir.keys);
    let tx = dir.open().begin_read();
    assert_eq!(storage::pairs(&tx, Bucket::AuthUsers).unwrap().len(), 3);
    assert!(is_auth_on(&dir));
}

#[test]
fn entries_after_a_hole_keep_authentication_from_being_turned_off() {
    // Either the entry that enables authentication is readable, or only a user's later write.
    for is_enabling_lost in [false, true] {
        let mut member = Member::new(Writer::Kelson);
        member.fill("k", 5);
        let early = member.database();
        member.fill("hole", 3);
        enable_auth(&mut member);
        let late = member.database();
        if is_enabling_lost {
            member.purge();
            member.fill("later", 2);
        }
        let dir = member.stop();
        dir.disk.remove_file(&paths().database()).unwrap();
        if !is_enabling_lost {
            punch_hole(&dir, "hole0-");
        }
        assert!(matches!(dir.recover_with(&options()), Err(Error::AuthLost)));
        assert!(matches!(dir.recover_with(&with_backup(&dir, &early)), Err(Error::AuthLost)));
        dir.recover_with(&with_backup(&dir, &late)).unwrap();
        assert!(is_auth_on(&dir));
    }
}

#[test]
fn a_damaged_root_page_keeps_authentication_from_being_turned_off() {
    for writer in BOTH {
        let mut member = Member::new(writer);
        member.fill("k", 5);
        let early = member.database();
        enable_auth(&mut member);
        let dir = member.stop();
        dir.disk.remove_dir_all(&paths().wal_dir).unwrap();
        let root = dir.root_page();
        dir.change(&paths().database(), |bytes| bytes[root * PAGE_BYTES..][..16].fill(0));
        assert!(matches!(dir.recover_with(&options()), Err(Error::AuthLost)));
        assert!(matches!(dir.recover_with(&with_backup(&dir, &early)), Err(Error::AuthLost)));

        // Now no source shows that authentication was on.
        dir.zero_page(root);
        let report = dir.recover().to_string();
        assert!(report.contains("may be lost. Authentication will be OFF"), "{report}");
    }
}

#[test]
fn a_certificate_name_does_not_stop_the_recovery_and_a_lost_role_is_reported() {
    let mut member = Member::new(Writer::Etcd);
    member.caller = Caller { user: "kube-apiserver".into(), auth_revision: 1 };
    member.fill("k", 8);
    member.propose(Command::Auth(AuthRoleAddRequest { name: "reader".into() }.into()));
    let dir = member.stop();
    dir.disk.remove_file(&paths().database()).unwrap();
    punch_hole(&dir, "k3-");
    let report = dir.recover().to_string();
    assert!(report.contains("passwords after log entry 4 are lost"), "{report}");
    assert!(report.contains("3 keys are kept, of which any may be outdated"), "{report}");
}

#[test]
fn the_empty_file_of_a_failed_start_counts_as_missing() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 10);
    let backup = member.database();
    member.fill("later", 5);
    let dir = member.stop();
    punch_hole(&dir, "k3-");
    dir.disk.remove_file(&paths().database()).unwrap();
    let file = dir.disk.open(&paths().database(), OpenMode::Create).unwrap();
    let db = bolt::Db::open(
        file,
        bolt::Options { layout: bolt::Layout::Flat, reserve_bytes: 1 << 24, ..Default::default() },
    )
    .unwrap();
    let mut tx = db.begin_write().unwrap();
    storage::Buckets::open(&mut tx).unwrap();
    tx.commit().unwrap();
    drop(db);
    let report = dir.recover_with(&with_backup(&dir, &backup)).unwrap().unwrap();
    assert!(report.findings[0].ends_with("counts as missing"), "{report}");
    assert_eq!(dir.stored(), dir.keys);
}

#[test]
fn a_backup_after_a_lossy_recovery_is_explained_and_the_recovery_can_be_redone() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 40);
    let backup = member.database();
    member.purge();
    let dir = member.stop();
    dir.zero_free_pages();
    dir.zero_page(dir.locate("k20-").0);
    let report = dir.recover();
    let kept = format!("{} keys are kept, of which {} may be", dir.stored().len(), report.doubtful_keys);
    assert!(dir.stored() != dir.keys && report.to_string().contains(&kept), "{report}");
    let (disk, options): (Arc<dyn Disk>, _) = (Arc::new(dir.disk.clone()), with_backup(&dir, &backup));
    let Ok(Diagnosis::Intact(report)) = crate::plan(&disk, &options, &|_, _, _| {}) else {
        panic!("the result is not intact")
    };
    assert!(report.notes[0].starts_with("the backup was not used"));
    assert!(report.notes[0].contains("cp -a /data/member.before-recover /data/member,"));
    disk.rename(&paths().member_dir(), Path::new("/data/away")).unwrap();
    disk.rename(Path::new("/data/member.before-recover"), &paths().member_dir()).unwrap();
    dir.recover_with(&options).unwrap();
    assert_eq!(dir.stored(), dir.keys);
}

#[test]
fn a_file_without_a_state_is_not_called_missing() {
    let dir = purged(Writer::Etcd);
    dir.disk.remove_dir_all(&paths().wal_dir).unwrap();
    dir.change(&paths().database(), |bytes| bytes.fill(0));
    assert!(matches!(dir.recover_with(&options()), Err(Error::NoState(_))));
}

#[test]
fn other_voters_are_removed_only_on_request() {
    let mut member = Member::of_cluster(Writer::Kelson, 3);
    member.fill("k", 3);
    let dir = member.stop();
    dir.disk.create_dir_all(&paths().wal_dir.join(wal::REPAIR_MARKER)).unwrap();
    dir.disk.create_dir_all(Path::new("/data/member/damaged/snap")).unwrap();
    assert!(matches!(dir.recover_with(&options()), Err(Error::OtherVoters(names)) if names.len() == 2));
    let forced = Options { others: Others::Remove, ..options() };
    assert!(dir.recover_with(&forced).unwrap().unwrap().to_string().contains("only part of the data"));
    assert_eq!(storage::pairs(&dir.open().begin_read(), Bucket::Members).unwrap().len(), 1);
    assert_eq!(dir.disk.list(&paths().wal_dir).unwrap().len(), 1);

    // A second recovery keeps the files of the first.
    assert!(dir.recover_with(&forced).unwrap().unwrap().kept_in.ends_with("member.before-recover.2"));
    assert!(dir.disk.exists(Path::new("/data/member.before-recover/damaged/snap")).unwrap());
    assert_eq!(dir.stored(), dir.keys);
}

#[test]
fn a_running_member_and_a_full_disk_are_refused() {
    let dir = purged(Writer::Kelson);
    dir.zero_page(dir.locate("k20-").0);
    dir.disk.start_recording();
    let segment = dir.disk.open(&dir.segments()[0], OpenMode::ReadWrite).unwrap();
    segment.try_record_lock(LockKind::Exclusive).unwrap();
    assert!(matches!(dir.recover_with(&options()), Err(Error::InUse(_))));
    drop(segment);
    dir.disk.report_capacity(Some(Capacity::new(1 << 30, 1 << 20)));
    assert!(matches!(dir.recover_with(&options()), Err(Error::NoRoom { .. })));
    assert_eq!(dir.disk.op_count(), 0);
}

#[test]
fn control_characters_of_keys_do_not_reach_the_terminal() {
    let keys = [(Bytes::from_static(b"a\x1b[2Jb"), Fate::Lost)].into();
    assert!(Report { keys, ..Report::default() }.to_string().contains(r#"1 key is lost: "a\x1b[2Jb""#));
}
