//! Hides the values of Secrets.
//!
//! A damaged value may have any shape. So in a Secret everything is hidden, except for the fields that are known to
//! be harmless.

use serde_json::{Map, Value};

use crate::key::ObjectKey;
use crate::message::UNKNOWN_FIELD;

/// Whether the values of Secrets are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    Masked,
    Shown,
}

/// Annotations in which kubectl, kapp, Rancher, OpenShift and Banzai Cloud's library for operators repeat the values.
const COPYING_ANNOTATIONS: [&str; 5] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "kapp.k14s.io/original",
    "objectset.rio.cattle.io/applied",
    "openshift.io/token-secret.value",
    "banzaicloud.com/last-applied",
];

/// The kind `Secret` in protobuf, JSON, the two string types of CBOR, and YAML.
const KIND_MARKS: [&[u8]; 5] =
    [b"\x12\x06Secret", b"\"Secret\"", b"kind\x46Secret", b"kind\x66Secret", b"kind: Secret"];

/// Returns whether a value that is no readable object may be a Secret. The key may have any `--etcd-prefix`.
pub fn may_be_secret(key: &[u8], value: &[u8]) -> bool {
    contains(key, b"/secrets/") || KIND_MARKS.iter().any(|mark| contains(value, mark))
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Masks an object if it is a Secret or contains one. Returns whether anything was hidden.
pub fn mask(key: &[u8], object: &mut Value) -> bool {
    let mut masker = Masker { has_hidden: false };
    let has_secret_key = key.starts_with(b"/registry/secrets/")
        || ObjectKey::parse(key).is_some_and(|key| key.kind == "secrets");
    match object {
        Value::Object(fields) if has_secret_key || is_secret(fields) => masker.secret(fields),
        _ => masker.embedded(object),
    }
    masker.has_hidden
}

/// Returns whether an object is a Secret or a list of Secrets. A custom resource of that name has a group.
fn is_secret(object: &Map<String, Value>) -> bool {
    let text = |name| object.get(name).and_then(Value::as_str).unwrap_or_default();
    matches!(text("kind"), "Secret" | "SecretList") && !text("apiVersion").contains('/')
}

struct Masker {
    has_hidden: bool,
}

impl Masker {
    fn secret(&mut self, secret: &mut Map<String, Value>) {
        for (name, value) in secret {
            match (name.as_str(), value) {
                ("apiVersion" | "kind" | "type", value @ Value::String(_)) => self.copies(value),
                ("immutable", Value::Bool(_)) => {}
                ("metadata", value @ Value::Object(_)) => self.copies(value),
                ("data", Value::Object(data)) if data.keys().all(|key| is_data_key(key)) => {
                    data.values_mut().for_each(|value| self.hide_with_size(value, base64_size));
                }
                ("stringData", Value::Object(data)) if data.keys().all(|key| is_data_key(key)) => {
                    data.values_mut().for_each(|value| self.hide(value));
                }
                (_, value) => self.hide(value),
            }
        }
    }

    /// Masks the Secrets inside another object, such as a custom resource with a list of manifests.
    fn embedded(&mut self, value: &mut Value) {
        // A mere reference to a Secret has none of these fields.
        let has_values = |fields: &Map<_, _>| {
            ["data", "stringData", "items"].iter().any(|name| fields.contains_key(*name))
        };
        match value {
            Value::Object(fields) if is_secret(fields) && has_values(fields) => self.secret(fields),
            Value::Object(fields) => {
                fields.values_mut().for_each(|field| self.embedded(field));
                if let Some(metadata) = fields.get_mut("metadata").filter(|_| self.has_hidden) {
                    self.copies(metadata);
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.embedded(item)),
            _ => {}
        }
    }

    /// Hides the parts of the metadata that may repeat the values.
    fn copies(&mut self, value: &mut Value) {
        match value {
            Value::String(text) if may_hold_values(text) => self.hide(value),
            Value::Object(fields) if fields.keys().any(|name| may_hold_values(name)) => self.hide(value),
            Value::Object(fields) => {
                for (name, field) in fields {
                    let is_copy =
                        COPYING_ANNOTATIONS.contains(&name.as_str()) || name.starts_with(UNKNOWN_FIELD);
                    if is_copy { self.hide(field) } else { self.copies(field) }
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.copies(item)),
            _ => {}
        }
    }

    fn hide(&mut self, value: &mut Value) {
        self.hide_with_size(value, str::len);
    }

    /// Replaces a value with a text that is not base64, so that the API server rejects a masked Secret.
    fn hide_with_size(&mut self, value: &mut Value, size: fn(&str) -> usize) {
        self.has_hidden = true;
        *value = match value.as_str().map(size) {
            Some(1) => "<hidden, 1 byte>".into(),
            Some(size) => format!("<hidden, {size} bytes>").into(),
            None => "<hidden>".into(),
        };
    }
}

/// Returns whether a text is a manifest with values, or a misread entry of a protobuf map, whose value has the tag 0x12.
fn may_hold_values(text: &str) -> bool {
    ["\"data\"", "\"stringData\"", "\x12"].iter().any(|mark| text.contains(mark))
}

/// Returns whether the API server accepts the key. A key with a damaged length includes its value.
fn is_data_key(key: &str) -> bool {
    key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

fn base64_size(text: &str) -> usize {
    text.trim_end_matches('=').len() * 3 / 4
}
