//! Objects in JSON, the default encoding of custom resources.

use serde::Deserialize;
use serde_json::{Map, Number, Value};

use crate::metadata::{Encoding, Metadata, text};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    api_version: String,
    kind: String,
    metadata: Option<ObjectMeta>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ObjectMeta {
    name: Option<String>,
    namespace: Option<String>,
    managed_fields: Option<Vec<ManagedFieldsEntry>>,
}

#[derive(Deserialize)]
struct ManagedFieldsEntry {
    manager: Option<String>,
    /// RFC 3339 in UTC, so the texts sort by time.
    time: Option<String>,
}

pub fn read(value: &[u8]) -> Option<Metadata> {
    // serde would also accept an array as a struct.
    if !value.starts_with(b"{") {
        return None;
    }
    let object: Object = serde_json::from_slice(value).ok()?;
    let meta = object.metadata.unwrap_or_default();
    let newest = meta.managed_fields.into_iter().flatten().max_by(|one, other| one.time.cmp(&other.time));
    Some(Metadata {
        encoding: Encoding::Json,
        api_version: text(object.api_version),
        kind: text(object.kind),
        namespace: meta.namespace.and_then(text),
        name: meta.name.and_then(text),
        writer: newest.and_then(|entry| text(entry.manager?)),
    })
}

/// Decodes a whole value. Returns `None` if it is malformed, or nested deeper than `depth_max`.
///
/// `serde_json` only decodes the strings. Its own trees end at 128 levels, and their floats may be off by one digit.
pub fn decode(bytes: &[u8], depth_max: usize) -> Option<Value> {
    let mut rest = str::from_utf8(bytes).ok()?;
    take_value(&mut rest, depth_max).filter(|_| rest.trim_ascii().is_empty())
}

fn take_value(rest: &mut &str, depth_left: usize) -> Option<Value> {
    if take_mark(rest, '{').is_some() {
        let mut fields = Map::new();
        take_items(rest, '}', |rest| {
            let name = take_string(rest)?;
            take_mark(rest, ':')?;
            fields.insert(name, take_value(rest, depth_left.checked_sub(1)?)?);
            Some(())
        })?;
        Some(fields.into())
    } else if take_mark(rest, '[').is_some() {
        let mut items = Vec::new();
        take_items(rest, ']', |rest| {
            take_value(rest, depth_left.checked_sub(1)?).map(|item| items.push(item))
        })?;
        Some(items.into())
    } else if rest.starts_with('"') {
        take_string(rest).map(Value::String)
    } else {
        take_word(rest)
    }
}

/// Takes items that are separated by commas, and the closing bracket.
fn take_items(rest: &mut &str, end: char, mut take_item: impl FnMut(&mut &str) -> Option<()>) -> Option<()> {
    if take_mark(rest, end).is_some() {
        return Some(());
    }
    loop {
        take_item(rest)?;
        if take_mark(rest, ',').is_none() {
            return take_mark(rest, end);
        }
    }
}

/// Skips white space, and takes `mark` if it comes next.
fn take_mark(rest: &mut &str, mark: char) -> Option<()> {
    *rest = rest.trim_ascii_start();
    *rest = rest.strip_prefix(mark)?;
    Some(())
}

fn take_string(rest: &mut &str) -> Option<String> {
    let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
    let text = strings.next()?.ok()?;
    *rest = rest.get(strings.byte_offset()..)?;
    Some(text)
}

/// Takes a number, a boolean or null.
fn take_word(rest: &mut &str) -> Option<Value> {
    let len = rest.find(|c: char| !(c.is_ascii_alphanumeric() || "+-.".contains(c))).unwrap_or(rest.len());
    let word;
    (word, *rest) = rest.split_at(len);
    match serde_json::from_str(word).ok()? {
        Value::Number(number) if number.is_f64() => Number::from_f64(word.parse().ok()?).map(Value::Number),
        exact => Some(exact),
    }
}
