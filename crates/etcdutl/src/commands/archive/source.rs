//! Finds what `archive export` starts from: a timeline of the archive, a scheduled snapshot, or a local file.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use archive::options::Values;
use archive::snapshots::{Listing, Snapshot, SnapshotName};
use archive::{
    Archive, Catalog, ChoiceError, Error, Keys, Moment, Restored, Run, Scratch, Span, Timeline, time,
};
use blobs::Blob;
use cobra::{Exit, Flags};
use mvcc::Revision;

use super::{failed, open, retention, timeline};
use crate::commands::path;

pub(super) struct Source {
    kind: Kind,
    /// The highest revision of any timeline or snapshot, which clients may have seen.
    pub newest_revision: Revision,
    notes: Vec<String>,
}

enum Kind {
    Timeline {
        archive: Archive,
        catalog: Catalog,
        moment: Moment,
    },
    /// The first of the snapshots that is intact.
    Stored {
        archive: Archive,
        blobs: Vec<Blob>,
    },
    Local {
        keys: Keys,
        file: PathBuf,
    },
}

/// All backups in the bucket or directory.
struct Backups {
    catalogs: Vec<Catalog>,
    snapshots: Vec<Snapshot>,
}

impl Source {
    pub fn find(flags: &Flags, moment: Moment) -> Result<Source, Exit> {
        let named = timeline(flags)?;
        let snapshot = flags.changed("snapshot").then(|| path(flags.bytes("snapshot")));
        if snapshot.is_some() && named.is_some() {
            return Err(Exit::bad_args("--snapshot and --timeline cannot be combined"));
        }
        // `etcdctl snapshot ls` prints whole locations.
        let text = flags.text("snapshot");
        let stored_name = text.rsplit('/').next().filter(|_| text.starts_with("s3://")).unwrap_or(&text);
        if let Some(file) = snapshot.clone().filter(|file| file.exists() || stored_name.contains('/')) {
            return Source::local(flags, file);
        }
        let archive = open(flags)?;
        let backups = Backups::list(&archive).map_err(failed)?;
        let (newest_revision, mut notes) = (backups.newest_revision(), Vec::new());
        let kind = match snapshot {
            Some(_) => Kind::Stored { blobs: vec![find_blob(&archive, stored_name)?], archive },
            None => backups.choose(archive, named, moment, retention(flags)?, &mut notes)?,
        };
        Ok(Source { kind, newest_revision, notes })
    }

    /// A local file must be usable while the bucket is not, so the bucket's revisions are only taken if it answers.
    fn local(flags: &Flags, file: PathBuf) -> Result<Source, Exit> {
        if file.is_dir() {
            return Err(Exit::bad_args(format!(
                "--snapshot must name a file, and {} is a directory",
                file.display()
            )));
        }
        let values = Values::of_tool(flags);
        let keys = values.keys().map_err(Exit::bad_args)?;
        let (mut newest_revision, mut notes) = (Revision::ZERO, Vec::new());
        if flags.uint("bump-revision") > 0 && values.place().map_err(Exit::bad_args)?.is_some() {
            match Backups::list(&open(flags)?) {
                Ok(backups) => newest_revision = backups.newest_revision(),
                Err(error) => notes.push(format!("{error}. The revision was raised from the snapshot's own")),
            }
        }
        Ok(Source { kind: Kind::Local { keys, file }, newest_revision, notes })
    }

    pub fn timeline(&self) -> Option<Timeline> {
        let name = match &self.kind {
            Kind::Timeline { catalog, .. } => return Some(catalog.timeline),
            Kind::Stored { blobs, .. } => &blobs.first()?.name,
            Kind::Local { file, .. } => file.file_name()?.to_str()?,
        };
        SnapshotName::parse(name).map(|name| name.timeline)
    }

    pub fn restore(&self, scratch: &Scratch, run: &mut Run<'_>) -> Result<Restored, Error> {
        let mut restored = match &self.kind {
            Kind::Timeline { archive, catalog, moment } => archive.restore(catalog, *moment, scratch, run)?,
            Kind::Stored { archive, blobs } => restore_first_intact(archive, blobs, scratch, run)?,
            Kind::Local { keys, file } => {
                let opened = File::open(file).and_then(|opened| Ok((opened.metadata()?.len(), opened)));
                let (size_bytes, opened) = opened.map_err(Error::io("open", file))?;
                let name = file.to_string_lossy();
                restore_snapshot(&name, keys.decode(&name, opened)?, size_bytes, scratch, run)?
            }
        };
        restored.notes.extend_from_slice(&self.notes);
        Ok(restored)
    }
}

impl Backups {
    fn list(archive: &Archive) -> Result<Backups, Error> {
        Ok(Backups { catalogs: archive.catalogs()?, snapshots: Listing::read(&*archive.blobs)?.snapshots })
    }

