//! Writes a snapshot to a local file, and checks it there. Uploads read that file, because a reader that held the live
//! database open for the length of an upload would make it grow.

use std::fmt;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::Encoding;
use disk::{Disk, File, OpenMode, RealDisk};
use mvcc::Revision;
use server::SnapshotReader;
use sha2::{Digest, Sha256};
use storage::Applied;
use storage::snapshot::CHECKSUM_BYTES;

use crate::member::Member;
use crate::room::{Room, Space};

/// Ends the name of a copy that is not checked yet. Such a file is left by a crash, and may be deleted.
pub const UNFINISHED: &str = ".unfinished";

const CHUNK_BYTES: usize = 1 << 20;

/// The copy is synced after this many bytes, because one large sync would stall the log on the same disk.
const SYNC_BYTES: u64 = 8 << 20;

/// The member's state at one entry.
pub struct Snapshot {
    pub reader: SnapshotReader,
    pub applied: Applied,
    pub revision: Revision,
}

#[derive(Debug)]
pub enum CopyError {
    /// The member is damaged or being repaired.
    Unsound,
    Server(server::Error),
    NoRoom {
        dir: PathBuf,
        space: Option<Space>,
    },
    Io {
        path: PathBuf,
        source: io::Error,
    },
}

impl Snapshot {
    /// Opens the state with everything that this member has applied. Drop it soon: see the module's comment.
    pub fn take(member: &Member) -> Result<Snapshot, CopyError> {
        if !member.server.is_sound() {
            return Err(CopyError::Unsound);
        }
        let reader = member.ask(member.server.snapshot()).map_err(CopyError::Server)?;
        let applied = storage::applied(reader.tx()).map_err(|_| CopyError::Unsound)?;
        let stored = storage::revision(reader.tx()).map_err(|_| CopyError::Unsound)?;
        // A store without any write is at revision 1.
        Ok(Snapshot { reader, applied, revision: stored.max(Revision::FIRST) })
    }

    /// Returns the size as `etcdctl snapshot save` would write it.
    pub fn size_bytes(&self) -> u64 {
        self.reader.size() + CHECKSUM_BYTES
    }

    /// Writes the snapshot with its SHA-256 to `path`. The file gets that name only after each page has matched its
    /// checksum, and the disk has returned what was written.
    pub fn write_to(self, member: &Member, path: &Path, encoding: Encoding) -> Result<(), CopyError> {
        let size_bytes = self.size_bytes();
        write_file(member, path, encoding, size_bytes, |plain| copy(member, self.reader, plain))
    }
}

/// Copies the local file `source` to `path` with a further encoding, and with the checks of [`Snapshot::write_to`].
pub fn encode_file(member: &Member, source: &Path, path: &Path, encoding: Encoding) -> Result<(), CopyError> {
    let failed = |source| CopyError::Io { path: path.to_path_buf(), source };
    let file = RealDisk.open(source, OpenMode::ReadOnly).map_err(failed)?;
    write_file(member, path, encoding, file.len().map_err(failed)?, |output| {
        let (mut offset, mut chunk) = (0, vec![0; CHUNK_BYTES]);
        while let count @ 1.. = file.read_at(&mut chunk, offset)? {
            unless_stopping(member)?;
            output.write_all(&chunk[..count])?;
            file.drop_cache(offset..offset + count as u64);
            offset += count as u64;
        }
        Ok(())
    })
}

/// Encodes the `size_bytes` that `fill` writes into a file, which gets the name `path` once it is checked.
fn write_file(
    member: &Member,
    path: &Path,
    encoding: Encoding,
    size_bytes: u64,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), CopyError> {
    let dir = disk::parent_of(path);
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(UNFINISHED);
    let unfinished = Path::new(&unfinished);
    let written = disk::make_dirs(&RealDisk, dir).and_then(|()| {
        write_checked(member, unfinished, encoding, size_bytes, fill)?;
        RealDisk.rename(unfinished, path)?;
        RealDisk.sync_dir(dir)
    });
    written.map_err(|source| {
        RealDisk.remove_file(unfinished).ok();
        if disk::is_full(&source) {
            CopyError::no_room(member, dir)
        } else if member.check_stop().is_break() {
            CopyError::Server(server::Error::Stopped)
        } else {
            CopyError::Io { path: path.to_path_buf(), source }
        }
    })
}

