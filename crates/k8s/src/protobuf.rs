//! Fields and metadata in protobuf, the encoding of built-in resources. Field numbers are those of `k8s.io/apimachinery`.

use prost::encoding::{WireType, decode_key, decode_varint};

use crate::metadata::{Encoding, Metadata, text};

const UNKNOWN_TYPE_META: u32 = 1;
const UNKNOWN_RAW: u32 = 2;
const TYPE_API_VERSION: u32 = 1;
const TYPE_KIND: u32 = 2;
const OBJECT_META: u32 = 1;
const META_NAME: u32 = 1;
const META_NAMESPACE: u32 = 3;
const META_MANAGED_FIELDS: u32 = 17;
const ENTRY_MANAGER: u32 = 1;
const ENTRY_TIME: u32 = 4;
const TIME_SECONDS: u32 = 1;

/// One occurrence of a field in a message.
#[derive(Clone, Copy)]
pub struct Stored<'m> {
    pub number: u32,
    pub wire_type: WireType,
    pub payload: &'m [u8],
}

/// Reads a `runtime.Unknown`, the envelope of every object. The bytes after [`metadata_end`] may be missing.
pub fn read(unknown: &[u8]) -> Option<Metadata> {
    let type_meta = field(unknown, UNKNOWN_TYPE_META)?;
    let meta = raw(unknown).and_then(|object| field(object, OBJECT_META)).unwrap_or_default();
    let newest = repeated(meta, META_MANAGED_FIELDS).max_by_key(|entry| unix_time(entry));
    Some(Metadata {
        encoding: Encoding::Protobuf,
        api_version: field(type_meta, TYPE_API_VERSION).and_then(text),
        kind: field(type_meta, TYPE_KIND).and_then(text),
        namespace: field(meta, META_NAMESPACE).and_then(text),
        name: field(meta, META_NAME).and_then(text),
        writer: newest.and_then(|entry| text(field(entry, ENTRY_MANAGER)?)),
    })
}

/// Returns the offset at which the metadata ends, given the first bytes of a `runtime.Unknown`.
pub fn metadata_end(start: &[u8]) -> Option<usize> {
    let mut rest = from_raw(start)?.1;
    let (number, _, len) = take_head(&mut rest)?;
    (start.len() - rest.len()).checked_add(len).filter(|_| number == OBJECT_META)
}

/// Returns as much of the object inside a `runtime.Unknown` as is there.
fn raw(unknown: &[u8]) -> Option<&[u8]> {
    from_raw(unknown).map(|(len, rest)| rest.get(..len).unwrap_or(rest))
}

/// Returns the declared size of the object inside a `runtime.Unknown`, and all bytes from its start on.
fn from_raw(mut unknown: &[u8]) -> Option<(usize, &[u8])> {
    loop {
        match take_head(&mut unknown)? {
            (UNKNOWN_RAW, _, len) => return Some((len, unknown)),
            (_, _, len) => unknown = unknown.get(len..)?,
        }
    }
}

fn unix_time(entry: &[u8]) -> Option<i64> {
    let mut seconds = field(field(entry, ENTRY_TIME)?, TIME_SECONDS)?;
    decode_varint(&mut seconds).ok().map(u64::cast_signed)
}

fn field(message: &[u8], number: u32) -> Option<&[u8]> {
    repeated(message, number).next()
}

/// Iterates over the payloads of the fields with this number. Ends at the first malformed field.
fn repeated(mut message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || take_field(&mut message))
        .filter_map(move |stored| (stored.number == number).then_some(stored.payload))
}

/// Returns `None` if any field is malformed.
pub fn all_fields(mut message: &[u8]) -> Option<Vec<Stored<'_>>> {
    std::iter::from_fn(|| (!message.is_empty()).then(|| take_field(&mut message))).collect()
}

pub fn take_field<'m>(message: &mut &'m [u8]) -> Option<Stored<'m>> {
    let (number, wire_type, len) = take_head(message)?;
    Some(Stored { number, wire_type, payload: message.split_off(..len)? })
}

/// Takes the bytes before a field's payload. Returns the field's number and type, and the payload's size.
fn take_head(message: &mut &[u8]) -> Option<(u32, WireType, usize)> {
    let (number, wire_type) = decode_key(message).ok()?;
    let len = match wire_type {
        WireType::Varint => message.iter().position(|byte| *byte < 0x80)? + 1,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::LengthDelimited => usize::try_from(decode_varint(message).ok()?).ok()?,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((number, wire_type, len))
}
