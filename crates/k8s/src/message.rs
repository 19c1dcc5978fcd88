//! Turns an object in protobuf into the tree that the API server sends as JSON.
//!
//! Each function returns `None` if its input is malformed or exceeds a limit.

use base64::prelude::{BASE64_STANDARD, Engine};
use golang::duration::GoDuration;
use prost::encoding::{WireType, decode_varint};
use serde_json::{Map, Number, Value};

use crate::protobuf::{self, Stored};
use crate::schema::{Field, Message, SCHEMA, Shape, Type};
use crate::tree::{DEPTH_MAX, lossy};
use crate::{cbor, json, time};

/// The prefix of the name of a field that the table lacks, as in `unknownField42OfPodSpec`.
pub const UNKNOWN_FIELD: &str = "unknownField";

/// Two bytes can stand for a message with dozens of default fields. So a tree gets one field per byte of input,
/// within these bounds. Kubernetes writes its zeros out, and needs about one field per ten bytes.
const FIELD_COUNT_MIN: usize = 1024;
const FIELD_COUNT_MAX: usize = 1_000_000;

/// `ObjectMeta.clusterName`, which was removed in Kubernetes 1.25. Every older object has it, empty.
const META_CLUSTER_NAME: u32 = 15;

/// The beginning of the note on an object of which only the metadata is decoded.
pub const UNKNOWN_KIND: &str = "unknown kind";

type Object = Map<String, Value>;

/// Decodes a `runtime.Unknown`, the envelope of every object. Adds a note if a part has no known name.
pub fn decode(envelope: &[u8], notes: &mut Vec<String>) -> Option<Value> {
    let [type_meta, raw, content_encoding, content_type] = singular_fields(envelope)?;
    if !(delimited(content_encoding)?.is_empty() && delimited(content_type)?.is_empty()) {
        return None;
    }
    let [api_version, kind] = singular_fields(delimited(type_meta)?)?;
    let [api_version, kind] = [api_version?, kind?].map(|text| str::from_utf8(delimited(Some(text))?).ok());
    let (api_version, kind, raw) = (api_version?, kind?, delimited(Some(raw?))?);
    let fields_left = (FIELD_COUNT_MIN + raw.len()).min(FIELD_COUNT_MAX);
    let mut decoder = Decoder { fields_left, has_unknown_fields: false };
    let mut object = match SCHEMA.kind(api_version, kind) {
        Some(message) => decoder.message(message, raw, DEPTH_MAX)?,
        None => {
            let size = raw.len();
            notes.push(format!(
                "{UNKNOWN_KIND}, so only the metadata of its {size} bytes is shown: read it through the API"
            ));
            decoder.metadata_only(raw)?
        }
    };
    if decoder.has_unknown_fields {
        notes.push(format!("fields that this version of Kelson does not know begin with {UNKNOWN_FIELD}"));
    }
    object.insert("apiVersion".into(), api_version.into());
    object.insert("kind".into(), kind.into());
    Some(object.into())
}

struct Decoder {
    fields_left: usize,
    has_unknown_fields: bool,
}

impl Decoder {
    /// Decodes field 1, which is the metadata in nearly every kind.
    fn metadata_only(&mut self, raw: &[u8]) -> Option<Object> {
        let first = protobuf::all_fields(raw)?.into_iter().find(|stored| stored.number == 1);
        let meta = delimited(first).and_then(|meta| self.message(SCHEMA.object_meta(), meta, DEPTH_MAX));
        Some(meta.map(|meta| ("metadata".to_owned(), meta.into())).into_iter().collect())
    }

