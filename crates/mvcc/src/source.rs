//! The interface through which the store reads the `key` bucket of the database file.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::StepBy;
use std::ops::{ControlFlow, Range};

use crate::revision::{RecordKey, RevisionPair};

/// The location of a record in the database file. It is only valid for the source that returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRef {
    /// Byte offset in the file, or any other position that the source can resolve.
    pub offset: u64,
    /// Length of the record in bytes.
    pub len: u32,
}

/// The position of the last lookup. Ranges often read neighbouring records, and the hint lets such a lookup
/// start nearby instead of at the root.
///
/// Only the source interprets `words`; all zeros means no hint. A hint must never change the result, even if
/// it comes from another source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FindHint {
    pub words: [u64; 4],
}

/// A scan callback. It receives a key and its value, and returns whether to continue.
pub type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// An immutable state of the `key` bucket. `storage` implements it with a read transaction of the database
/// file. That transaction, and all bytes referenced through it, live as long as the source.
pub trait RecordSource: Send + Sync {
    /// Looks up the value stored under exactly this key.
    fn find(&self, key: &[u8], hint: &mut FindHint) -> Result<Option<FileRef>, SourceError>;

    /// Looks up the puts at `revisions`, which are in ascending order, and returns one result for each.
    fn find_puts(&self, revisions: &[RevisionPair]) -> Result<Vec<Option<FileRef>>, SourceError> {
        let mut hint = FindHint::default();
        revisions.iter().map(|at| self.find(&at.to_bytes(), &mut hint)).collect()
    }

    /// Announces that the puts at `revisions` will be looked up soon. The source may read them from the disk in parallel.
    fn read_ahead(&self, _revisions: &[RevisionPair]) {}

    /// Returns the bytes of a reference that this source returned.
    fn bytes(&self, at: FileRef) -> &[u8];

    /// Checks that the bytes of a reference are still intact. Call this if much time may have passed since the lookup.
    fn recheck(&self, _at: FileRef) -> Result<(), SourceError> {
        Ok(())
    }

    /// Returns a source with the same records and references that relies on no earlier check of the file, unless this
    /// source is one. Writes look records up there, because what they read ends up in the replicated state.
    fn strict(&self) -> Option<&dyn RecordSource> {
        None
    }

    /// Announces that the record will be read soon. The source may load it into the processor's cache.
    fn prefetch(&self, _at: FileRef) {}

    /// Visits all pairs with key >= `from` in key order, until `visit` breaks.
    fn scan(&self, from: &[u8], visit: &mut Visit<'_>) -> Result<(), SourceError>;

    /// Divides the pairs with key >= `from` into pages. By default, one page holds them all.
    fn pages<'s>(&'s self, from: &'s [u8]) -> Result<Box<dyn RecordPages + 's>, SourceError> {
        Ok(Box::new(OnePage { source: self, from }))
    }
}

/// Works like [`Visit`], but first receives the rank of the pair's page.
pub type VisitRanked<'v> = dyn FnMut(usize, &[u8], &[u8]) -> ControlFlow<()> + 'v;

/// The pairs of a source, in pages that can be read in parallel. A page holds consecutive pairs. Pages are numbered
/// in the order that is fastest to read; a page's rank is its position in key order.
pub trait RecordPages: Sync {
    fn count(&self) -> usize;

    /// Returns the file's id of the page with this rank, for error messages.
    fn id(&self, _rank: usize) -> Option<u64> {
        None
    }

    /// Visits the pairs of the pages with these numbers, until `visit` breaks.
    fn scan(&self, numbers: StepBy<Range<usize>>, visit: &mut VisitRanked<'_>) -> Result<(), SourceError>;
}

struct OnePage<'s, S: ?Sized> {
    source: &'s S,
    from: &'s [u8],
}

impl<S: RecordSource + ?Sized> RecordPages for OnePage<'_, S> {
    fn count(&self) -> usize {
        1
    }

    fn scan(
        &self,
        mut numbers: StepBy<Range<usize>>,
        visit: &mut VisitRanked<'_>,
    ) -> Result<(), SourceError> {
        numbers.try_for_each(|_| self.source.scan(self.from, &mut |key, value| visit(0, key, value)))
    }
}

/// The database file is damaged or unreadable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceError {
    /// The index lists a record that is not in the file.
    MissingRecord(RevisionPair),
    /// A key of the bucket is not a valid revision.
    MalformedKey(Vec<u8>),
    /// A value does not decode as an `mvccpb.KeyValue`.
    MalformedRecord(RevisionPair),
    /// A page of the file is malformed or does not match its checksum. Holds the underlying error's message.
    Unreadable(String),
    /// Another error, with the page of the file that holds the damage.
    OnPage(u64, Box<SourceError>),
}

impl SourceError {
    pub(crate) fn parse_key(bytes: &[u8]) -> Result<RecordKey, SourceError> {
        RecordKey::from_bytes(bytes).ok_or_else(|| SourceError::MalformedKey(bytes.to_vec()))
    }
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SourceError::MissingRecord(revision) => write!(f, "record {revision} is missing from the file"),
            SourceError::MalformedKey(key) => write!(f, "key {key:02x?} is not a valid revision"),
            SourceError::MalformedRecord(revision) => write!(f, "record {revision} is malformed"),
            SourceError::Unreadable(text) => write!(f, "read records: {text}"),
            SourceError::OnPage(page, error) => write!(f, "corrupt database: page {page}: {error}"),
        }
    }
}

impl std::error::Error for SourceError {}

/// An in-memory source, which tests use instead of a database file.
#[derive(Clone, Debug, Default)]
pub struct MemorySource {
    /// Maps each key to an index into `values`, which serves as the [`FileRef`] offset.
    keys: BTreeMap<Vec<u8>, usize>,
    values: Vec<Vec<u8>>,
}

impl MemorySource {
    pub fn new(records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> MemorySource {
        let mut source = MemorySource::default();
        for (key, value) in records {
            source.insert(key, value);
        }
        source
    }

    pub fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.keys.insert(key, self.values.len());
        self.values.push(value);
    }

    /// Removes a key and returns whether it existed.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        self.keys.remove(key).is_some()
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

impl RecordSource for MemorySource {
    fn find(&self, key: &[u8], _: &mut FindHint) -> Result<Option<FileRef>, SourceError> {
        Ok(self.keys.get(key).map(|at| FileRef { offset: *at as u64, len: self.values[*at].len() as u32 }))
    }

    fn bytes(&self, at: FileRef) -> &[u8] {
        &self.values[at.offset as usize]
    }

    fn scan(&self, from: &[u8], visit: &mut Visit<'_>) -> Result<(), SourceError> {
        for (key, at) in self.keys.range(from.to_vec()..) {
            if visit(key, &self.values[*at]).is_break() {
                break;
            }
        }
        Ok(())
    }
}
