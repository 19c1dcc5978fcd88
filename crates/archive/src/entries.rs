//! Reads a timeline's log as one sequence of entries, across overlapping pieces.

use std::collections::VecDeque;
use std::io::Read;
use std::thread::{Builder, JoinHandle};

use blobs::Blob;
use bytes::Bytes;
use jiff::Timestamp;
use raft::{Entry, Index};

use crate::catalog::{Archive, Catalog, Stored};
use crate::error::Error;
use crate::names::PieceName;
use crate::piece::{Piece, Stamp};

/// A day has thousands of small pieces, so the time of a round trip counts more than the bandwidth.
const AHEAD_PIECES: usize = 16;
/// No further piece is fetched while those ahead have this size. They are decoded one at a time.
const AHEAD_BYTES: u64 = 32 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimedEntry {
    pub entry: Entry,
    /// The first time at which the entry is known to have been committed.
    pub time: Timestamp,
}

/// Yields consecutive entries. An entry that no intact piece holds is an error, after which nothing follows.
pub struct Entries<'a> {
    archive: &'a Archive,
    catalog: &'a Catalog,
    last: Index,
    /// The first entry after those of `current` and `upcoming`.
    next: Index,
    /// The pieces with entries, by their first index, without those found damaged.
    pieces: Vec<&'a Stored<PieceName>>,
    /// The pieces that lead from the end of `fetches` to `last`. `None` until they are chosen.
    chain: Option<VecDeque<&'a Stored<PieceName>>>,
    fetches: VecDeque<Fetch<'a>>,
    current: VecDeque<TimedEntry>,
    /// Decoded early, because its first stamp gives a time to the last entries before it.
    upcoming: Option<Result<(PieceName, Piece), Error>>,
    damage: Vec<Error>,
    is_failed: bool,
}

struct Fetch<'a> {
    piece: &'a Stored<PieceName>,
    /// `None` if the system refused a thread.
    thread: Option<JoinHandle<Result<Bytes, blobs::Error>>>,
}

impl Archive {
    /// Returns the entries from `from` to the timeline's end.
    pub fn entries<'a>(&'a self, catalog: &'a Catalog, from: Index) -> Entries<'a> {
        let mut pieces: Vec<_> =
            catalog.pieces.iter().filter(|it| !it.name.is_empty() && it.name.last.index >= from).collect();
        pieces.sort_by_key(|piece| piece.name.first);
        Entries {
            archive: self,
            catalog,
            last: pieces.iter().map(|piece| piece.name.last.index).max().unwrap_or_default(),
            next: from,
            pieces,
            chain: None,
            fetches: VecDeque::new(),
            current: VecDeque::new(),
            upcoming: None,
            damage: Vec::new(),
            is_failed: false,
        }
    }
}

