//! Reads the keys and objects that Kubernetes stores.
//!
//! [`Metadata`] cheaply reads the few fields that statistics need. [`Document`] decodes a whole value, and prints it
//! as YAML, also in a form that can be created again.
//!
//! Any client can write any bytes, so no input causes an error or a panic. Foreign or malformed input yields
//! `None`, metadata without the unreadable fields, or a document of text or bytes.
//!
//! The crate is a core: no IO, threads, clocks, randomness or unordered maps.

mod cbor;
mod compression;
mod creatable;
pub mod difference;
mod document;
mod json;
mod key;
mod message;
mod metadata;
pub mod namespace;
mod protobuf;
mod schema;
mod secrets;
mod served;
mod time;
mod tree;
pub mod yaml;

pub use creatable::Removed;
pub use document::{Content, Document, to_yaml};
pub use key::{ObjectKey, is_common_kind, is_label};
pub use metadata::{Encoding, Metadata};
pub use secrets::Secrets;