    fn message(&mut self, message: &Message, bytes: &[u8], depth_left: usize) -> Option<Object> {
        let depth_left = depth_left.checked_sub(1)?;
        let mut all = protobuf::all_fields(bytes)?;
        all.sort_by_key(|stored| stored.number);
        let mut object = Object::new();
        for field in &message.fields {
            let start = all.partition_point(|stored| stored.number < field.number);
            let end = all.partition_point(|stored| stored.number <= field.number);
            if field.omits_empty && start == end {
                continue;
            }
            match self.field(field, &all[start..end], depth_left)? {
                Value::Object(inline) if field.name.is_empty() => object.extend(inline),
                value if field.omits_empty && field.shape != Shape::Pointer && is_empty(&value) => {}
                value => drop(object.insert(field.name.to_owned(), value)),
            }
        }
        for run in all.chunk_by(|one, other| one.number == other.number) {
            let Stored { number, payload, .. } = run[0];
            let is_known = message.fields.iter().any(|field| field.number == number);
            let is_retired = number == META_CLUSTER_NAME
                && payload.is_empty()
                && message.name == SCHEMA.object_meta().name;
            if !is_known && !is_retired {
                self.has_unknown_fields = true;
                // An inline message has numbers of its own, which may equal those of its parent.
                let name = format!("{UNKNOWN_FIELD}{number}Of{}", message.name.rsplit('.').next()?);
                object.insert(name, unknown_field(run)?);
            }
        }
        self.fields_left = self.fields_left.checked_sub(1 + object.len())?;
        Some(object)
    }

