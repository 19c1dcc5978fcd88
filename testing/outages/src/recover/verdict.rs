//! Compares what a recovered member serves with the acknowledged changes and with the report.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use support::failure::{Outcome, ensure};

use super::faults::{Fault, Kind, Target};
use super::history::{LogKind, Source, number};

/// The kinds of result, from the best to the worst.
const KINDS: [&str; 6] = [
    "nothing lost",
    "losses named by key",
    "losses after the last write found",
    "losses in a named range",
    "older values in a named range",
    "a value without a checksum changed",
];

fn text(base64: &Value) -> String {
    String::from_utf8_lossy(&STANDARD.decode(base64.as_str().unwrap_or("")).unwrap_or_default()).into_owned()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the worst kind of result among all keys. `printed` comes from `recover`, and `served` from a read of all keys.
pub fn judge(source: &Source, faults: &[Fault], printed: &Value, served: &Value) -> Outcome<&'static str> {
    let report = &printed["report"];
    let (last_found, revision) = (number(&report["revision"]), number(&served["header"]["revision"]));
    let is_raised = revision > number(&source.header["revision"]);
    ensure!(is_raised == (printed["result"] == "recovered"), "the revision is {revision}");
    let fates: BTreeMap<String, &Value> =
        list(&report["keys"]).iter().map(|it| (text(&it["key"]), &it["fate"])).collect();
    let is_lost = |revision: u64| {
        let contains = |range: &Value| {
            number(&range["first"]) <= revision && range["last"].as_u64().is_none_or(|last| revision <= last)
        };
        list(&report["lostRevisions"]).iter().any(contains)
    };
    let mut values: BTreeMap<String, String> =
        list(&served["kvs"]).iter().map(|kv| (text(&kv["key"]), text(&kv["value"]))).collect();
    let (mut worst, mut violations) = (0, Vec::new());
    for (key, changes) in &source.changes {
        let value = values.remove(key);
        let Some(((last_revision, last_value), _)) = changes.split_last().filter(|(last, _)| last.1 != value)
        else {
            continue;
        };
        // The changes that the served state lacks.
        let missing = match changes.iter().rposition(|(_, written)| *written == value) {
            Some(position) => &changes[position + 1..],
            None if value.is_none() => &changes[..],
            None => {
                violations.push(format!("{key} has a value that nobody wrote"));
                continue;
            }
        };
        let is_excused = |(revision, _): &(u64, _)| *revision > last_found || is_lost(*revision);
        let newest_found = missing.iter().rfind(|(revision, _)| *revision <= last_found);
        let kind = match (fates.get(key), newest_found) {
            (Some(fate), _) if value.is_none() || **fate == "outdated" => 1,
            (_, None) => 2,
            (_, Some(change)) if value.is_none() && is_excused(change) => 3,
            _ if missing.iter().all(is_excused) && number(&report["doubtfulKeys"]) > 0 => 4,
            _ => {
                let state = if value.is_none() { "is missing" } else { "has an older value" };
                let change = if last_value.is_none() { "deleted" } else { "written" };
                violations.push(format!("{key} {state}, but was {change} at revision {last_revision}"));
                continue;
            }
        };
        worst = worst.max(kind);
    }
    violations.extend(values.keys().map(|key| format!("nobody wrote the key {key:?}")));
    // Nothing can reveal a changed byte inside a record of etcd, unless the log still holds that record's entry.
    let has_whole_log =
        source.log == LogKind::Complete && faults.iter().all(|fault| fault.0 == Target::Database);
    let is_inside_page = |fault: &&Fault| fault.0 == Target::Database && fault.1 != Kind::Missing;
    let undetectable =
        if source.is_kelson || has_whole_log { 0 } else { 2 * faults.iter().filter(is_inside_page).count() };
    let is_admitted = number(&report["uncheckedKeys"]) > 0;
    ensure!(violations.len() <= if is_admitted { undetectable } else { 0 }, "{}", violations.join("; "));
    Ok(KINDS[if violations.is_empty() { worst } else { KINDS.len() - 1 }])
}
