//! An open database file: its committed state, its readers and its single writer.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use disk::{File, LockKind, Mapping};
use parking_lot::Mutex;

use crate::check::{self, Finding};
use crate::checked::{CheckExpiry, CheckedPages, Checks};
use crate::error::{Error, Result};
use crate::freelist::{Freelist, Span};
use crate::meta::{self, Meta};
use crate::page::Pages;
use crate::reach;
use crate::read::ReadTx;
use crate::reservation;
use crate::seal::Position;
use crate::write::WriteTx;

/// bbolt's `InitialMmapSize` has the same purpose; address space costs nothing until it is used.
const RESERVE_BYTES: u64 = 128 << 30;
/// Growth step of a large file. A file below this size doubles instead.
const GROWTH_BYTES: u64 = 16 << 20;
const FIRST_GROWTH_BYTES: u64 = 32 << 10;

/// Size of the prefix dropped from the page cache at opening, so that the meta pages are read from disk.
/// Linux drops a cached folio only if it lies wholly inside the requested range, and folios can be 2 MiB.
const DROP_CACHE_BYTES: u64 = 4 << 20;

/// Whether buckets may be nested. Determines how many pages must be read to rebuild the freelist at opening.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Only top-level buckets, as in etcd; creating a nested one fails. The freelist can then be rebuilt
    /// without reading the buckets' leaves.
    Flat,
    /// Buckets inside buckets, as bbolt allows.
    Nested,
}

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// For a new file: a power of two from 512 to 64 Ki. An existing file keeps its own.
    pub page_size: u32,
    /// Never writes, not even the first pages of an empty file.
    pub read_only: bool,
    /// etcd's `--unsafe-no-fsync`: a power cut may corrupt the file.
    pub no_sync: bool,
    /// Stores the freelist with every commit. Otherwise only [`Db::close`] stores it.
    pub sync_freelist: bool,
    pub layout: Layout,
    /// Marks commits as written by Kelson ([`crate::ReadTx::is_signed`]). If false, an existing mark is kept.
    pub sign: bool,
    /// Stores CRCs in the pages that commits write. If false, commits remove the seal, as bbolt's do.
    pub checksums: bool,
    /// Address space for the one mapping; a larger file gets twice its size. Less is reserved for a read-only file,
    /// and when address space is scarce: see [`Db::reserved_bytes`].
    pub reserve_bytes: u64,
    /// The size that the file is expected to reach, if known. Guides the reservation when address space is scarce.
    pub quota_bytes: Option<u64>,
    /// Locks pages in RAM once they are read. `RLIMIT_MEMLOCK` must cover the whole reservation.
    pub lock_memory: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            page_size: 4096,
            read_only: false,
            no_sync: false,
            sync_freelist: false,
            layout: Layout::Nested,
            sign: false,
            checksums: true,
            reserve_bytes: RESERVE_BYTES,
            quota_bytes: None,
            lock_memory: false,
        }
    }
}

/// The state after the last commit, and counters since the file was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub page_size: u32,
    pub txid: u64,
    /// Pages below the high-water mark, including free ones.
    pub pages: u64,
    /// Pages that the next commit may write.
    pub free_pages: u64,
    /// Freed pages that are not reusable yet: a reader still sees them, or the last commit freed them.
    pub pending_pages: u64,
    pub open_readers: u64,
    pub commits: u64,
    pub written_pages: u64,
    pub written_bytes: u64,
    pub writes: u64,
    pub syncs: u64,
    /// Nodes that were split into several pages.
    pub splits: u64,
    /// Nodes that were merged with a sibling.
    pub merges: u64,
}

impl Stats {
    /// Returns etcd's `dbSize`.
    pub fn size_bytes(&self) -> u64 {
        self.pages * u64::from(self.page_size)
    }

    /// Returns the bytes that the latest commit uses. Unlike [`Stats::in_use_bytes`], it leaves out the pages that
    /// are only kept for readers, which need a further commit to become free.
    pub fn live_bytes(&self) -> u64 {
        self.in_use_bytes() - self.pending_pages * u64::from(self.page_size)
    }

    /// Returns etcd's `dbSizeInUse`.
    pub fn in_use_bytes(&self) -> u64 {
        (self.pages - self.free_pages) * u64::from(self.page_size)
    }
}

/// The latest committed state, and the number of open readers per txid.
pub(crate) struct Current {
    pub meta: Meta,
    pub readers: BTreeMap<u64, u64>,
    pub stats: Stats,
    /// The first write or sync that failed. Nothing is written after it.
    pub poison: Option<Error>,
}

pub(crate) struct Shared {
    pub file: Arc<dyn File>,
    pub mapping: Arc<dyn Mapping>,
    pub reserved_bytes: u64,
    pub options: Options,
    pub current: Mutex<Current>,
    /// `None` in a file opened for reading.
    pub writer: Option<Arc<Mutex<Writer>>>,
    pub checked: Arc<CheckedPages>,
}

