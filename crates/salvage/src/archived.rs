//! The archive as a further source. The caller restores the archive's newest state into a file, and that file
//! competes with the other images like a backup.

use std::path::PathBuf;

use apply::Command;
use bytes::Bytes;
use membership::ClusterId;
use mvcc::RecordKey;
use raft::{Entry, Index};

use crate::choice::{Sources, read_whole};
use crate::error::Result;
use crate::image::{Image, OPEN_END};
use crate::log::Log;
use crate::losses::Losses;
use crate::patch::is_same_history;
use crate::report::Report;
use crate::requests::command;

pub trait Archive {
    /// Restores the newest state of the timeline that `clues` prove to be the member's. Returns `None` if there is no
    /// such state, or if it cannot be read, and then says why in `notes`.
    fn restore(&self, clues: &Clues<'_>, notes: &mut Vec<String>) -> Option<Archived>;
}

/// A database file with the state after one entry, as a member would hold it.
pub struct Archived {
    pub path: PathBuf,
    /// Names the source in the report.
    pub name: String,
}

/// What the damaged files tell about the life of the cluster that they belong to.
pub struct Clues<'a> {
    pub(crate) log: &'a Log,
    /// `None` unless the database file still shows all of it.
    pub commit: Option<Commit>,
    /// The index of the state that the files give without any loss, if they give one.
    pub whole_at: Option<Index>,
}

/// The newest commit of the database file.
#[derive(Clone)]
pub struct Commit {
    pub index: Index,
    pub revision: u64,
    /// The key and the value of its last intact put in the `key` bucket. Two lives of a cluster can agree in the numbers.
    pub record: (RecordKey, Bytes),
}

impl Commit {
    fn of(newest: &Image) -> Option<Commit> {
        let shows_revision =
            newest.sealed_revision.is_some() || newest.gaps.last().is_none_or(|gap| gap.end < OPEN_END);
        let last = newest.records.iter().rfind(|slot| !slot.at.tombstone && !slot.value.is_empty())?;
        let (index, revision) = (newest.applied().index, newest.revision().get());
        shows_revision.then(|| Commit { index, revision, record: (last.at, last.value.clone()) })
    }
}

impl Clues<'_> {
    /// Returns `None` if the log is lost.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.log.ids.map(|ids| ClusterId(ids.cluster_id))
    }

    /// Returns the index of the log's last intact entry.
    pub fn last_index(&self) -> Index {
        self.log.entries.last().map_or(Index::ZERO, |entry| entry.index)
    }

    /// Returns the log's entry, if it is intact.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.up_to(index).last().filter(|entry| entry.index == index)
    }

    /// Returns whether the log holds another entry at the index of `archived`.
    pub fn contradicts(&self, archived: &Entry) -> bool {
        // The archive stores a login without its token.
        let is_login = |entry| matches!(command(entry), Some(Command::Auth(auth::Command::Authenticate(_))));
        self.entry(archived.index).is_some_and(|own| {
            own.term != archived.term || (own.data != archived.data && !(is_login(own) && is_login(archived)))
        })
    }
}

/// Returns the best state of `sources` and of the archive. `end` is the last index that the member is known to have had.
pub(crate) fn best_state(
    mut sources: Sources<'_>,
    archive: Option<&dyn Archive>,
    end: Index,
    report: &mut Report,
) -> Result<(Image, Losses)> {
    let Some(archive) = archive else { return sources.best_state(report) };
    let mut own_report = report.clone();
    let own = sources.best_state(&mut own_report);
    let is_lossless = |image: &&Image| image.is_whole() && image.is_checked() && image.applied().index >= end;
    let lossless = own.as_ref().ok().map(|(image, _)| image).filter(is_lossless);
    let clues = Clues {
        log: sources.log,
        commit: sources.newest.as_ref().and_then(Commit::of),
        whole_at: lossless.map(|image| image.applied().index),
    };
    let mut notes = Vec::new();
    sources.archived = archive.restore(&clues, &mut notes).and_then(|archived| {
        let image = read(&sources, archived);
        image.map_err(|reason| notes.push(format!("the archive was not used: {reason}"))).ok()
    });
    if sources.archived.is_none() {
        own_report.notes.extend(notes);
        *report = own_report;
        return own;
    }
    drop(own);
    report.notes.extend(notes);
    sources.best_state(report)
}

fn read(sources: &Sources<'_>, archived: Archived) -> std::result::Result<Image, String> {
    let image = read_whole(sources.disk, &archived.path, archived.name, sources.progress);
    let image = image.map_err(|error| error.to_string())?.ok_or("its restored copy is damaged")?;
    match sources.newest.as_ref().is_none_or(|newest| is_same_history(newest, &image)) {
        true => Ok(image),
        false => Err("its records differ from those of the database file".to_owned()),
    }
}
