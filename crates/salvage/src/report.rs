//! What a recovery has found, and what it loses.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;
use golang::json::Json;
use golang::quote::quote;
use mvcc::Revision;

use crate::export::{EXPORT_NAME, REPORT_NAME};

/// The text shows this many findings, ranges or keys of one kind. The JSON has all.
const SHOWN_MAX: usize = 10;

/// What has become of a key that some source names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Its last value is lost, and the key is absent.
    Lost,
    /// It is absent. It is unknown whether it still existed.
    LostOrDeleted,
    /// It is absent, because a lost revision has deleted it.
    Deleted,
    /// It keeps a value that a later write may have replaced or deleted.
    Outdated,
}

impl Fate {
    const ALL: [Fate; 4] = [Fate::Lost, Fate::LostOrDeleted, Fate::Deleted, Fate::Outdated];

    fn json_name(self) -> &'static str {
        match self {
            Fate::Lost => "lost",
            Fate::LostOrDeleted => "lostOrDeleted",
            Fate::Deleted => "deleted",
            Fate::Outdated => "outdated",
        }
    }

    /// Returns the predicate for one key, and for several.
    fn phrases(self) -> [&'static str; 2] {
        match self {
            Fate::Lost => ["is lost", "are lost"],
            Fate::LostOrDeleted => ["is lost, unless it was deleted", "are lost, unless they were deleted"],
            Fate::Deleted => ["was deleted in a lost revision", "were deleted in lost revisions"],
            Fate::Outdated => ["may keep an outdated value", "may keep outdated values"],
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The damage, in one sentence each.
    pub findings: Vec<String>,
    /// The source of the recovered state.
    pub basis: String,
    /// The ranges of revisions in which records are still missing. The last revision is `None` if it is unknown.
    pub lost_revisions: Vec<(u64, Option<u64>)>,
    pub restored_by_replay: u64,
    pub restored_from_copies: u64,
    /// The number of lost records that a later record of the same key has replaced.
    pub replaced: u64,
    pub keys: BTreeMap<Bytes, Fate>,
    /// The number of keys in the recovered state.
    pub kept_keys: u64,
    /// The number of keys whose value is the last one up to `revision`.
    pub whole_keys: u64,
    /// The number of keys that no source names, but that a lost revision may have changed or deleted.
    pub doubtful_keys: u64,
    /// The number of values that no checksum vouches for.
    pub unchecked_keys: u64,
    /// The last log entry in the recovered state.
    pub applied_index: u64,
    /// The revision of the recovered state, before it is raised.
    pub revision: u64,
    /// The key that was written last.
    pub last_key: Option<Bytes>,
    /// The last log entry that the member is known to have had.
    pub last_index: u64,
    /// The number of entries after `applied_index` that cannot be read.
    pub unreadable_entries: u64,
    pub exported_entries: u64,
    pub exported_records: u64,
    pub new_revision: Revision,
    /// Further facts for the operator, in one sentence each.
    pub notes: Vec<String>,
    /// The directory for the old files, the export and this report.
    pub kept_in: PathBuf,
}

impl Report {
    pub fn to_json(&self) -> Json {
        let range = |(first, last): &(u64, Option<u64>)| {
            Json::Object(vec![("first", Json::Uint(*first)), ("last", last.map_or(Json::Null, Json::Uint))])
        };
        let key = |(key, fate): (&Bytes, &Fate)| {
            Json::Object(vec![("key", Json::Bytes(key.clone())), ("fate", Json::text(fate.json_name()))])
        };
        Json::Object(vec![
            ("findings", Json::texts(&self.findings)),
            ("basis", Json::text(&self.basis)),
            ("lostRevisions", Json::list(&self.lost_revisions, range)),
            ("restoredByReplay", Json::Uint(self.restored_by_replay)),
            ("restoredFromCopies", Json::Uint(self.restored_from_copies)),
            ("replaced", Json::Uint(self.replaced)),
            ("keys", Json::Array(self.keys.iter().map(key).collect())),
            ("keptKeys", Json::Uint(self.kept_keys)),
            ("wholeKeys", Json::Uint(self.whole_keys)),
            ("doubtfulKeys", Json::Uint(self.doubtful_keys)),
            ("uncheckedKeys", Json::Uint(self.unchecked_keys)),
            ("appliedIndex", Json::Uint(self.applied_index)),
            ("revision", Json::Uint(self.revision)),
            ("lastKey", self.last_key.clone().map_or(Json::Null, Json::Bytes)),
            ("lastIndex", Json::Uint(self.last_index)),
            ("unreadableEntries", Json::Uint(self.unreadable_entries)),
            ("exportedEntries", Json::Uint(self.exported_entries)),
            ("exportedRecords", Json::Uint(self.exported_records)),
            ("newRevision", Json::Uint(self.new_revision.get())),
            ("notes", Json::texts(&self.notes)),
            ("keptIn", Json::text(&self.kept_in.to_string_lossy())),
        ])
    }

    /// Describes the data of a directory without damage, in one sentence.
    pub fn summary(&self) -> String {
        let (keys, revision) = (counted(self.whole_keys, "key", "keys"), count(self.revision));
        match self.unchecked_keys {
            0 => format!("It holds {keys} at revision {revision}."),
            unchecked => format!(
                "It holds {keys} at revision {revision}; {} no checksum, and could not be checked.",
                counted(unchecked, "value has", "values have")
            ),
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.findings.iter().take(SHOWN_MAX).cloned().collect();
        if self.findings.len() > SHOWN_MAX {
            lines.push(format!(
                "and {}",
                counted((self.findings.len() - SHOWN_MAX) as u64, "more finding", "more findings")
            ));
        }
        lines.push(format!("the state comes from {}", self.basis));
        let records = [
            (self.restored_by_replay, "restored by replaying the log", "restored by replaying the log"),
            (self.restored_from_copies, "restored from a copy", "restored from copies"),
            (self.replaced, "was already replaced", "were already replaced"),
        ];
        let records = records.iter().filter(|(number, ..)| *number > 0);
        let records: Vec<String> = records.map(|(number, one, many)| counted(*number, one, many)).collect();
        if !records.is_empty() {
            lines.push(format!("of the missing records, {}", records.join(", ")));
        }
        if !self.lost_revisions.is_empty() {
            let ranges = listed(self.lost_revisions.iter().map(|range| show_revisions(*range)));
            lines.push(format!(
                "records are lost from {ranges}; they may have held keys that no source names"
            ));
        }
        if self.last_index > self.applied_index {
            lines.push(format!(
                "log entries {} to {} are not applied; {} of them cannot be read, and may have written any key",
                count(self.applied_index + 1),
                count(self.last_index),
                count(self.unreadable_entries)
            ));
        }
        for fate in Fate::ALL {
            let keys: Vec<&Bytes> =
                self.keys.iter().filter(|(_, it)| **it == fate).map(|(key, _)| key).collect();
            if !keys.is_empty() {
                let [one, many] = fate.phrases();
                let subject = counted(keys.len() as u64, &format!("key {one}"), &format!("keys {many}"));
                lines.push(format!("{subject}: {}", show_keys(keys.into_iter())));
            }
        }
        if self.doubtful_keys > 0 {
            lines.push(format!(
                "{} last written before a lost revision, which may have changed or deleted any such key: no source tells",
                counted(self.doubtful_keys, "key was", "keys were")
            ));
        }
        if self.unchecked_keys > 0 {
            let values = counted(self.unchecked_keys, "value has", "values have");
            lines.push(format!("{values} no checksum, and could not be checked: etcd wrote them, or they come from free pages"));
        }
        lines.extend(self.notes.iter().cloned());
        let key = self.last_key.as_ref().map(|key| format!(" ({})", show_key(key))).unwrap_or_default();
        lines.push(format!(
            "the last write found is revision {}{key}; any later one is lost. The revision becomes {}, and all history is compacted",
            count(self.revision),
            count(self.new_revision.get())
        ));
        if self.exported_entries + self.exported_records > 0 {
            lines.push(format!(
                "{} and {} will be exported to {EXPORT_NAME}, beside the old files and {REPORT_NAME}, which names all keys",
                counted(self.exported_records, "record", "records"),
                counted(self.exported_entries, "log entry", "log entries"),
            ));
        }
        let outdated = match self.kept_keys.saturating_sub(self.whole_keys) {
            _ if self.unreadable_entries > 0 && self.kept_keys > 0 => {
                ", of which any may be outdated".to_owned()
            }
            0 => String::new(),
            number => format!(", of which {} may be outdated", count(number)),
        };
        let kept = counted(self.kept_keys, "key is", "keys are");
        lines.push(format!("{kept} kept{outdated}. The old files will be in {}.", self.kept_in.display()));
        lines
    }
}

/// Prints indented lines, without a line break after the last.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {}", self.lines().join("\n  "))
    }
}