/// State owned by the write transaction.
pub(crate) struct Writer {
    pub freelist: Freelist,
    /// The pages of the freelist, if it is stored in the file.
    pub stored_freelist: Option<Span>,
    pub file_size_bytes: u64,
    /// Kept between commits, so that each does not fault in fresh memory.
    pub buffer: Vec<u8>,
}

fn pages_of(meta: &Meta, mapping: &Arc<dyn Mapping>, checked: &Arc<CheckedPages>) -> Pages {
    Pages {
        mapping: mapping.clone(),
        page_size: meta.page_size,
        high_water: meta.high_water,
        checked: checked.clone(),
        checks: Checks::Always,
    }
}

/// Takes the lock that bbolt takes on the file.
pub(crate) fn lock(file: &dyn File, kind: LockKind) -> Result<()> {
    file.try_lock(kind).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => Error::Locked,
        _ => Error::io("lock the database file")(error),
    })
}

impl Shared {
    pub fn pages(&self, meta: &Meta) -> Pages {
        pages_of(meta, &self.mapping, &self.checked)
    }

    pub fn remove_reader(&self, txid: u64) {
        let mut current = self.current.lock();
        if let Some(count) = current.readers.get_mut(&txid) {
            *count -= 1;
            if *count == 0 {
                current.readers.remove(&txid);
            }
        }
    }

    /// Makes all later write transactions fail. Only the first error is kept.
    pub fn poison(&self, error: &Error) {
        self.current.lock().poison.get_or_insert_with(|| error.clone());
    }

    /// Returns the new size for a file that must hold `needed_bytes`.
    pub fn grown_size(&self, needed_bytes: u64) -> Result<u64> {
        if needed_bytes > self.reserved_bytes {
            return Err(Error::Full { needed_bytes, reserved_bytes: self.reserved_bytes });
        }
        let grown = if needed_bytes <= GROWTH_BYTES {
            needed_bytes.next_power_of_two().max(FIRST_GROWTH_BYTES)
        } else {
            needed_bytes + GROWTH_BYTES
        };
        Ok(grown.min(self.reserved_bytes).next_multiple_of(u64::from(self.options.page_size)))
    }
}

/// A handle to an open database file. Cheap to clone.
#[derive(Clone)]
pub struct Db {
    shared: Arc<Shared>,
}

impl Db {
    /// Locks the file, initialises it if it is empty, and loads or rebuilds the freelist.
    pub fn open(file: Arc<dyn File>, options: Options) -> Result<Db> {
        let page_size = options.page_size;
        assert!(
            page_size.is_power_of_two() && (meta::PAGE_SIZE_MIN..=meta::PAGE_SIZE_MAX).contains(&page_size),
            "page size {page_size}"
        );
        lock(file.as_ref(), if options.read_only { LockKind::Shared } else { LockKind::Exclusive })?;
        let mut file_size_bytes = file.len().map_err(Error::io("size of the database file"))?;
        if file_size_bytes == 0 && !options.read_only {
            let first = meta::first_pages(page_size);
            file.write_at(&first, 0).map_err(Error::io("write the first pages"))?;
            if !options.no_sync {
                file.sync_data().map_err(Error::io("sync the first pages"))?;
            }
            file_size_bytes = first.len() as u64;
        }
        if !options.read_only && !options.no_sync {
            // The selected meta page must be durable, because all pages it does not reach may be overwritten.
            file.sync_and_drop_cache(DROP_CACHE_BYTES).map_err(Error::io("sync the database file"))?;
        }
        let meta = Meta::select(file.as_ref(), file_size_bytes)?;
        Db::open_at(file, file_size_bytes, meta, options)
    }

    /// Opens a locked file at a commit that was validated.
    pub(crate) fn open_at(
        file: Arc<dyn File>,
        file_size_bytes: u64,
        meta: Meta,
        options: Options,
    ) -> Result<Db> {
        let (mapping, reserved_bytes) = reservation::map(file.as_ref(), file_size_bytes, &options)
            .map_err(Error::io("map the database file"))?;
        if options.lock_memory {
            mapping.lock_memory().map_err(Error::io("lock the database file in memory"))?;
        }
        let checked = Arc::new(CheckedPages::new(reserved_bytes / u64::from(meta.page_size)));
        let pages = pages_of(&meta, &mapping, &checked);
        let writer = match options.read_only {
            true => None,
            false => Some(Writer::load(&pages, &meta, options.layout, file_size_bytes)?),
        };
        let mut stats =
            Stats { page_size: meta.page_size, txid: meta.txid, pages: meta.high_water, ..Stats::default() };
        if let Some(writer) = &writer {
            stats.free_pages = writer.freelist.free_pages();
        }
        let current = Mutex::new(Current { meta, readers: BTreeMap::new(), stats, poison: None });
        let options = Options { page_size: meta.page_size, ..options };
        let writer = writer.map(|writer| Arc::new(Mutex::new(writer)));
        Ok(Db {
            shared: Arc::new(Shared { file, mapping, reserved_bytes, options, current, writer, checked }),
        })
    }

