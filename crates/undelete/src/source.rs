//! The places that know the past of keys.

use std::sync::Arc;

use archive::Moment;
use archive::changes::{Selector, Version, Versions, select};
use bytes::Bytes;
use cobra::Exit;
use jiff::Timestamp;
use mvcc::{ChangeKind, HistoryLimit, MvccError, Revision, View};

use crate::question::Scope;

pub trait Source {
    /// Returns the newest changes of `key` if `age` is 0, those before them if it is 1, and so on. Returns `None` if
    /// the source does not reach that far back.
    fn stretch(&mut self, key: &Bytes, age: usize) -> Result<Option<Stretch>, Exit>;

    /// Returns `key` at each of the revisions, or `None` where it did not exist.
    fn versions(&mut self, key: &Bytes, revisions: &[Revision]) -> Result<Vec<Option<Version>>, Exit>;

    /// Returns at least the keys of `scope` at `moment`, and a revision at which they were so.
    fn state(&mut self, scope: &Scope, moment: Moment) -> Result<(Revision, Versions), Exit>;

    /// Returns what the user should know about the results so far, in sentences.
    fn take_notes(&mut self) -> Vec<String> {
        Vec::new()
    }
}

/// All changes of one key after the revision `since`, up to the next stretch.
#[derive(Clone, Debug)]
pub struct Stretch {
    pub since: Revision,
    pub since_time: Option<Timestamp>,
    /// Oldest first.
    pub changes: Vec<Change>,
    /// Whether changes between these and the next stretch are unknown.
    pub ends_in_gap: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Change {
    pub revision: Revision,
    /// Only the archive has times.
    pub time: Option<Timestamp>,
    pub effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Created,
    Updated,
    Deleted,
}

impl Stretch {
    /// Returns the only stretch of a store, which begins at its compact revision.
    pub fn of_store(since: Revision, changes: Vec<(Revision, Effect)>) -> Stretch {
        let changes = changes.into_iter().map(|(revision, effect)| Change { revision, time: None, effect });
        Stretch { since, since_time: None, changes: changes.collect(), ends_in_gap: false }
    }
}

/// Returns a revision for a message, with its time if that is known.
pub(crate) fn describe(revision: Revision, time: Option<Timestamp>) -> String {
    let time = time.map(|time| format!(" ({})", archive::time::show(time)));
    format!("revision {revision}{}", time.unwrap_or_default())
}

/// Returns the error for a revision that a store has compacted.
pub fn compacted(revision: Revision) -> Exit {
    let hint = "an earlier snapshot or the archive may have it: etcdutl archive get [--snapshot FILE]";
    Exit::error(format!("revision {revision} is compacted")).with_hint(Some(hint.to_owned()))
}

/// The keys of a snapshot or database file.
impl Source for Arc<View> {
    fn stretch(&mut self, key: &Bytes, age: usize) -> Result<Option<Stretch>, Exit> {
        if age > 0 {
            return Ok(None);
        }
        let since = self.compact_revision().unwrap_or_default().max(Revision::FIRST);
        let (mut next, mut changes) = (since.next(), Vec::new());
        while next <= self.revision() {
            let limit = HistoryLimit { revisions: usize::MAX, bytes: 16 << 20 };
            let history = self.history(next, limit, &mut |other| other == key).map_err(of_file)?;
            changes.extend(history.revisions.iter().flat_map(|it| &it.changes).map(|change| {
                let effect = match change.kind {
                    ChangeKind::Put { created: true } => Effect::Created,
                    ChangeKind::Put { created: false } => Effect::Updated,
                    ChangeKind::Delete => Effect::Deleted,
                };
                (change.revision.main, effect)
            }));
            next = history.next;
        }
        Ok(Some(Stretch::of_store(since, changes)))
    }

    fn versions(&mut self, key: &Bytes, revisions: &[Revision]) -> Result<Vec<Option<Version>>, Exit> {
        let read = |revision: &Revision| select(self, &[Selector::Key(key.clone())], *revision);
        revisions.iter().map(|revision| Ok(read(revision).map_err(of_file)?.remove(key))).collect()
    }

    fn state(&mut self, scope: &Scope, moment: Moment) -> Result<(Revision, Versions), Exit> {
        let revision = match moment {
            Moment::Newest => self.revision(),
            Moment::Revision(revision) => revision,
            Moment::Time(_) => {
                let hint = "use --before-deletion, or --revision with one that \"archive history\" prints";
                return Err(Exit::bad_args("a snapshot holds no times").with_hint(Some(hint.to_owned())));
            }
        };
        Ok((revision, select(self, &scope.selectors(), revision).map_err(of_file)?))
    }
}

fn of_file(error: MvccError) -> Exit {
    match error {
        MvccError::Compacted { requested, .. } => compacted(requested),
        error => Exit::error(error),
    }
}
