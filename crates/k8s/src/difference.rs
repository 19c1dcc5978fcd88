//! Compares two versions of an object: which fields differ, and who wrote the second.

use std::collections::BTreeSet;

use serde_json::Value;

/// Metadata that changes with every write, or with most.
const BOOKKEEPING: [&str; 3] = ["managedFields", "resourceVersion", "generation"];

/// The names that lead to a field. A list counts as one field.
pub type Path<'v> = Vec<&'v str>;

/// Returns the fields that differ, without the API server's bookkeeping.
pub fn changed_fields<'v>(before: &'v Value, after: &'v Value) -> Vec<Path<'v>> {
    let mut found = Vec::new();
    collect(before, after, &mut Vec::new(), &mut found);
    found
}

fn collect<'v>(before: &'v Value, after: &'v Value, path: &mut Path<'v>, found: &mut Vec<Path<'v>>) {
    match (before, after) {
        _ if matches!(path[..], ["metadata", name] if BOOKKEEPING.contains(&name)) => {}
        (Value::Object(old), Value::Object(new)) => {
            for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                path.push(name);
                collect(&before[name], &after[name], path, found);
                path.pop();
            }
        }
        _ if before != after => found.push(path.clone()),
        _ => {}
    }
}

/// Returns the manager that wrote `after`, or `None` if `managedFields` does not tell, as for a deletion.
///
/// The newest entry alone would often be wrong: times have whole seconds, and an entry for `scale` has none.
pub fn writer<'v>(before: &Value, after: &'v Value) -> Option<&'v str> {
    let is_same = |a: &Value, b: &Value| {
        ["manager", "operation", "subresource", "time"].iter().all(|it| a[it] == b[it])
    };
    let is_new = |entry: &&Value| !entries(before).any(|old| is_same(old, entry));
    let changed = changed_fields(before, after);
    let owns = |entry: &Value, path: &Path<'_>| {
        !path.iter().fold(&entry["fieldsV1"], |set, name| &set[format!("f:{name}")]).is_null()
    };
    let owns_a_change = |entry: &&Value| changed.iter().any(|path| owns(entry, path));
    let time = |entry: &&'v Value| entry["time"].as_str();
    let newest = entries(after).filter(is_new).max_by_key(time);
    newest.or_else(|| entries(after).filter(owns_a_change).max_by_key(time))?["manager"].as_str()
}

fn entries(object: &Value) -> impl Iterator<Item = &Value> {
    object["metadata"]["managedFields"].as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_writer_is_found_without_a_newer_time() {
        let entry =
            |manager, fields| json!({"manager": manager, "time": "2026-12-23T04:10:00Z", "fieldsV1": fields});
        let entries =
            [entry("helm", json!({"f:spec": {"f:size": {}}})), entry("controller", json!({"f:status": {}}))];
        let first = json!({"metadata": {"managedFields": entries, "generation": 1}, "spec": {"size": 1}});
        let mut second = first.clone();
        (second["spec"]["size"], second["metadata"]["generation"]) = (2.into(), 2.into());
        assert_eq!(changed_fields(&first, &second), [["spec", "size"]]);
        assert_eq!(writer(&first, &second), Some("helm"));

        let mut scaled = second.clone();
        scaled["metadata"]["managedFields"][0] = json!({"manager": "kubectl", "subresource": "scale"});
        assert_eq!(writer(&second, &scaled), Some("kubectl"));

        let mut deleted = second.clone();
        deleted["metadata"]["deletionTimestamp"] = "2026-12-23T04:11:00Z".into();
        assert_eq!(writer(&second, &deleted), None);
    }
}
