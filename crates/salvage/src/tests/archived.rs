//! The archive's state as a further source.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use disk::Disk;
use raft::Index;

use super::member::{Dir, Member, Writer, options, paths};
use super::recovery::punch_hole;
use crate::{Archive, Archived, Clues, Diagnosis, Report};

const FILE: &str = "/archived";

/// Offers [`FILE`], and remembers whether the directory's own files were enough.
#[derive(Default)]
struct Offer(Cell<Option<Index>>);

impl Archive for Offer {
    fn restore(&self, clues: &Clues<'_>, _: &mut Vec<String>) -> Option<Archived> {
        self.0.set(clues.whole_at);
        Some(Archived { path: FILE.into(), name: "the archive".to_owned() })
    }
}

/// Returns the report, and the index at which the own files were whole.
fn recover(dir: &Dir, archived: &[u8]) -> (Report, Option<Index>) {
    dir.disk.write(Path::new(FILE), archived).unwrap();
    let (disk, offer): (Arc<dyn Disk>, _) = (Arc::new(dir.disk.clone()), Offer::default());
    let diagnosis = crate::plan_with(&disk, &options(), Some(&offer), &|_, _, _| {}).unwrap();
    let Diagnosis::Damaged(plan) = diagnosis else { panic!("no damage was found") };
    plan.carry_out(&|_, _, _| {}).unwrap();
    (plan.report, offer.0.get())
}

#[test]
fn the_log_continues_an_archive_that_reaches_past_its_hole() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 10);
    let archived = member.database();
    member.fill("unarchived", 3);
    let dir = member.stop();
    punch_hole(&dir, "k4-");
    dir.disk.remove_file(&paths().database()).unwrap();
    let (report, whole_at) = recover(&dir, &archived);
    assert_eq!((report.basis.as_str(), whole_at), ("the archive", None));
    assert_eq!((report.keys.len(), report.unreadable_entries), (0, 0));
    assert_eq!(dir.stored(), dir.keys);
}

#[test]
fn an_archive_that_contradicts_the_database_file_is_left_out() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 10);
    let dir = member.stop();
    dir.zero_page(dir.locate("k4-").0);
    let mut stranger = Member::new(Writer::Kelson);
    stranger.fill("x", 20);
    let (report, whole_at) = recover(&dir, &stranger.database());
    assert!(whole_at.is_some() && report.notes.iter().any(|note| note.contains("archive was not used")));
    assert_eq!(dir.stored(), dir.keys);
}