fn write_checked(
    member: &Member,
    path: &Path,
    encoding: Encoding,
    size_bytes: u64,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let room = Room::in_dir(&member.server, disk::parent_of(path));
    if !encoding.is_compressed && room.left_bytes() < size_bytes {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let file = RealDisk.open(path, OpenMode::Create)?;
    file.set_len(0)?;
    let output = Output { file, room, size_bytes: 0, synced_bytes: 0, checksum: 0 };
    let mut output = BufWriter::with_capacity(CHUNK_BYTES, output);
    member.keys.encode(encoding, &mut output, fill)?;
    let output = output.into_inner()?;
    output.file.sync_data()?;
    output.read_back(member)
}

fn copy(member: &Member, mut reader: SnapshotReader, output: &mut dyn Write) -> io::Result<()> {
    let (mut sha, mut chunk) = (Sha256::new(), vec![0; CHUNK_BYTES]);
    while let count @ 1.. = reader.read(&mut chunk)? {
        unless_stopping(member)?;
        sha.update(&chunk[..count]);
        output.write_all(&chunk[..count])?;
    }
    output.write_all(&sha.finalize())
}

fn unless_stopping(member: &Member) -> io::Result<()> {
    member.check_stop().continue_value().ok_or_else(|| io::Error::other("the member stops"))
}

struct Output<'a> {
    file: Arc<dyn File>,
    room: Room<'a>,
    size_bytes: u64,
    synced_bytes: u64,
    checksum: u32,
}

impl Output<'_> {
    /// Compares the file with what was written. Leaves none of it in the page cache, which the database needs.
    fn read_back(&self, member: &Member) -> io::Result<()> {
        self.file.drop_cache(0..self.size_bytes);
        let (mut offset, mut checksum, mut chunk) = (0, 0, vec![0; CHUNK_BYTES]);
        while let count @ 1.. = self.file.read_at(&mut chunk, offset)? {
            unless_stopping(member)?;
            checksum = crc32c::crc32c_append(checksum, &chunk[..count]);
            self.file.drop_cache(offset..offset + count as u64);
            offset += count as u64;
        }
        let is_equal = (offset, checksum) == (self.size_bytes, self.checksum);
        if is_equal {
            Ok(())
        } else {
            Err(io::Error::other("the disk returned other bytes than were written"))
        }
    }
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.room.left_bytes() < bytes.len() as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_at(bytes, self.size_bytes)?;
        self.size_bytes += bytes.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        if self.size_bytes - self.synced_bytes >= SYNC_BYTES {
            self.file.sync_data()?;
            self.file.drop_cache(self.synced_bytes..self.size_bytes);
            self.synced_bytes = self.size_bytes;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl CopyError {
    pub fn no_room(member: &Member, dir: &Path) -> CopyError {
        CopyError::NoRoom { dir: dir.to_path_buf(), space: Space::of(&member.server, dir) }
    }
}

impl fmt::Display for CopyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CopyError::Unsound => f.write_str("this member is damaged or being repaired"),
            CopyError::Server(error) => error.fmt(f),
            CopyError::NoRoom { dir, space } => {
                write!(f, "no room for a copy in {}", dir.display())?;
                space.map_or(Ok(()), |space| {
                    let (free, kept) = (server::size(space.free_bytes()), server::size(space.kept_bytes()));
                    write!(f, ": {free} are free, and {kept} must stay free for the kubelet, the log and a defragmentation")
                })
            }
            CopyError::Io { path, source } => write!(f, "write {}: {source}", path.display()),
        }
    }
}
