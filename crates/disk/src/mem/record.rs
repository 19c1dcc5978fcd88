//! The recorded operations of the in-memory disk, from which crash images are built.

use std::ffi::OsString;
use std::fmt;
use std::sync::Arc;

use super::crash::{Crash, durable};
use super::tree::{Content, InodeId, Tree};

/// A recorded change or sync.
#[derive(Clone)]
pub enum Op {
    /// Creation of an empty file or directory.
    Create {
        dir: InodeId,
        name: OsString,
        inode: InodeId,
        is_dir: bool,
    },
    Write {
        inode: InodeId,
        offset: u64,
        data: Arc<[u8]>,
    },
    SetLen {
        inode: InodeId,
        len: u64,
    },
    Sync {
        inode: InodeId,
    },
    /// A failed sync. The writes it covered never become durable.
    SyncFailed {
        inode: InodeId,
    },
    Rename {
        from_dir: InodeId,
        from_name: OsString,
        to_dir: InodeId,
        to_name: OsString,
        inode: InodeId,
    },
    Remove {
        dir: InodeId,
        name: OsString,
    },
    SyncDir {
        dir: InodeId,
    },
    /// Placeholder for a write that was dropped from the cache after its sync failed.
    Discarded,
}

impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Op::Create { dir, name, inode, is_dir } => {
                let kind = if *is_dir { "directory" } else { "file" };
                write!(f, "create {kind} #{} as {name:?} in #{}", inode.0, dir.0)
            }
            Op::Write { inode, offset, data } => write!(f, "write #{} {offset}+{}", inode.0, data.len()),
            Op::SetLen { inode, len } => write!(f, "set length of #{} to {len}", inode.0),
            Op::Sync { inode } => write!(f, "sync #{}", inode.0),
            Op::SyncFailed { inode } => write!(f, "failed sync #{}", inode.0),
            Op::Rename { from_name, to_name, inode, .. } => {
                write!(f, "rename #{} {from_name:?} to {to_name:?}", inode.0)
            }
            Op::Remove { dir, name } => write!(f, "remove {name:?} from #{}", dir.0),
            Op::SyncDir { dir } => write!(f, "sync directory #{}", dir.0),
            Op::Discarded => write!(f, "discarded write"),
        }
    }
}

/// The disk at [`MemDisk::start_recording`](super::MemDisk::start_recording), and all operations since.
#[derive(Clone)]
pub struct Recording {
    pub(super) base: Tree,
    pub(super) ops: Vec<Op>,
}

impl Recording {
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Discards the file's writes that a failed sync covered, which is one possible outcome on a real disk.
    /// Returns the resulting content, or `None` if there were no such writes.
    pub(super) fn discard_failed_writes(&mut self, file: InodeId) -> Option<Content> {
        let in_doubt =
            |(op, durable): (&Op, bool)| !durable && matches!(op, Op::Write { inode, .. } if *inode == file);
        let refused: Vec<bool> = self.ops.iter().zip(durable(&self.ops)).map(in_doubt).collect();
        if !refused.contains(&true) {
            return None;
        }
        for (op, _) in self.ops.iter_mut().zip(refused).filter(|(_, refused)| *refused) {
            *op = Op::Discarded;
        }
        let mut content = self.base.file(file).cloned().unwrap_or(Content::Heap(Arc::default()));
        for op in &self.ops {
            match op {
                Op::Write { inode, offset, data } if *inode == file => content.write_at(data, *offset),
                Op::SetLen { inode, len } if *inode == file => content.set_len(*len),
                _ => Ok(()),
            }
            .expect("heap writes cannot fail");
        }
        Some(content)
    }

    /// Returns the crash point after the last operation. Valid points are `0..=last_point()`.
    pub fn last_point(&self) -> usize {
        self.ops.len()
    }

    /// Simulates a power cut after the first `point` operations.
    pub fn crash_at(&self, point: usize) -> Crash {
        assert!(point <= self.ops.len(), "crash point {point} is past the last operation {}", self.ops.len());
        Crash::new(&self.base, &self.ops[..point])
    }
}
