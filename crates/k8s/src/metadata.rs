//! The metadata of a stored object, in any encoding.

use crate::compression::{self, Frame};
use crate::{cbor, json, protobuf};

pub(crate) const PROTOBUF_PREFIX: &[u8] = b"k8s\0";
pub(crate) const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";
/// The tag of self-described CBOR.
pub(crate) const CBOR_PREFIX: &[u8] = b"\xd9\xd9\xf7";

/// Enough of a value to hold the type and the size of the metadata in protobuf.
const HEAD_LEN: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Protobuf,
    Json,
    Cbor,
    /// Encrypted by kube-apiserver. No field is readable.
    Encrypted,
}

/// The fields that all objects share. A field is `None` if it is absent, empty or unreadable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub encoding: Encoding,
    pub api_version: Option<String>,
    /// The type's name, such as `Pod`.
    pub kind: Option<String>,
    pub namespace: Option<String>,
    pub name: Option<String>,
    /// The manager of the newest entry of `managedFields`. Times have whole seconds; the later entry wins a tie.
    pub writer: Option<String>,
}

impl Metadata {
    /// Returns `None` unless the value is encrypted by Kubernetes or has an API version and a kind.
    ///
    /// Of a compressed value in protobuf, only the metadata is inflated.
    pub fn read(value: &[u8]) -> Option<Metadata> {
        if !value.starts_with(compression::PREFIX) {
            return Metadata::read_inflated(value);
        }
        let frame = Frame::parse(value).ok()?;
        let head = frame.inflate_start(HEAD_LEN).ok()?;
        let end = head.strip_prefix(PROTOBUF_PREFIX).and_then(protobuf::metadata_end);
        match end.map_or(usize::MAX, |end| end.saturating_add(PROTOBUF_PREFIX.len())) {
            len if len <= head.len() || head.len() < HEAD_LEN => Metadata::read_inflated(&head),
            len => Metadata::read_inflated(&frame.inflate_start(len).ok()?),
        }
    }

    fn read_inflated(value: &[u8]) -> Option<Metadata> {
        let metadata = if value.starts_with(ENCRYPTED_PREFIX) {
            return Some(Metadata::empty(Encoding::Encrypted));
        } else if let Some(message) = value.strip_prefix(PROTOBUF_PREFIX) {
            protobuf::read(message)?
        } else if let Some(item) = value.strip_prefix(CBOR_PREFIX) {
            cbor::read(item)
        } else {
            json::read(value)?
        };
        (metadata.api_version.is_some() && metadata.kind.is_some()).then_some(metadata)
    }

    fn empty(encoding: Encoding) -> Metadata {
        Metadata { encoding, api_version: None, kind: None, namespace: None, name: None, writer: None }
    }
}

/// Returns `None` if the bytes are empty or not UTF-8.
pub(crate) fn text(bytes: impl AsRef<[u8]>) -> Option<String> {
    str::from_utf8(bytes.as_ref()).ok().filter(|text| !text.is_empty()).map(str::to_owned)
}
