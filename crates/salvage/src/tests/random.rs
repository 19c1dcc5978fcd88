//! Random histories with random damage. The report must account for every difference from the undamaged state.

use std::collections::BTreeSet;
use std::sync::Arc;

use apply::Command;
use disk::Disk;
use proto::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest};

use super::member::{Dir, Keys, Member, PAGE_BYTES, Writer, options, paths, put_request, update};
use crate::{Diagnosis, Error, Fate, Options, Others, Plan};

const SEEDS: u64 = 8;
const DAMAGES_PER_SEED: usize = 10;

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % limit
    }
}

/// Returns a request whose value, if it has one, is unique.
fn request(dice: &mut Dice, step: usize, revision: u64) -> Command {
    let (key, lease) = (format!("k{:02}", dice.below(30)), 1 + dice.below(2) as i64);
    let value = format!("{step}-{}", "v".repeat([10, 90, 90, 700][dice.below(4)]));
    let delete = |range_end: &str| {
        let (key, range_end) = (key.clone().into(), range_end.to_owned().into());
        Command::DeleteRange(DeleteRangeRequest { key, range_end, ..Default::default() })
    };
    match dice.below(20) {
        0 | 1 => delete(""),
        2 => delete(&format!("k{}9", &key[1..2])),
        3 => Command::LeaseGrant(LeaseGrantRequest { id: lease, ttl: 60 }),
        4 => Command::LeaseRevoke(LeaseRevokeRequest { id: lease }),
        5 | 6 => Command::Put(PutRequest { lease, ..put_request(&key, &value) }),
        7..10 => update(&key, 0, &value),
        10 => update(&key, revision - dice.below(revision as usize).min(3) as u64, &value),
        _ => Command::Put(put_request(&key, &value)),
    }
}

/// Returns a stopped member, and its database file from an earlier time.
fn history(dice: &mut Dice, writer: Writer) -> (Dir, Vec<u8>) {
    let (mut member, mut earlier) = (Member::new(writer), Vec::new());
    member.fill("k", 3);
    let (purge_at, copy_at) = (dice.below(120), dice.below(90));
    for step in 0..90 {
        member.propose(request(dice, step, member.revision));
        match dice.below(80) {
            0 if member.can_compact() => member.compact(),
            1 => member.pin(),
            _ => {}
        }
        if step == purge_at {
            member.purge();
        }
        if step == copy_at {
            earlier = member.database();
        }
    }
    for step in 90..90 + dice.below(12) {
        member.only_log(request(dice, step, member.revision));
    }
    (member.stop(), earlier)
}

fn damage(dice: &mut Dice, dir: &Dir, earlier: &[u8]) {
    let (segments, is_in_log) = (dir.segments(), dice.below(5) == 0);
    let path = if is_in_log { segments[dice.below(segments.len())].clone() } else { paths().database() };
    dir.change(&path, |bytes| {
        let at = dice.below(bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1);
        let (len, page) = (bytes.len(), at / PAGE_BYTES * PAGE_BYTES);
        match dice.below(10) {
            0 | 1 if at < len => bytes[at] ^= 1 << dice.below(8),
            2 | 3 => bytes[at..len.min(at + 4)].fill_with(|| dice.below(256) as u8),
            4 => bytes.truncate(page.max(1)),
            // The disk has dropped a write.
            5 if !is_in_log && page + PAGE_BYTES <= len.min(earlier.len()) => {
                bytes[page..][..PAGE_BYTES].copy_from_slice(&earlier[page..][..PAGE_BYTES]);
            }
            _ => bytes[at / 512 * 512..len.min(at / 512 * 512 + 512)].fill(0),
        }
    });
}

/// Plans a recovery, even of a directory without damage.
fn plan(dir: &Dir, backup: Option<&str>) -> Result<Box<Plan>, Error> {
    let disk: Arc<dyn Disk> = Arc::new(dir.disk.clone());
    let options = Options { others: Others::Remove, backup: backup.map(Into::into), ..options() };
    match crate::plan(&disk, &options, &|_, _, _| {})? {
        Diagnosis::Damaged(plan) => Ok(plan),
        Diagnosis::Intact(_) => panic!("no plan"),
    }
}

fn keys_of(plan: &Plan) -> Keys {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let value = |position: &usize| text(plan.image.records[*position].record().value);
    plan.live.iter().map(|(key, position)| (text(key), value(position))).collect()
}

/// Returns a difference from the undamaged state that the report does not admit.
fn unreported(truth: &Keys, last_index: u64, plan: &Plan) -> Option<String> {
    let (report, found) = (&plan.report, keys_of(plan));
    let is_end_lost = report.unreadable_entries > 0 || report.last_index < last_index;
    let names: BTreeSet<&String> = truth.keys().chain(found.keys()).collect();
    let is_admitted = |key: &&String| {
        let fate = report.keys.get(key.as_bytes());
        match plan.live.get(key.as_bytes()) {
            None => fate.is_some() || !report.lost_revisions.is_empty(),
            Some(position) => {
                fate == Some(&Fate::Outdated)
                    || plan.losses.doubtful.contains(key.as_bytes())
                    || !plan.image.records[*position].is_checked
            }
        }
    };
    let mut different = names.into_iter().filter(|key| truth.get(*key) != found.get(*key));
    let key = different.find(|key| !is_end_lost && !is_admitted(key))?;
    Some(format!("{key} is {:.8?} instead of {:.8?}", found.get(key), truth.get(key)))
}

#[test]
fn no_damage_causes_a_panic_or_a_difference_that_the_report_does_not_admit() {
    let mut lossy = 0;
    for seed in 0..SEEDS {
        let (mut dice, writer) = (Dice(seed), [Writer::Kelson, Writer::Etcd][seed as usize % 2]);
        let (intact, earlier) = history(&mut dice, writer);
        let (truth, last_index) = plan(&intact, None).map(|it| (keys_of(&it), it.report.last_index)).unwrap();
        for round in 0..DAMAGES_PER_SEED {
            let dir = intact.copy();
            (0..=dice.below(4)).for_each(|_| damage(&mut dice, &dir, &earlier));
            if dice.below(2) == 0 {
                crate::correct(&dir.disk, &paths(), &mut |_| {}).unwrap();
            }
            dir.disk.write("/backup".as_ref(), &earlier).unwrap();
            let plan = match plan(&dir, (dice.below(4) == 0).then_some("/backup")) {
                Err(Error::NoState(_) | Error::AuthLost | Error::UnknownMember(_)) => continue,
                // A few damaged values without checksums can make the backup look foreign.
                Err(Error::Backup { .. }) if writer == Writer::Etcd => continue,
                planned => planned.unwrap_or_else(|error| panic!("seed {seed}, round {round}: {error}")),
            };
            // Without checksums, damage can hide a key or a tombstone.
            let problem = unreported(&truth, last_index, &plan).filter(|_| writer == Writer::Kelson);
            assert_eq!(problem, None, "seed {seed}, round {round}:\n{}", plan.report);
            lossy += usize::from(keys_of(&plan) != truth);
        }
    }
    assert!(lossy > 3, "{lossy}");
}
