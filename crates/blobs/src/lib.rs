//! Named files, called *blobs*, in an S3 bucket or a directory.
//!
//! A name is relative to the configured folder, and `/` separates its parts. A blob appears whole or not at all, and
//! is durable once the call that wrote it has returned. Every call blocks, so none may run on a tokio worker.

mod directory;
mod error;
mod reader;
mod s3;

use std::fmt::Display;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use bytes::Bytes;

pub use directory::Directory;
pub use error::{Error, ErrorKind};
pub use reader::Reader;
pub use s3::{Bucket, BucketLookup, Endpoint, Folder, Proxy, Region, S3, S3Options, Secret};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Blob {
    pub name: String,
    pub size_bytes: u64,
}

/// What lies directly in one folder, in name order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Children {
    /// The last part of each folder's name.
    pub folders: Vec<String>,
    pub blobs: Vec<Blob>,
}

/// Receives the number of bytes that are done. The number may repeat or start over.
/// `Break` ends the call with [`ErrorKind::Stopped`].
pub type Progress<'a> = dyn FnMut(u64) -> ControlFlow<()> + 'a;

/// A place for blobs. It displays as its address, without secrets: `s3://prod-etcd/eu-1`, `/mnt/archive`.
///
/// A `folder` has no `/` at either end, and the empty folder is the top. A folder that does not exist is empty.
pub trait Blobs: Display + Send + Sync {
    /// Writes a small blob, or replaces it.
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error>;

    /// Writes the content of a local file, in parts. After a failure, another call with the same name and the same
    /// unchanged file resumes the upload. Until then, or until [`Blobs::abandon`], a hidden file may lie beside `file`.
    fn upload(&self, name: &str, file: &Path, progress: &mut Progress<'_>) -> Result<(), Error>;

    /// Discards the parts of an upload that has failed and will not be resumed.
    fn abandon(&self, name: &str, file: &Path) -> Result<(), Error>;

    /// Reads a range that lies within the blob. [`Reader`] reads a whole one.
    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error>;

    /// Lists the blobs at any depth below `folder` whose names sort after `after`, in name order.
    fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<Blob>, Error>;

    fn children(&self, folder: &str) -> Result<Children, Error>;

    /// Deletes blobs. One that does not exist is no error.
    fn delete(&self, names: &[String]) -> Result<(), Error>;
}

fn join(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}