    fn newest_revision(&self) -> Revision {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.name.position.revision);
        self.catalogs.iter().map(Catalog::last_revision).chain(snapshots).max().unwrap_or_default()
    }

    /// Chooses a timeline of the archive. Without one, the newest moment is the newest scheduled snapshot.
    fn choose(
        &self,
        archive: Archive,
        named: Option<Timeline>,
        moment: Moment,
        retention: Duration,
        notes: &mut Vec<String>,
    ) -> Result<Kind, Exit> {
        let snapshots: Vec<_> =
            self.snapshots.iter().filter(|it| named.is_none_or(|named| named == it.name.timeline)).collect();
        match archive::choose(&self.catalogs, named, moment, retention) {
            Ok(catalog) => {
                if moment == Moment::Newest && named.is_none() {
                    notes.extend(self.other_choices(catalog));
                } else if named.is_none() {
                    notes.extend(self.fuller_predecessor(catalog));
                }
                Ok(Kind::Timeline { archive, catalog: catalog.clone(), moment })
            }
            Err(ChoiceError::Empty | ChoiceError::UnknownTimeline(_)) if !snapshots.is_empty() => {
                if moment != Moment::Newest {
                    let hint = "choose one from \"etcdutl archive ls\", and pass it as --snapshot".to_owned();
                    return Err(
                        Exit::error("there is no log, only scheduled snapshots").with_hint(Some(hint))
                    );
                }
                Ok(Kind::Stored { archive, blobs: newest_first(&snapshots, retention).map_err(failed)? })
            }
            Err(error) => Err(failed(error)),
        }
    }

    /// Warns if `chosen` looks like an empty cluster that has replaced the wanted one.
    fn fuller_predecessor(&self, chosen: &Catalog) -> Option<String> {
        let earlier = self.catalogs.iter().filter(|it| it.timeline < chosen.timeline && !it.bases.is_empty());
        let fuller = earlier
            .max_by_key(|it| it.last_revision())
            .filter(|it| it.last_revision() > chosen.last_revision())?;
        Some(format!(
            "This is timeline {}, which may be an empty cluster's. An earlier one reaches revision {}: --timeline {}",
            chosen.timeline,
            fuller.last_revision(),
            fuller.timeline
        ))
    }

    /// Names the backups that the user may have meant, when the newest moment of `chosen` was taken without asking.
    fn other_choices(&self, chosen: &Catalog) -> Vec<String> {
        let others = self.catalogs.iter().filter(|it| it.timeline != chosen.timeline && !it.bases.is_empty());
        let older = (others.count() > 0).then(|| {
            format!("This is timeline {}. \"etcdutl archive ls\" shows older ones, too", chosen.timeline)
        });
        let snapshot = self.snapshots.iter().max_by_key(|snapshot| snapshot.name.time);
        let snapshot = snapshot.filter(|it| {
            Some(it.name.time) > chosen.last_written() && it.name.position.revision != chosen.last_revision()
        });
        let newer = snapshot.map(|it| {
            format!(
                "The snapshot of {} is newer than the archive: --snapshot {}",
                time::show(it.name.time),
                it.blob.name
            )
        });
        older.into_iter().chain(newer).collect()
    }
}

/// Returns the snapshots of the only timeline that has recent ones. `snapshots` is in the order of a [`Listing`].
fn newest_first(snapshots: &[&Snapshot], retention: Duration) -> Result<Vec<Blob>, ChoiceError> {
    let newest = snapshots.iter().map(|snapshot| snapshot.name.time).max().ok_or(ChoiceError::Empty)?;
    let is_recent =
        |snapshot: &&Snapshot| newest.duration_since(snapshot.name.time).unsigned_abs() <= retention;
    let timelines = snapshots.chunk_by(|one, next| one.name.timeline == next.name.timeline);
    match &timelines.filter(|snapshots| snapshots.iter().any(is_recent)).collect::<Vec<_>>()[..] {
        [only] => Ok(only.iter().rev().map(|snapshot| snapshot.blob.clone()).collect()),
        several => {
            let spans = several.iter().map(|snapshots| {
                let (first, last) = (&snapshots[0].name, &snapshots[snapshots.len() - 1].name);
                let span = Span {
                    from: first.time,
                    to: last.time,
                    first_index: first.position.index,
                    last_index: last.position.index,
                    first_revision: first.position.revision,
                    last_revision: last.position.revision,
                };
                (first.timeline, span)
            });
            Err(ChoiceError::Several(spans.collect()))
        }
    }
}

/// Finds a file at the top of the folder. Another tool may have written it.
fn find_blob(archive: &Archive, name: &str) -> Result<Blob, Exit> {
    let found = archive.blobs.children("").map_err(failed)?.blobs.into_iter().find(|blob| blob.name == name);
    found.ok_or_else(|| {
        let hint = "\"etcdutl archive ls\" shows the scheduled snapshots".to_owned();
        Exit::error(format!("there is no snapshot {name:?}, here or in {}", archive.blobs))
            .with_hint(Some(hint))
    })
}

fn restore_first_intact(
    archive: &Archive,
    blobs: &[Blob],
    scratch: &Scratch,
    run: &mut Run<'_>,
) -> Result<Restored, Error> {
    let mut damage = Vec::new();
    for blob in blobs {
        match archive
            .open(blob)
            .and_then(|it| restore_snapshot(&blob.name, it, blob.size_bytes, scratch, run))
        {
            Ok(restored) => {
                let notes = damage.iter().map(|error| format!("{error}. {} took its place", blob.name));
                return Ok(Restored { notes: notes.collect(), ..restored });
            }
            Err(error) if error.is_damage() => damage.push(error),
            Err(error) => return Err(error),
        }
    }
    Err(damage.into_iter().next().unwrap_or(ChoiceError::Empty.into()))
}

fn restore_snapshot(
    name: &str,
    content: impl Read,
    stored_bytes: u64,
    scratch: &Scratch,
    run: &mut Run<'_>,
) -> Result<Restored, Error> {
    let is_compressed = archive::Encoding::split(name).1.is_compressed;
    let replay =
        archive::open_snapshot(name, content, (!is_compressed).then_some(stored_bytes), scratch, run)?;
    let time = name.rsplit('/').next().and_then(SnapshotName::parse).map(|name| name.time);
    Ok(Restored { replay, time, compared: None, notes: Vec::new() })
}
