//! Finds the moment before a deletion began.
//!
//! Kubernetes deletes a namespace, a pod or an object with finalizers in steps. It first writes a `deletionTimestamp`,
//! then removes what depends on the object, and deletes its key last, or never.

use cobra::Exit;
use k8s::{Document, Secrets};
use mvcc::Revision;

use crate::question::Scope;
use crate::source::{Change, Effect, Source, Stretch, describe};

/// Returns the last revision before the latest deletion of the scope's key began, and a note that says when that was.
pub fn revision_before(source: &mut dyn Source, scope: &Scope) -> Result<(Revision, String), Exit> {
    let mut walk = Walk { source, scope, stretch: None, age: 0, is_at_gap: false };
    let mut change = walk.older()?;
    let is_unfinished = match change {
        Some(newest) => newest.effect != Effect::Deleted && walk.is_in_deletion(newest.revision)?,
        None if walk.is_in_deletion(walk.since().0)? => return walk.begun_earlier(),
        None => false,
    };
    while !is_unfinished && change.is_some_and(|change| change.effect != Effect::Deleted) {
        change = walk.older()?;
    }
    let Some(mut first_step) = change else { return Err(walk.not_found()) };
    loop {
        let before = first_step.revision.previous().unwrap_or_default();
        if !walk.is_in_deletion(before)? {
            let when = describe(first_step.revision, first_step.time);
            return Ok((before, format!("The deletion of {} began at {when}.", scope.name())));
        }
        match walk.older()? {
            Some(change) => first_step = change,
            None => return walk.begun_earlier(),
        }
    }
}

/// Goes through the changes of a key, newest first. It ends at a gap, in which the wanted deletion may lie.
struct Walk<'a> {
    source: &'a mut dyn Source,
    scope: &'a Scope,
    /// The oldest stretch so far, with the changes that are left of it.
    stretch: Option<Stretch>,
    age: usize,
    is_at_gap: bool,
}

impl Walk<'_> {
    fn older(&mut self) -> Result<Option<Change>, Exit> {
        loop {
            if let Some(change) = self.stretch.as_mut().and_then(|stretch| stretch.changes.pop()) {
                return Ok(Some(change));
            }
            let Some(stretch) = self.source.stretch(&self.scope.key, self.age)? else { return Ok(None) };
            if stretch.ends_in_gap {
                self.is_at_gap = true;
                return Ok(None);
            }
            (self.stretch, self.age) = (Some(stretch), self.age + 1);
        }
    }

    /// Returns the oldest revision so far, and its description.
    fn since(&self) -> (Revision, String) {
        let (revision, time) =
            self.stretch.as_ref().map_or((Revision::FIRST, None), |it| (it.since, it.since_time));
        (revision, describe(revision, time))
    }

    fn is_in_deletion(&mut self, revision: Revision) -> Result<bool, Exit> {
        let key = &self.scope.key;
        let Some(version) = self.source.versions(key, &[revision])?.pop().flatten() else { return Ok(false) };
        let document = Document::decode(key, &version.value, Secrets::Shown);
        if document.object().is_none() && self.scope.namespace.is_some() {
            let name = self.scope.name();
            let hint = format!(
                "\"archive history {}\" lists its changes; the first of the last burst began the deletion. \
                 Give the revision before that with --revision",
                top::escape(key)
            );
            let message =
                format!("{name} is encrypted or unreadable, so the beginning of its deletion is not known");
            return Err(Exit::error(message).with_hint(Some(hint)));
        }
        Ok(document.is_in_deletion())
    }

    /// A single object is still whole while it is deleted, but a namespace is not.
    fn begun_earlier(&self) -> Result<(Revision, String), Exit> {
        let (name, (revision, since)) = (self.scope.name(), self.since());
        if self.scope.namespace.is_none() {
            return Ok((
                revision,
                format!("The deletion of {name} began before {since}, the oldest known state."),
            ));
        }
        let hint = format!("--revision={revision} prints what was left of it then. {}", self.elsewhere());
        let message = format!("the deletion of {name} began before {since}, the oldest known state");
        Err(Exit::error(message).with_hint(Some(hint)))
    }

    fn not_found(&self) -> Exit {
        let message = format!("no deletion of {} is known since {}", self.scope.name(), self.since().1);
        Exit::error(message).with_hint(Some(format!("check the name. {}", self.elsewhere())))
    }

    fn elsewhere(&self) -> &'static str {
        let has_times = self.stretch.as_ref().is_some_and(|stretch| stretch.since_time.is_some());
        match (self.is_at_gap, has_times) {
            (true, _) => "Before that the archive has a gap: choose a time before the gap with --at",
            (false, true) => {
                "The archive is some seconds behind, and an older snapshot may reach further back"
            }
            (false, false) => {
                "An older deletion is compacted: use the archive, or a snapshot from before it without --before-deletion"
            }
        }
    }
}
