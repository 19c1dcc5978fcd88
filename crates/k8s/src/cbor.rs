//! Objects in CBOR (RFC 8949), an optional encoding of custom resources. It has the structure of the JSON.
//!
//! The reader of metadata only skips items and borrows strings, and an object may be nested thousands of levels deep.
//! `cbor4ii` skips by recursion and stops at 256 levels. `ciborium-ll` cannot skip, so its five crates would
//! replace only `take_head`. `minicbor` would fit, but its licence (BlueOak-1.0.0) is not among those that
//! `cargo xtask dependencies` accepts.
//!
//! Kubernetes writes no indefinite lengths, so they count as malformed.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Map, Number, Value};

use crate::metadata::{Encoding, Metadata, text};
use crate::tree::lossy;

// Major types.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

/// Marks a byte string that JSON shows in base64. Other byte strings are text.
const TAG_BASE64: u64 = 22;
const TAG_SELF_DESCRIBED: u64 = 55799;

pub fn read(object: &[u8]) -> Metadata {
    let meta = field(object, "metadata").unwrap_or_default();
    let entries = children(field(meta, "managedFields").unwrap_or_default(), ARRAY);
    // Times are RFC 3339 in UTC, so the texts sort by time.
    let newest = entries.max_by_key(|entry| field(entry, "time").and_then(string));
    Metadata {
        encoding: Encoding::Cbor,
        api_version: text_field(object, "apiVersion"),
        kind: text_field(object, "kind"),
        namespace: text_field(meta, "namespace"),
        name: text_field(meta, "name"),
        writer: newest.and_then(|entry| text_field(entry, "manager")),
    }
}

/// Decodes a whole item. Returns `None` if it is malformed, has no form in JSON, or is nested deeper than `depth_max`.
pub fn decode(mut bytes: &[u8], depth_max: usize) -> Option<Value> {
    take_value(&mut bytes, depth_max).filter(|_| bytes.is_empty())
}

fn take_value(bytes: &mut &[u8], depth_left: usize) -> Option<Value> {
    let first = *bytes.first()?;
    if let BYTES | TEXT = first >> 5 {
        return take_string(bytes).map(|text| lossy(text).into());
    }
    let take_child = |bytes: &mut &[u8]| take_value(bytes, depth_left.checked_sub(1)?);
    match take_head(bytes)? {
        (UNSIGNED, number) => Some(number.into()),
        (NEGATIVE, number) => Some((-1 - i64::try_from(number).ok()?).into()),
        (ARRAY, count) => (0..count).map(|_| take_child(bytes)).collect(),
        (MAP, count) => {
            let fields = (0..count).map(|_| Some((lossy(take_string(bytes)?), take_child(bytes)?)));
            fields.collect::<Option<Map<_, _>>>().map(Value::Object)
        }
        (TAG, TAG_BASE64) => Some(BASE64_STANDARD.encode(take_string(bytes)?).into()),
        (TAG, TAG_SELF_DESCRIBED) => take_child(bytes),
        (_, bits) => simple_value(first, bits),
    }
}

fn take_string<'i>(bytes: &mut &'i [u8]) -> Option<&'i [u8]> {
    let (BYTES | TEXT, len) = take_head(bytes)? else { return None };
    bytes.split_off(..usize::try_from(len).ok()?)
}

/// Decodes a boolean, null or float from its first byte and its argument.
fn simple_value(first: u8, bits: u64) -> Option<Value> {
    let float = match first {
        0xf4 => return Some(false.into()),
        0xf5 => return Some(true.into()),
        0xf6 => return Some(Value::Null),
        0xf9 => half_float(u16::try_from(bits).ok()?)?,
        0xfa => f64::from(f32::from_bits(u32::try_from(bits).ok()?)),
        0xfb => f64::from_bits(bits),
        _ => return None,
    };
    Number::from_f64(float).map(Value::Number)
}

/// Returns `None` for infinity and NaN.
fn half_float(bits: u16) -> Option<f64> {
    let fraction = u64::from(bits & 0x3ff);
    // In units of 2^-24, the smallest step.
    let steps = match bits >> 10 & 0x1f {
        0 => fraction,
        0x1f => return None,
        exponent => (fraction | 0x400) << (exponent - 1),
    };
    let magnitude = steps as f64 / f64::from(1 << 24);
    Some(if bits >> 15 == 0 { magnitude } else { -magnitude })
}

fn text_field(map: &[u8], name: &str) -> Option<String> {
    text(string(field(map, name)?)?)
}

fn field<'i>(map: &'i [u8], name: &str) -> Option<&'i [u8]> {
    let mut items = children(map, MAP);
    loop {
        let (key, value) = (items.next()?, items.next()?);
        if string(key) == Some(name.as_bytes()) {
            return Some(value);
        }
    }
}

/// Returns the content of a string item. Kubernetes writes its strings as byte strings.
fn string(mut item: &[u8]) -> Option<&[u8]> {
    matches!(take_head(&mut item)?, (BYTES | TEXT, _)).then_some(item)
}

/// Iterates over the items inside `item`, if it has this major type. Ends at the first malformed one.
fn children(mut item: &[u8], major: u8) -> impl Iterator<Item = &[u8]> {
    let count = take_head(&mut item).filter(|head| head.0 == major).map_or(0, child_count);
    (0..count).map_while(move |_| take_item(&mut item))
}

/// Takes one item with its children. Does not recurse, so deep nesting cannot overflow the stack.
fn take_item<'i>(bytes: &mut &'i [u8]) -> Option<&'i [u8]> {
    let mut rest = *bytes;
    let mut pending = 1_u64;
    while pending > 0 {
        let head = take_head(&mut rest)?;
        if let (BYTES | TEXT, len) = head {
            rest = rest.get(usize::try_from(len).ok()?..)?;
        }
        pending = (pending - 1).checked_add(child_count(head))?;
    }
    bytes.split_off(..bytes.len() - rest.len())
}

fn child_count((major, argument): (u8, u64)) -> u64 {
    match major {
        ARRAY => argument,
        MAP => argument.saturating_mul(2),
        TAG => 1,
        _ => 0,
    }
}

/// Takes an item's major type and its argument, which is a value or a length.
fn take_head(bytes: &mut &[u8]) -> Option<(u8, u64)> {
    let first = *bytes.split_off_first()?;
    let argument = match first & 0x1f {
        small @ 0..24 => u64::from(small),
        width @ 24..28 => {
            let digits = bytes.split_off(..1_usize << (width - 24))?;
            digits.iter().fold(0, |number, digit| number << 8 | u64::from(*digit))
        }
        _ => return None,
    };
    Some((first >> 5, argument))
}
