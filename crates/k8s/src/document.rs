//! Any stored value, decoded for people to read.

use serde_json::Value;

use crate::compression::{self, Frame};
use crate::creatable::{self, Removed};
use crate::metadata::{CBOR_PREFIX, ENCRYPTED_PREFIX, PROTOBUF_PREFIX};
use crate::secrets::{self, Secrets};
use crate::tree::DEPTH_MAX;
use crate::{cbor, json, message, served, yaml};

/// Indentation can multiply the size of a deeply nested value. YAML above this multiple of the inflated value's
/// size, plus the allowance, is written without indentation instead.
const YAML_SIZE_FACTOR: usize = 32;
const YAML_SIZE_ALLOWANCE: usize = 64 << 10;

/// The factor for the schemas that a definition repeats in each version. It is lower, because they multiply the size too.
const YAML_SIZE_FACTOR_REPEATED: usize = 4;

/// The longest provider, version or key name that is taken from the envelope of an encrypted value.
const ENVELOPE_PART_LEN_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    pub content: Content,
    /// What the content omits or cannot name, and why. May contain control characters from the value.
    pub notes: Vec<String>,
    /// Whether [`Secrets::Shown`] would show more.
    pub is_masked: bool,
    yaml_size_max: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// A Kubernetes object, in the form of the API's JSON.
    Object(Value),
    Text(String),
    Bytes(Vec<u8>),
    /// The value is encrypted, or is unreadable and may be a Secret. A note says which.
    Withheld,
}

/// Returns any value as YAML. An object lacks the changes of [`Document::at_revision`].
pub fn to_yaml(key: &[u8], value: &[u8], secrets: Secrets) -> String {
    Document::decode(key, value, secrets).to_yaml()
}

impl Document {
    /// Decodes any value. The key only serves to recognise Secrets.
    pub fn decode(key: &[u8], value: &[u8], secrets: Secrets) -> Document {
        if !value.starts_with(compression::PREFIX) {
            return Document::decode_inflated(key, value, secrets);
        }
        match Frame::parse(value).and_then(|frame| frame.inflate()) {
            Ok(inflated) => Document::decode_inflated(key, &inflated, secrets),
            Err(error) => {
                let note = format!("compressed by Kubernetes, but {error}");
                // The kind cannot be read, so any such value may be a Secret.
                Document::unreadable(value, vec![note], secrets)
            }
        }
    }

    /// Changes an object as the API server does when it reads the record with this mod revision. Above all, this adds
    /// the `resourceVersion`, which is not stored.
    pub fn at_revision(mut self, mod_revision: i64) -> Document {
        if let Content::Object(object) = &mut self.content {
            self.yaml_size_max += YAML_SIZE_FACTOR_REPEATED * served::complete(object, mod_revision);
        }
        self
    }

    /// Converts an object to its served version, and removes all that would keep it from being created again.
    pub fn make_creatable(&mut self) -> Removed {
        let Content::Object(object) = &mut self.content else { return Removed::default() };
        self.yaml_size_max += YAML_SIZE_FACTOR_REPEATED * served::complete(object, 0);
        creatable::strip(object)
    }

    pub fn remove_managed_fields(&mut self) {
        if let Content::Object(object) = &mut self.content
            && let Some(Value::Object(metadata)) = object.get_mut("metadata")
        {
            metadata.remove("managedFields");
        }
    }

    pub fn object(&self) -> Option<&Value> {
        if let Content::Object(object) = &self.content { Some(object) } else { None }
    }

    /// Returns whether the value is an object, and more than its metadata could be decoded.
    pub fn is_readable(&self) -> bool {
        self.object().is_some() && !self.notes.iter().any(|note| note.starts_with(message::UNKNOWN_KIND))
    }

    /// Returns whether the value is an object whose deletion has begun.
    pub fn is_in_deletion(&self) -> bool {
        self.object().is_some_and(|object| object["metadata"]["deletionTimestamp"].is_string())
    }

    /// Returns one YAML document, with the notes as leading comments. It has no control character but the newline.
    pub fn to_yaml(&self) -> String {
        let mut out: String = self.notes.iter().map(|note| yaml::comment(note.as_bytes())).collect();
        out += &match &self.content {
            Content::Object(object) => yaml::tree(object, self.yaml_size_max),
            Content::Text(text) => yaml::text(text),
            Content::Bytes(bytes) => yaml::binary(bytes),
            Content::Withheld => String::new(),
        };
        out
    }

    fn decode_inflated(key: &[u8], value: &[u8], secrets: Secrets) -> Document {
        if value.starts_with(ENCRYPTED_PREFIX) {
            return Document::new(Content::Withheld, vec![describe_encrypted(value)], value);
        }
        let mut notes = Vec::new();
        let (tree, encoding) = if let Some(envelope) = value.strip_prefix(PROTOBUF_PREFIX) {
            (message::decode(envelope, &mut notes), Some("protobuf"))
        } else if value.starts_with(CBOR_PREFIX) {
            (cbor::decode(value, DEPTH_MAX), Some("CBOR"))
        } else {
            (json::decode(value, DEPTH_MAX), None)
        };
        if let Some(mut object) = tree.filter(is_object) {
            let is_masked = secrets == Secrets::Masked && secrets::mask(key, &mut object);
            return Document { is_masked, ..Document::new(Content::Object(object), notes, value) };
        }
        let describe =
            |name| format!("begins like an object in {name}, but is malformed or too complex to decode");
        let secrets = if secrets::may_be_secret(key, value) { secrets } else { Secrets::Shown };
        Document::unreadable(value, encoding.map(describe).into_iter().collect(), secrets)
    }

    /// Shows a value that is no object as text or bytes, or withholds all of it if `secrets` are masked.
    fn unreadable(value: &[u8], mut notes: Vec<String>, secrets: Secrets) -> Document {
        let is_masked = secrets == Secrets::Masked;
        let content = match str::from_utf8(value) {
            _ if is_masked => {
                notes.push(format!("{} hidden, because the value may be a Secret", size_text(value)));
                Content::Withheld
            }
            Ok(text) if !text.contains('\0') => Content::Text(text.to_owned()),
            _ => Content::Bytes(value.to_vec()),
        };
        Document { is_masked, ..Document::new(content, notes, value) }
    }

    fn new(content: Content, notes: Vec<String>, value: &[u8]) -> Document {
        let yaml_size_max = YAML_SIZE_ALLOWANCE + YAML_SIZE_FACTOR * value.len();
        Document { content, notes, is_masked: false, yaml_size_max }
    }
}

fn is_object(tree: &Value) -> bool {
    ["apiVersion", "kind"].iter().all(|name| tree[name].as_str().is_some_and(|text| !text.is_empty()))
}

/// Describes a value that begins with `k8s:enc:<provider>:<version>:<key name>:`.
fn describe_encrypted(value: &[u8]) -> String {
    let parts: Vec<&[u8]> = value.splitn(6, |byte| *byte == b':').collect();
    let details = match parts[..] {
        [_, _, provider, version, key, _]
            if parts[..5].iter().all(|part| part.len() <= ENVELOPE_PART_LEN_MAX) =>
        {
            let [provider, version, key] = [provider, version, key].map(String::from_utf8_lossy);
            format!(" ({provider} {version}, key \"{key}\")")
        }
        _ => String::new(),
    };
    format!("encrypted by Kubernetes{details}, {}: read it through the API", size_text(value))
}

/// Returns a size such as `1,204 bytes`.
fn size_text(value: &[u8]) -> String {
    let mut digits = value.len().to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits} {}", if value.len() == 1 { "byte" } else { "bytes" })
}
