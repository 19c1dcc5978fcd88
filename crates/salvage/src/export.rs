//! Writes the report, and the records and entries that a recovery leaves out. `docs/recover.md` describes the files.

use std::path::Path;

use apply::Command;
use bytes::Bytes;
use disk::OpenMode;
use golang::json::Json;
use mvcc::{KeyRange, Record};
use raft::Entry;

use crate::error::{Error, Result};
use crate::files;
use crate::image::Slot;
use crate::losses::{Origin, key_in};
use crate::plan::Plan;
use crate::requests::{Operations, command, owned};

pub(crate) const EXPORT_NAME: &str = "export.jsonl";
pub(crate) const REPORT_NAME: &str = "report.json";

/// An upper bound for a line without its keys and values.
const LINE_BYTES: u64 = 256;

/// Returns an upper bound for the size of both files.
pub(crate) fn size_bytes(plan: &Plan) -> u64 {
    let records = plan.losses.records.iter().map(|(_, slot)| slot.value.len());
    // An entry is written both decoded and raw.
    let entries = plan.losses.entries.values().map(|(entry, _)| 2 * entry.data.len());
    let sizes = records.chain(entries).chain(plan.report.keys.keys().map(Bytes::len));
    sizes.map(|len| len as u64 * 4 / 3 + LINE_BYTES).sum()
}

pub(crate) fn write(plan: &Plan, dir: &Path) -> Result<()> {
    files::write(&*plan.disk, &dir.join(REPORT_NAME), format!("{}\n", plan.report.to_json()).as_bytes())?;
    let records = plan.losses.records.iter().map(|(origin, slot)| of_record(*origin, slot));
    let entries = plan.losses.entries.values().map(|(entry, is_verified)| of_entry(entry, *is_verified));
    let path = dir.join(EXPORT_NAME);
    let written = plan.disk.open(&path, OpenMode::CreateNew).and_then(|file| {
        let mut offset = 0;
        for line in records.chain(entries).map(|json| format!("{json}\n")) {
            file.write_at(line.as_bytes(), offset)?;
            offset += line.len() as u64;
        }
        file.sync_data()
    });
    written.map_err(Error::io("write", &path))
}

fn of_record(origin: Origin, slot: &Slot) -> Json {
    let kind = match origin {
        Origin::Copy => "copy",
        Origin::Damaged => "damaged",
        Origin::Outdated => "outdated",
    };
    let mut fields = vec![
        ("kind", Json::text(kind)),
        ("revision", Json::Uint(slot.main().get())),
        ("key", Json::Bytes(owned(key_in(&slot.value).unwrap_or_default()))),
    ];
    match Record::parse(&slot.value) {
        Ok(record) => {
            fields.extend([("value", Json::Bytes(owned(record.value))), ("lease", lease(record.lease))])
        }
        Err(_) => fields.push(("raw", Json::Bytes(slot.value.clone()))),
    }
    Json::Object(fields)
}

fn of_entry(entry: &Entry, is_verified: bool) -> Json {
    let operations = Operations::of(entry);
    let puts = Json::list(&operations.puts, |put| {
        let (key, value) = (Json::Bytes(put.key.clone()), Json::Bytes(put.value.clone()));
        Json::Object(vec![("key", key), ("value", value), ("lease", lease(put.lease))])
    });
    let deletes = Json::list(&operations.deletes, |range| {
        let end = match range {
            KeyRange::One(_) => Bytes::new(),
            KeyRange::From(_) => Bytes::from_static(b"\0"),
            KeyRange::Span { end, .. } => end.clone(),
        };
        Json::message([("key", Json::Bytes(range.start().clone())), ("rangeEnd", Json::Bytes(end))])
    });
    Json::Object(vec![
        ("kind", Json::text(if is_verified { "entry" } else { "unverifiedEntry" })),
        ("index", Json::Uint(entry.index.0)),
        ("request", command(entry).as_ref().map(Command::name).map_or(Json::Null, Json::text)),
        ("isConditional", Json::Bool(operations.is_conditional())),
        ("puts", puts),
        ("deletes", deletes),
        ("raw", Json::Bytes(entry.data.clone())),
    ])
}

/// Returns a lease id as `etcdctl` takes it.
fn lease(id: i64) -> Json {
    lease::LeaseId::from_wire(id).map_or(Json::Null, |id| Json::Text(id.to_string()))
}