impl<'a> Entries<'a> {
    /// Ends with the entry `last`, which must exist. Call this before the first entry is read.
    pub fn until(self, last: Index) -> Entries<'a> {
        Entries { last, ..self }
    }

    /// Returns the errors of the damaged pieces that others have replaced.
    pub fn into_damage(self) -> Vec<Error> {
        self.damage
    }

    /// Returns the piece that holds the entry `next`, without the entries before that one.
    fn read_next(&mut self) -> Option<Result<(PieceName, Piece), Error>> {
        if self.next > self.last {
            return None;
        }
        let mut damage = Vec::new();
        while let Some(fetch) = self.next_fetch() {
            let stored = fetch.piece;
            match self.decode(fetch) {
                Ok(mut piece) => {
                    piece.entries.retain(|entry| (self.next..=self.last).contains(&entry.index));
                    self.next = stored.name.last.index.next();
                    self.damage.append(&mut damage);
                    return Some(Ok((stored.name, piece)));
                }
                Err(error) if error.is_damage() => {
                    damage.push(error);
                    self.pieces.retain(|other| other.blob != stored.blob);
                    self.fetches.clear();
                    self.chain = None;
                }
                Err(error) => return Some(Err(error)),
            }
        }
        Some(Err(damage.pop().unwrap_or(Error::MissingEntry(self.next))))
    }

    /// Starts as many fetches as the limits allow, and returns the oldest.
    fn next_fetch(&mut self) -> Option<Fetch<'a>> {
        let chain = self.chain.get_or_insert_with(|| chain(&self.pieces, self.next, self.last));
        while self.fetches.len() < AHEAD_PIECES
            && self.fetches.iter().map(|fetch| fetch.piece.blob.size_bytes).sum::<u64>() < AHEAD_BYTES
            && let Some(piece) = chain.pop_front()
        {
            let (archive, blob) = (self.archive.clone(), piece.blob.clone());
            let thread = Builder::new().name("fetch".to_owned()).spawn(move || download(&archive, &blob));
            self.fetches.push_back(Fetch { piece, thread: thread.ok() });
        }
        self.fetches.pop_front()
    }

    fn decode(&self, Fetch { piece, thread }: Fetch<'_>) -> Result<Piece, Error> {
        let encoded = match thread {
            Some(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
            None => download(self.archive, &piece.blob)?,
        };
        let (name, mut content) = (&piece.blob.name, Vec::new());
        let mut reader = self.archive.keys.decode(name, &encoded[..])?;
        reader.read_to_end(&mut content).map_err(|error| Error::of_reader(name, error))?;
        Piece::decode(&piece.name, content.into()).map_err(|reason| Error::damaged(name, reason))
    }

    /// Gives each entry of a piece the time of the first stamp that covers it.
    fn add_times(&self, name: PieceName, piece: Piece) -> VecDeque<TimedEntry> {
        let upcoming = self.upcoming.iter().flatten().flat_map(|(_, piece)| &piece.stamps);
        let stamps: Vec<&Stamp> = piece.stamps.iter().chain(upcoming).collect();
        // The stamp of the last entries may lie in an empty piece, which is not read.
        let later =
            &self.catalog.pieces[self.catalog.pieces.partition_point(|it| it.name.time <= name.time)..];
        let complete = later.iter().map(|it| it.name).find(|later| later.last.index >= name.last.index);
        let mut stamps = stamps.into_iter().peekable();
        let timed = piece.entries.into_iter().map(|entry| {
            while stamps.next_if(|stamp| stamp.index < entry.index).is_some() {}
            let times = stamps.peek().map(|stamp| stamp.time).into_iter().chain(complete.map(|it| it.time));
            TimedEntry { entry, time: times.min().unwrap_or(name.time) }
        });
        timed.collect()
    }
}

impl Iterator for Entries<'_> {
    type Item = Result<TimedEntry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.current.is_empty() && !self.is_failed {
            match self.upcoming.take().or_else(|| self.read_next())? {
                Ok((name, piece)) => {
                    self.upcoming = self.read_next();
                    self.current = self.add_times(name, piece);
                }
                Err(error) => {
                    self.is_failed = true;
                    return Some(Err(error));
                }
            }
        }
        self.current.pop_front().map(Ok)
    }
}

/// Returns the fewest of `pieces` that hold the entries from `next` to `last`, or to the first missing one.
fn chain<'a>(
    pieces: &[&'a Stored<PieceName>],
    mut next: Index,
    last: Index,
) -> VecDeque<&'a Stored<PieceName>> {
    let (mut chain, mut rest) = (VecDeque::new(), pieces);
    while next <= last {
        let (begun, later) = rest.split_at(rest.partition_point(|piece| piece.name.first <= next));
        let furthest = begun.iter().max_by_key(|piece| piece.name.last.index);
        let Some(piece) = furthest.filter(|piece| piece.name.last.index >= next) else { break };
        chain.push_back(*piece);
        (next, rest) = (piece.name.last.index.next(), later);
    }
    chain
}

fn download(archive: &Archive, blob: &Blob) -> Result<Bytes, blobs::Error> {
    match blob.size_bytes {
        0 => Ok(Bytes::new()),
        size_bytes => archive.blobs.read(&blob.name, 0..size_bytes),
    }
}
