//! Exact counters by kind, prefix, namespace and part.

use std::collections::BTreeMap;

use crate::census::Tally;
use crate::counts::{Counts, Moment, Row};
use crate::frequent::TRACKED_MAX;
use crate::place::Place;
use crate::report::RANKED_MAX;

/// The tables in which a [`Place`] is counted. Each is bounded by itself, so other programs' keys displace no kind.
#[derive(Default)]
pub struct Tables<T> {
    pub kinds: T,
    pub prefixes: T,
    pub namespaces: T,
    pub parts: T,
}

impl<T> Tables<T> {
    pub fn each(&mut self) -> [&mut T; 4] {
        [&mut self.kinds, &mut self.prefixes, &mut self.namespaces, &mut self.parts]
    }

    /// Visits each table that counts `place`, with the name of the place's row.
    pub fn for_place<'k>(&mut self, place: Place<'k>, mut visit: impl FnMut(&mut T, Place<'k>)) {
        visit(&mut self.parts, place);
        if Place::is_prefix(place.kind) {
            return visit(&mut self.prefixes, Place { part: "", ..place });
        }
        visit(&mut self.kinds, Place { part: "", ..place });
        if !place.part.is_empty() {
            visit(&mut self.namespaces, Place { kind: "", ..place });
        }
    }
}

/// An owned [`Place`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub kind: String,
    pub part: String,
}

impl Name {
    pub fn of(place: Place<'_>) -> Name {
        Name { kind: place.kind.to_owned(), part: place.part.to_owned() }
    }

    pub fn place(&self) -> Place<'_> {
        Place { kind: &self.kind, part: &self.part }
    }
}

/// A bounded table of names. Each row covers all records of its name.
#[derive(Default)]
pub struct Groups {
    pub rows: BTreeMap<Name, Row>,
    /// Whether every name in the store has a row. Only then is an unknown name certain to start at zero.
    is_complete: bool,
    /// Bytes written to names without a row since the last recount.
    untracked_bytes: u64,
    /// Holds the name of each lookup, which therefore allocates nothing.
    sought: Name,
}

impl Groups {
    pub fn add(&mut self, name: Place<'_>, written: Counts, now: Moment) {
        name.kind.clone_into(&mut self.sought.kind);
        name.part.clone_into(&mut self.sought.part);
        if let Some(row) = self.rows.get_mut(&self.sought) {
            row.add(written, now);
        } else if self.is_complete && self.rows.len() < TRACKED_MAX {
            self.rows.entry(Name::of(name)).or_default().add(written, now);
        } else {
            self.is_complete = false;
            self.untracked_bytes += written.bytes;
        }
    }

    /// Returns whether the untracked writes are more than half of the size that a name needs to be ranked.
    pub fn needs_recount(&self) -> bool {
        let larger = self.rows.values().filter(|row| row.stored.bytes / 2 >= self.untracked_bytes);
        self.untracked_bytes > 0 && larger.count() < RANKED_MAX
    }

    /// Takes the names and counts of a recount, and keeps their activity.
    pub fn replace(&mut self, tally: Tally<'_>, now: Moment) {
        let mut old = std::mem::take(&mut self.rows);
        for (name, counted) in tally.names {
            let name = Name::of(name);
            let known = old.remove(&name);
            let is_size_known = known.is_some() || self.is_complete;
            let mut row = known.unwrap_or_default();
            if is_size_known {
                row.correct(counted.value, now);
            } else {
                row.stored = counted.value;
            }
            self.rows.insert(name, row);
        }
        self.is_complete = !tally.is_partial;
        self.untracked_bytes = 0;
        if self.is_complete {
            // The remaining names have no records now. Keep the active ones, but leave room for new names.
            let room = (TRACKED_MAX / 2).saturating_sub(self.rows.len());
            old.values_mut().for_each(|row| row.correct(Counts::default(), now));
            self.rows.extend(old.into_iter().filter(|(_, row)| row.writes_last_hour(now) > 0).take(room));
        }
    }
}
