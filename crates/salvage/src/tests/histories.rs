//! Histories in which the sources disagree, or in which the recovered state is older than what the log shows.

use apply::Command;
use disk::Disk;
use proto::etcdserverpb::{AuthEnableRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest};

use super::member::{Member, PAGE_BYTES, Writer, options, paths, put_request, update};
use super::recovery::{add_accounts, fate, punch_hole, purged, with_backup};
use crate::{Error, Fate, Options, Others};

/// The backup comes from a member that has finished the compaction, and so lacks the tombstone.
#[test]
fn a_backup_does_not_revive_a_key_that_a_paused_compaction_has_left() {
    let [mut member, mut other] = [(); 2].map(|()| {
        let mut member = Member::new(Writer::Kelson);
        member.put("secret", "revoked password");
        member.fill("a", 15);
        member.delete("secret");
        member.fill("b", 15);
        member
    });
    other.compact();
    member.schedule_compaction();
    member.purge();
    let dir = member.stop();
    dir.zero_free_pages();
    dir.zero_page(dir.locate("secret").0);
    dir.recover_with(&with_backup(&dir, &other.database())).unwrap();
    assert_eq!(dir.stored(), dir.keys);
}

/// After a restore, revisions are used again, and a free page may still hold their earlier records.
#[test]
fn a_free_page_that_contradicts_the_surviving_records_is_not_used() {
    let mut abandoned = Member::new(Writer::Kelson);
    (0..3).for_each(|_| abandoned.put("x", ""));
    abandoned.fill("x", 40);
    let (abandoned, dir) = (abandoned.stop(), purged(Writer::Kelson));
    let file = abandoned.disk.read(&paths().database()).unwrap();
    dir.zero_free_pages();
    dir.zero_page(dir.locate("k20-").0);
    dir.change(&paths().database(), |bytes| {
        // This record has the revision of k20.
        let mut page = file[abandoned.locate("x17-").0 * PAGE_BYTES..][..PAGE_BYTES].to_vec();
        page[..8].copy_from_slice(&((bytes.len() / PAGE_BYTES) as u64).to_le_bytes());
        bytes.extend(page);
    });
    dir.recover();
    assert_eq!(dir.stored().keys().find(|key| !dir.keys.contains_key(*key)), None);
}

#[test]
fn a_second_recovery_without_the_database_file_uses_no_revision_again() {
    let dir = purged(Writer::Kelson);
    dir.zero_page(dir.locate("k20-").0);
    let first = dir.recover().new_revision.get();
    dir.append_to_log(Command::Put(put_request("later", "value")));
    dir.disk.remove_file(&paths().database()).unwrap();
    let options = Options { others: Others::Remove, ..options() };
    let second = dir.recover_with(&options).unwrap().unwrap().new_revision.get();
    assert!(second > first + 1, "{second} after {first}");
}

/// The log breaks off while the founder was still alone.
#[test]
fn voters_that_were_added_after_a_hole_count() {
    for is_removed_again in [false, true] {
        let mut member = Member::new(Writer::Kelson);
        member.fill("k", 8);
        member.add_voter(2);
        if is_removed_again {
            member.remove_voter(2);
        }
        let dir = member.stop();
        dir.disk.remove_file(&paths().database()).unwrap();
        punch_hole(&dir, "k3-");
        let recovered = dir.recover_with(&options());
        assert_eq!(matches!(recovered, Err(Error::OtherVoters(_))), !is_removed_again, "{recovered:?}");
    }
}

/// Without the user root, the replay would reject the request, and leave authentication off.
#[test]
fn lost_users_stop_the_recovery_if_the_log_enables_authentication() {
    let mut member = Member::new(Writer::Kelson);
    add_accounts(&mut member);
    member.purge();
    member.only_log(Command::Auth(AuthEnableRequest {}.into()));
    let dir = member.stop();
    dir.zero_page(dir.locate("alice").0);
    let recovered = dir.recover_with(&options());
    assert!(matches!(recovered, Err(Error::AuthLost)), "{recovered:?}");
}

/// The skipped txn had detached the key from its lease.
#[test]
fn a_key_stays_in_the_report_if_a_revoked_lease_deletes_its_outdated_value() {
    let mut member = Member::new(Writer::Kelson);
    member.propose(Command::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 }));
    member.propose(Command::Put(PutRequest { lease: 7, ..put_request("lock", "held") }));
    member.fill("k", 40);
    member.purge();
    member.only_log(update("lock", 2, "kept for good"));
    member.only_log(Command::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    let dir = member.stop();
    dir.zero_free_pages();
    dir.zero_page(dir.locate("k20-").0);
    assert_eq!(fate(&dir.recover(), "lock"), Some(Fate::LostOrDeleted));
}

/// Without the two lost keys, the replay accepts a txn that had failed, and a delete writes nothing. So the revisions
/// between them shift, and those after them agree again.
#[test]
fn a_replay_that_goes_astray_for_lack_of_keys_is_not_adopted() {
    for is_in_gap in [true, false] {
        let mut member = Member::new(if is_in_gap { Writer::Kelson } else { Writer::Etcd });
        member.fill("k", 40);
        member.purge();
        member.fill("before", 8);
        member.propose(update("k20", 0, "never stored"));
        member.put("between", "shifted");
        member.delete("k21");
        member.fill("after", 12);
        let dir = member.stop();
        let [lost, between] = ["k20-", "shifted"].map(|text| dir.locate(text).0);
        assert_eq!([dir.locate("k21-").0, dir.locate("k21").0], [lost, between]);
        dir.zero_free_pages();
        dir.zero_page(lost);
        if is_in_gap {
            dir.zero_page(between);
        }
        dir.recover();
        assert_eq!(dir.stored().get("k20"), None, "in a gap: {is_in_gap}");
    }
}