/// Formats a number with commas between its thousands.
pub(crate) fn count(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1000), number % 1000),
    }
}

fn counted(number: u64, one: &str, many: &str) -> String {
    format!("{} {}", count(number), if number == 1 { one } else { many })
}

pub(crate) fn show_revisions(range: (u64, Option<u64>)) -> String {
    match range {
        (first, None) => format!("revisions {} and later", count(first)),
        (first, Some(last)) if first == last => format!("revision {}", count(first)),
        (first, Some(last)) => format!("revisions {} to {}", count(first), count(last)),
    }
}

pub(crate) fn show_keys<'k>(keys: impl ExactSizeIterator<Item = &'k Bytes>) -> String {
    listed(keys.map(|key| show_key(key)))
}

/// Quotes a key unless it is plain text.
fn show_key(key: &[u8]) -> String {
    let is_plain = key.iter().all(|byte| byte.is_ascii_graphic() && !b"\",".contains(byte));
    if is_plain { String::from_utf8_lossy(key).into_owned() } else { quote(key) }
}

fn listed(items: impl ExactSizeIterator<Item = String>) -> String {
    let rest = items.len().saturating_sub(SHOWN_MAX);
    let shown = items.take(SHOWN_MAX).collect::<Vec<_>>().join(", ");
    if rest == 0 { shown } else { format!("{shown} and {} more", count(rest as u64)) }
}
