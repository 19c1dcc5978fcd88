//! The protobuf messages of Kubernetes' built-in kinds, and how each field appears in JSON.
//!
//! `cargo xtask kubernetes-schema` writes the table `schema.txt`. Its lines have three forms:
//!
//! ```text
//! kind v1 Secret core/v1.Secret
//! message core/v1.Secret 1:metadata:meta/v1.ObjectMeta 5:immutable?:*bool 2:data?:{}bytes
//! union apiextensions/v1.JSONSchemaPropsOrBool 1:Allows:bool 2:Schema:*.JSONSchemaProps
//! ```
//!
//! A field is `number:name:type`. The prefix of the type is its [`Shape`]. A message whose name begins with a dot is
//! in the package of the line's message.

use std::collections::BTreeMap;
use std::sync::LazyLock;

const TABLE: &str = include_str!("schema.txt");

pub static SCHEMA: LazyLock<Schema> =
    LazyLock::new(|| Schema::parse(TABLE).expect("a test parses the embedded table"));

pub struct Schema {
    messages: Vec<Message>,
    /// The index of each kind's message, by API version and kind.
    kinds: BTreeMap<(&'static str, &'static str), usize>,
    object_meta: usize,
}

pub struct Message {
    pub name: &'static str,
    /// Whether the message's JSON is that of the one field that is set.
    pub is_union: bool,
    pub fields: Vec<Field>,
}

pub struct Field {
    pub number: u32,
    /// Empty if the fields of this message are written inline, among those of its parent.
    pub name: &'static str,
    /// Whether JSON omits an empty value. Written as `?` after the name.
    pub omits_empty: bool,
    pub shape: Shape,
    pub item: Type,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Protobuf always has the field, so a zero stands for "not set".
    Plain,
    /// `*`: protobuf has the field only if it is set, so a zero is a value.
    Pointer,
    /// `[]`
    List,
    /// `{}`, with strings as keys.
    Map,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Bool,
    Int32,
    Int64,
    Float64,
    String,
    Bytes,
    /// A list of strings in a message of its own.
    Strings,
    Time,
    MicroTime,
    Duration,
    Quantity,
    IntOrString,
    /// JSON or CBOR in a message of its own.
    Json,
    /// An index for [`Schema::message`].
    Message(usize),
}

impl Schema {
    pub fn kind(&self, api_version: &str, kind: &str) -> Option<&Message> {
        let kinds: &BTreeMap<(&str, &str), usize> = &self.kinds;
        kinds.get(&(api_version, kind)).map(|index| self.message(*index))
    }

    pub fn message(&self, index: usize) -> &Message {
        &self.messages[index]
    }

    pub fn object_meta(&self) -> &Message {
        self.message(self.object_meta)
    }

    /// Returns `None` if a line is malformed or names a missing message.
    fn parse(table: &'static str) -> Option<Schema> {
        let lines = table.lines().filter(|line| !line.starts_with('#'));
        let (kinds, messages): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("kind "));
        let names = messages.iter().enumerate().map(|(index, line)| Some((line.split(' ').nth(1)?, index)));
        let indexes: Indexes = names.collect::<Option<_>>()?;
        let parse_kind = |line: &'static str| {
            let mut words = line.split(' ').skip(1);
            Some(((words.next()?, words.next()?), *indexes.get(words.next()?)?))
        };
        Some(Schema {
            messages: messages.iter().map(|line| parse_message(line, &indexes)).collect::<Option<_>>()?,
            kinds: kinds.into_iter().map(parse_kind).collect::<Option<_>>()?,
            object_meta: *indexes.get("meta/v1.ObjectMeta")?,
        })
    }
}

/// The index of each message, by its full name.
type Indexes = BTreeMap<&'static str, usize>;

fn parse_message(line: &'static str, indexes: &Indexes) -> Option<Message> {
    let mut words = line.split(' ');
    let (is_union, name) = (words.next()? == "union", words.next()?);
    let (package, _) = name.split_once('.')?;
    let fields = words.map(|word| parse_field(word, package, indexes)).collect::<Option<_>>()?;
    Some(Message { name, is_union, fields })
}

fn parse_field(word: &'static str, package: &str, indexes: &Indexes) -> Option<Field> {
    let mut parts = word.split(':');
    let (number, name, full_type) = (parts.next()?.parse().ok()?, parts.next()?, parts.next()?);
    let (shape, item) = [("*", Shape::Pointer), ("[]", Shape::List), ("{}", Shape::Map), ("", Shape::Plain)]
        .into_iter()
        .find_map(|(prefix, shape)| Some((shape, full_type.strip_prefix(prefix)?)))?;
    let item = match item {
        "bool" => Type::Bool,
        "int32" => Type::Int32,
        "int64" => Type::Int64,
        "float64" => Type::Float64,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "strings" => Type::Strings,
        "time" => Type::Time,
        "microtime" => Type::MicroTime,
        "duration" => Type::Duration,
        "quantity" => Type::Quantity,
        "intorstring" => Type::IntOrString,
        "json" => Type::Json,
        local if local.starts_with('.') => Type::Message(*indexes.get([package, local].concat().as_str())?),
        full => Type::Message(*indexes.get(full)?),
    };
    Some(Field { number, name: name.trim_end_matches('?'), omits_empty: name.ends_with('?'), shape, item })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_parses_and_each_kind_has_its_metadata_first() {
        assert!(SCHEMA.kinds.len() > 100);
        for index in SCHEMA.kinds.values() {
            let message = SCHEMA.message(*index);
            let first = message.fields.iter().find(|field| field.number == 1).expect(message.name);
            assert!(first.item == Type::Message(SCHEMA.object_meta), "{}", message.name);
        }
    }
}
