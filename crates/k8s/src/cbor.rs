//! Metadata in CBOR (RFC 8949), an optional encoding of custom resources. It has the structure of the JSON.
//!
//! The reader only skips items and borrows strings, and an object may be nested thousands of levels deep.
//! `cbor4ii` skips by recursion and stops at 256 levels. `ciborium-ll` cannot skip, so its five crates would
//! replace only `take_head`. `minicbor` would fit, but its licence (BlueOak-1.0.0) is not among those that
//! `cargo xtask dependencies` accepts.
//!
//! Kubernetes writes no indefinite lengths, so they count as malformed.

use crate::metadata::{Encoding, Metadata, text};

// Major types.
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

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