    /// Decodes a field from all of its occurrences.
    fn field(&mut self, field: &Field, stored: &[Stored<'_>], depth_left: usize) -> Option<Value> {
        match (field.shape, stored) {
            (Shape::Pointer | Shape::List | Shape::Map, []) => Some(Value::Null),
            (Shape::Plain, []) => self.item(field.item, None, depth_left),
            (Shape::Plain | Shape::Pointer, [one]) => self.item(field.item, Some(*one), depth_left),
            // Kubernetes writes such a field once. Showing only the last occurrence would hide the others.
            (Shape::Plain | Shape::Pointer, _) => None,
            (Shape::List, _) => self.list(field.item, stored, depth_left.checked_sub(1)?),
            (Shape::Map, _) => self.map(field.item, stored, depth_left.checked_sub(1)?),
        }
    }

    fn list(&mut self, item: Type, all: &[Stored<'_>], depth_left: usize) -> Option<Value> {
        let mut items = Vec::new();
        for stored in all {
            let is_varint = matches!(item, Type::Bool | Type::Int32 | Type::Int64);
            if is_varint && stored.wire_type == WireType::LengthDelimited {
                for payload in stored.payload.split_inclusive(|byte| *byte < 0x80) {
                    let packed = Stored { wire_type: WireType::Varint, payload, ..*stored };
                    items.push(self.item(item, Some(packed), depth_left)?);
                }
            } else {
                items.push(self.item(item, Some(*stored), depth_left)?);
            }
        }
        Some(items.into())
    }

    fn map(&mut self, item: Type, entries: &[Stored<'_>], depth_left: usize) -> Option<Value> {
        let decode_entry = |entry: &Stored<'_>| {
            let [key, value] = singular_fields(delimited(Some(*entry))?)?;
            Some((lossy(delimited(key)?), self.item(item, value, depth_left)?))
        };
        entries.iter().map(decode_entry).collect::<Option<Object>>().map(Value::Object)
    }

    /// Decodes one value, or returns the zero value of its type if nothing is stored.
    fn item(&mut self, item: Type, stored: Option<Stored<'_>>, depth_left: usize) -> Option<Value> {
        Some(match item {
            Type::Bool => (integer(stored)? != 0).into(),
            Type::Int32 => (integer(stored)? as i32).into(),
            Type::Int64 => integer(stored)?.into(),
            Type::Float64 => Number::from_f64(float(stored)?)?.into(),
            Type::String => lossy(delimited(stored)?).into(),
            Type::Bytes if stored.is_none() => Value::Null,
            Type::Bytes => BASE64_STANDARD.encode(delimited(stored)?).into(),
            Type::Strings => strings(delimited(stored)?)?,
            Type::Time | Type::MicroTime => timestamp(item, delimited(stored)?)?,
            Type::Duration => {
                let [nanos] = singular_fields(delimited(stored)?)?;
                GoDuration(integer(nanos)?).to_string().into()
            }
            Type::Quantity => match singular_fields(delimited(stored)?)? {
                [None] => "0".into(),
                [text] => lossy(delimited(text)?).into(),
            },
            Type::IntOrString => int_or_string(delimited(stored)?)?,
            Type::Json => embedded(delimited(stored)?, depth_left)?,
            Type::Message(index) => {
                let message = SCHEMA.message(index);
                let object = self.message(message, delimited(stored)?, depth_left)?;
                let is_union = message.is_union && object.len() == message.fields.len();
                if is_union { chosen(object) } else { object.into() }
            }
        })
    }
}

/// Returns whether Go's `omitempty` omits the value.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_true) => !is_true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// Returns the field of a union that JSON shows: a list before a message, and a message before a boolean.
fn chosen(union: Object) -> Value {
    let rank = |value: &Value| (value.is_array(), value.is_object(), value.is_boolean());
    union.into_values().max_by_key(rank).unwrap_or_default()
}

/// Shows a field of unknown type as a number, as text, or in base64.
fn unknown_field(all: &[Stored<'_>]) -> Option<Value> {
    let show = |stored: &Stored<'_>| match (stored.wire_type, str::from_utf8(stored.payload)) {
        (WireType::Varint, _) => integer(Some(*stored)).map(Value::from),
        (WireType::LengthDelimited, Ok(text)) if !text.contains(char::is_control) => Some(text.into()),
        _ => Some(undecoded(stored.payload)),
    };
    match all {
        [one] => show(one),
        _ => all.iter().map(show).collect(),
    }
}

fn undecoded(bytes: &[u8]) -> Value {
    format!("base64:{}", BASE64_STANDARD.encode(bytes)).into()
}

fn strings(message: &[u8]) -> Option<Value> {
    let text = |stored: Stored<'_>| delimited(Some(stored)).filter(|_| stored.number == 1).map(lossy);
    let items: Vec<String> = protobuf::all_fields(message)?.into_iter().map(text).collect::<Option<_>>()?;
    Some(if items.is_empty() { Value::Null } else { items.into() })
}

fn timestamp(item: Type, message: &[u8]) -> Option<Value> {
    let [seconds, nanos] = singular_fields(message)?;
    let (seconds, nanos) = (integer(seconds)?, integer(nanos)?);
    Some(match item {
        _ if message.is_empty() => Value::Null,
        Type::MicroTime => {
            let seconds = seconds.checked_add(nanos.div_euclid(1_000_000_000))?;
            format!("{}.{:06}Z", time::format(seconds), nanos.rem_euclid(1_000_000_000) / 1000).into()
        }
        _ => format!("{}Z", time::format(seconds)).into(),
    })
}

fn int_or_string(message: &[u8]) -> Option<Value> {
    let [choice, number, text] = singular_fields(message)?;
    match integer(choice)? {
        0 => Some((integer(number)? as i32).into()),
        1 => Some(lossy(delimited(text)?).into()),
        _ => None,
    }
}

/// Decodes a `RawExtension`, a `FieldsV1` or a `JSON`.
fn embedded(message: &[u8], depth_left: usize) -> Option<Value> {
    let [raw] = singular_fields(message)?;
    Some(match delimited(raw)? {
        [] => Value::Null,
        raw => {
            // JSON begins with ASCII, and a map or tag of CBOR does not.
            let decode = if raw[0].is_ascii() { json::decode } else { cbor::decode };
            decode(raw, depth_left).unwrap_or_else(|| undecoded(raw))
        }
    })
}

/// Returns the fields 1 to `N` of a message that has no others, and none twice.
fn singular_fields<const N: usize>(mut message: &[u8]) -> Option<[Option<Stored<'_>>; N]> {
    let mut fields = [None; N];
    while !message.is_empty() {
        let stored = protobuf::take_field(&mut message)?;
        if fields.get_mut(usize::try_from(stored.number).ok()?.checked_sub(1)?)?.replace(stored).is_some() {
            return None;
        }
    }
    Some(fields)
}

/// Returns the bytes of a string or message. An absent field is empty.
fn delimited(stored: Option<Stored<'_>>) -> Option<&[u8]> {
    let Some(stored) = stored else { return Some(&[]) };
    (stored.wire_type == WireType::LengthDelimited).then_some(stored.payload)
}

fn integer(stored: Option<Stored<'_>>) -> Option<i64> {
    let Some(Stored { wire_type, mut payload, .. }) = stored else { return Some(0) };
    decode_varint(&mut payload).ok().filter(|_| wire_type == WireType::Varint).map(u64::cast_signed)
}

fn float(stored: Option<Stored<'_>>) -> Option<f64> {
    let Some(Stored { wire_type, payload, .. }) = stored else { return Some(0.0) };
    payload.try_into().ok().filter(|_| wire_type == WireType::SixtyFourBit).map(f64::from_le_bytes)
}
