//! The record of a run: every applied revision, and every client call with its outcome.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use prost::Message;
use proto::mvccpb;

/// One key's change in one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: Bytes,
    /// `None` for a delete.
    pub put: Option<Put>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    pub value: Bytes,
    pub create_revision: i64,
    pub version: i64,
    pub lease: i64,
}

/// The cluster's revision history, merged from a watcher on each member.
#[derive(Default)]
pub struct History {
    pub revisions: BTreeMap<i64, Vec<Change>>,
    /// When each revision was first seen, in simulated nanoseconds.
    pub seen_at: BTreeMap<i64, u64>,
}

impl History {
    /// Adds a member's watch events, which must cover whole revisions. Fails if they contradict earlier
    /// observations.
    pub fn observe(&mut self, events: &[Bytes], now: u64) -> Result<(), String> {
        let mut by_revision: BTreeMap<i64, Vec<Change>> = BTreeMap::new();
        for event in events {
            let event = mvccpb::Event::decode(event.clone()).map_err(|error| error.to_string())?;
            let kv = event.kv.ok_or("an event without a key")?;
            let put = (event.r#type == mvccpb::event::EventType::Put as i32).then(|| Put {
                value: kv.value.clone(),
                create_revision: kv.create_revision,
                version: kv.version,
                lease: kv.lease,
            });
            self.check_previous(&kv.key, kv.mod_revision, event.prev_kv.as_ref())?;
            by_revision.entry(kv.mod_revision).or_default().push(Change { key: kv.key, put });
        }
        for (revision, changes) in by_revision {
            match self.revisions.get(&revision) {
                Some(known) if *known == changes => {}
                Some(known) => {
                    return Err(format!(
                        "revision {revision} is {known:?} for one member and {changes:?} for another"
                    ));
                }
                None => {
                    self.seen_at.entry(revision).or_insert(now);
                    self.revisions.insert(revision, changes);
                }
            }
        }
        Ok(())
    }

    /// Notes that a member has applied `revision`. Its watcher may have ended at a damaged page before it got there.
    pub fn note_applied(&mut self, revision: i64, now: u64) {
        for unseen in (2..=revision).rev() {
            let Entry::Vacant(entry) = self.seen_at.entry(unseen) else { return };
            entry.insert(now);
        }
    }

    /// Checks `prev_kv` against the history. It may be absent, because compaction can remove it.
    fn check_previous(
        &self,
        key: &Bytes,
        revision: i64,
        previous: Option<&mvccpb::KeyValue>,
    ) -> Result<(), String> {
        let Some(previous) = previous else { return Ok(()) };
        match self.revisions.get(&previous.mod_revision) {
            // That revision has not been observed yet.
            None => Ok(()),
            Some(changes) => {
                let stored = changes.iter().find(|change| change.key == *key).and_then(|it| it.put.as_ref());
                if stored.is_some_and(|put| put.value == previous.value) {
                    Ok(())
                } else {
                    Err(format!(
                        "prev_kv of {key:?} at {revision} is {previous:?}, the history has {stored:?}"
                    ))
                }
            }
        }
    }

    /// Returns the first revision missing from the history, if there is a gap.
    pub fn gap(&self) -> Option<i64> {
        let first_missing = (2..).zip(self.revisions.keys()).find(|(expected, found)| expected != *found);
        first_missing.map(|(expected, _)| expected)
    }

    /// Checks that each key's create revision and version are consistent with its changes.
    pub fn check_counters(&self) -> Result<(), String> {
        let mut lives: BTreeMap<&Bytes, (i64, i64)> = BTreeMap::new();
        for (revision, changes) in &self.revisions {
            for change in changes {
                let before = lives.get(&change.key).copied();
                match &change.put {
                    None => {
                        if lives.remove(&change.key).is_none() {
                            return Err(format!(
                                "{:?} was deleted at {revision} but did not exist",
                                change.key
                            ));
                        }
                    }
                    Some(put) => {
                        let expected =
                            before.map_or((*revision, 1), |(created, version)| (created, version + 1));
                        if (put.create_revision, put.version) != expected {
                            return Err(format!(
                                "{:?} at {revision}: created at {} and version {}, not {expected:?}",
                                change.key, put.create_revision, put.version
                            ));
                        }
                        lives.insert(&change.key, expected);
                    }
                }
            }
        }
        Ok(())
    }
}

/// A client request.
#[derive(Clone, Debug)]
pub enum Call {
    Put {
        key: Bytes,
        value: Bytes,
        lease: i64,
    },
    Delete {
        key: Bytes,
    },
    /// Puts if the key is at this mod revision.
    Cas {
        key: Bytes,
        expected: i64,
        value: Bytes,
    },
    Get {
        key: Bytes,
        linearizable: bool,
    },
    Grant {
        ttl_secs: i64,
    },
    KeepAlive {
        lease: i64,
    },
    Compact {
        revision: i64,
    },
}

#[derive(Clone, Debug)]
pub enum Outcome {
    Written {
        revision: i64,
    },
    Deleted {
        revision: i64,
        count: u64,
    },
    Compared {
        succeeded: bool,
        revision: i64,
    },
    /// The view's revision, and the key's mod revision and value.
    Got {
        revision: i64,
        found: Option<(i64, Bytes)>,
    },
    Granted {
        lease: i64,
    },
    Kept {
        alive: bool,
    },
    Done,
    /// The call definitely had no effect.
    Failed,
    /// The call may or may not have taken effect.
    Unknown,
}

/// A call and its outcome. Times are in simulated nanoseconds.
#[derive(Clone, Debug)]
pub struct Record {
    pub call: Call,
    pub invoked: u64,
    pub returned: u64,
    pub outcome: Outcome,
}