    /// Opens a read transaction on the latest commit. Never waits for the writer. It makes [`Checks::Always`].
    pub fn begin_read(&self) -> ReadTx {
        let meta = {
            let mut current = self.shared.current.lock();
            let txid = current.meta.txid;
            *current.readers.entry(txid).or_insert(0) += 1;
            current.meta
        };
        ReadTx::new(self.shared.clone(), meta)
    }

    /// Opens a write transaction, waiting for the previous one to end. Dropping it rolls it back.
    pub fn begin_write(&self) -> Result<WriteTx> {
        let Some(writer) = &self.shared.writer else { return Err(Error::ReadOnly) };
        let writer = writer.lock_arc();
        let meta = {
            let current = self.shared.current.lock();
            if let Some(error) = &current.poison {
                return Err(error.clone());
            }
            current.meta
        };
        Ok(WriteTx::new(self.shared.clone(), writer, meta))
    }

    /// Returns the handle that a user of [`Checks::UnlessRecent`] must call at intervals.
    pub fn check_expiry(&self) -> CheckExpiry {
        CheckExpiry(Arc::downgrade(&self.shared.checked))
    }

    /// Gives every page a CRC, and stores `position` in the seal. Writes nothing if both are already in place.
    /// Adds no signature, because the content stays that of the previous writer.
    ///
    /// A page without a CRC is taken as it is, so call [`ReadTx::verify`] first. The branch pages that bbolt wrote are
    /// rewritten in several commits, each of bounded size. After an error for which [`Error::is_out_of_room`] holds,
    /// the database is still writable unless [`Db::poison`] says otherwise.
    pub fn seal(&self, position: Position) -> Result<()> {
        assert!(self.shared.options.checksums, "sealing needs Options::checksums");
        let tx = self.begin_read();
        if tx.seal().is_none() {
            // Rejects a tree that references a page twice, in which the loop below might not end.
            tx.taken_pages()?;
        }
        drop(tx);
        while self.begin_read().seal().is_none_or(|seal| seal.position != position) {
            let mut tx = self.begin_write()?;
            tx.set_position(position);
            tx.commit_with_more_crcs()?;
        }
        Ok(())
    }

    /// Commits the latest state once more, so that both meta pages describe it. Call this if the previous commit is an
    /// intermediate state, because a damaged meta page makes the next opening fall back to that commit.
    pub fn forget_previous_commit(&self) -> Result<()> {
        self.begin_write()?.commit_unchanged()
    }

    /// Works like [`File::read_at`] on the database's file, through the page cache.
    pub fn read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.shared.file.read_at(buf, offset)
    }

    pub fn page_size(&self) -> u32 {
        self.shared.options.page_size
    }

    /// Returns the size of the mapping. A commit that needs a larger file fails with [`Error::Full`].
    pub fn reserved_bytes(&self) -> u64 {
        self.shared.reserved_bytes
    }

    pub fn stats(&self) -> Stats {
        let current = self.shared.current.lock();
        Stats { open_readers: current.readers.values().sum(), ..current.stats }
    }

    /// Returns the error that disabled writing, if any.
    pub fn poison(&self) -> Option<Error> {
        self.shared.current.lock().poison.clone()
    }

    /// Commits the freelist, so that the next opening need not rebuild it. The file is consistent without
    /// this call. Other clones can still write; the next commit removes the stored list again.
    pub fn close(self) -> Result<()> {
        let Some(writer) = &self.shared.writer else { return Ok(()) };
        if writer.lock().stored_freelist.is_some() {
            return Ok(());
        }
        self.begin_write()?.commit_with_freelist()
    }

    /// Runs [`check::check`] on the latest commit and the in-memory freelist.
    pub fn check(&self) -> Result<Vec<Finding>> {
        let Some(writer) = &self.shared.writer else { return Ok(check::check(&self.begin_read())) };
        let writer = writer.lock();
        let unused = writer.freelist.unused()?;
        Ok(check::check_with_freelist(&self.begin_read(), &unused))
    }
}

impl Writer {
    fn load(pages: &Pages, meta: &Meta, layout: Layout, file_size_bytes: u64) -> Result<Writer> {
        let (stored_freelist, free) = reach::free_pages(pages, meta, layout)?;
        Ok(Writer { freelist: Freelist::new(free), stored_freelist, file_size_bytes, buffer: Vec::new() })
    }
}
