//! Chooses the hints about snapshots, restores and recoveries. [`cobra::hint`] formats them.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use golang::system_error;
use storage::snapshot::{CHECKSUM_BYTES, trailing_bytes};

use crate::open::{Access, LockWait, OpenError, open};
use crate::restore::{Contents, Restore, RestoreError};

pub const BUMP_FLAGS: &str = "--bump-revision 1000000000 --mark-compacted";
const REPLACE: &str = "copy it again, or take a new one with \"etcdctl snapshot save\"";

/// The magic numbers of compressed files, each with the program that unpacks them.
const COMPRESSORS: [(&[u8], &str); 4] =
    [(b"\x1f\x8b", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];

/// Returns the hint for a failed restore.
pub fn for_error(error: &RestoreError, restore: &Restore) -> Option<String> {
    let file_or = |fallback: String| Some(for_file(&restore.snapshot).unwrap_or(fallback));
    match error {
        RestoreError::DataDirInUse(path) => Some(for_data_dir(path)),
        RestoreError::HashMissing => file_or(format!(
            "a copy of a member's member/snap/db has no checksum and needs --skip-hash-check; it lacks the last \
             writes unless the member was stopped cleanly. Any other snapshot is cut off or compressed: unpack it, {REPLACE}"
        )),
        RestoreError::HashMismatch { .. } => {
            file_or(format!("the snapshot was changed or cut off after it was saved: {REPLACE}"))
        }
        RestoreError::Database(_) | RestoreError::Damaged(_) => for_file(&restore.snapshot),
        _ => None,
    }
}

fn for_data_dir(path: &Path) -> String {
    let problem = match fs::read_dir(path).and_then(|mut entries| entries.next().transpose()) {
        Err(error) => format!("cannot be read ({}): correct that", system_error::reason(&error)),
        Ok(_) if path.join("member").exists() => {
            "holds a member's data: stop that member and move the directory away".to_owned()
        }
        Ok(entry) => {
            format!(
                "contains {:?}: move its contents away",
                entry.map(|entry| entry.file_name()).unwrap_or_default()
            )
        }
    };
    format!("it {problem}, or choose a new --data-dir")
}

/// Explains why a regular file is not a whole snapshot. Returns `None` if its start and its size are plausible.
pub fn for_file(path: &Path) -> Option<String> {
    let size_bytes = fs::metadata(path).ok().filter(fs::Metadata::is_file)?.len();
    let mut start = Vec::new();
    File::open(path).ok()?.take(8).read_to_end(&mut start).ok()?;
    let name = path.display();
    if let Some((_, program)) = COMPRESSORS.iter().find(|(magic, _)| start.starts_with(magic)) {
        return Some(format!("{name} is compressed: unpack it with \"{program} -dc {name} > NEW_FILE\""));
    }
    let opened = open(path, Access::Read, LockWait::UpTo(Duration::ZERO), None);
    let damage = match &opened {
        Ok(db) if path.ends_with("member/snap/db") => db.begin_read().verify(None).err(),
        Err(OpenError::Database { error, .. }) => Some(error.clone()),
        _ => None,
    };
    if let Some(hint) = damage.and_then(|error| for_damaged_member(path, &error)) {
        return Some(hint);
    }
    let problem = match opened {
        Err(OpenError::Database { error, .. }) => match error {
            _ if size_bytes == 0 => "is empty".to_owned(),
            bolt::Error::NoMeta { .. } => "does not begin like an etcd snapshot".to_owned(),
            bolt::Error::Unborn { .. } => "contains no data".to_owned(),
            bolt::Error::Corrupt { what, .. } if what.contains("file is shorter") => {
                format!("is cut off after {size_bytes} bytes")
            }
            _ => return None,
        },
        Ok(_) => return for_checksum(path),
        Err(_) => return None,
    };
    Some(format!("{name} {problem}: {REPLACE}"))
}

/// Returns a hint if a valid database is followed by bytes that cannot be a checksum.
pub fn for_checksum(path: &Path) -> Option<String> {
    let rest = trailing_bytes(fs::metadata(path).ok()?.len());
    (rest != 0 && rest != CHECKSUM_BYTES).then(|| {
        format!(
            "{} ends with {rest} bytes in place of a checksum of {CHECKSUM_BYTES}: {REPLACE}",
            path.display()
        )
    })
}

/// Returns the hints for a successful restore. `is_cluster_given` is whether `--initial-cluster` was set.
pub fn after_restore(contents: &Contents, restore: &Restore, is_cluster_given: bool) -> Vec<String> {
    let mut hints = Vec::new();
    if contents.members > 1 && !is_cluster_given {
        hints.push(format!(
            "the snapshot comes from {} members, but this directory is a cluster of one. To restore several members \
             as one cluster, restore each with --name, --initial-cluster and --initial-advertise-peer-urls.",
            contents.members
        ));
    }
    if contents.has_alarm {
        hints.push(
            "the snapshot carries an alarm, so the restored cluster rejects writes. After the start, run \"etcdctl \
             alarm list\", remove the cause, and run \"etcdctl alarm disarm\"."
                .to_owned(),
        );
    }
    if contents.is_kubernetes && restore.bump.is_none() {
        hints.push(format!(
            "the snapshot holds Kubernetes objects, and running apiservers would keep serving their cached state. \
             Restore again with {BUMP_FLAGS}, or stop all apiservers before etcd starts. \
             Restart the controllers afterwards."
        ));
    }
    hints
}

/// Returns the hint for an error that shows damage, if `file` is the database file of a data directory.
pub fn for_damaged_member(file: &Path, error: &bolt::Error) -> Option<String> {
    if !error.is_damage() && !matches!(error, bolt::Error::NoMeta { .. }) {
        return None;
    }
    let file = std::path::absolute(file).ok().filter(|file| file.ends_with("member/snap/db"))?;
    Some(format!(
        "a member with other voters is repaired from them when it starts. For a lone member, run \"etcdutl recover \
         --data-dir {}\"",
        file.ancestors().nth(3)?.display()
    ))
}

/// Returns the hint for a failed recovery.
pub fn for_recover(error: &salvage::Error) -> Option<String> {
    use salvage::Error;
    let hint = match error {
        Error::InUse(_) => "stop the member, and keep its supervisor from restarting it",
        Error::NoData { .. } => {
            "check --data-dir and --wal-dir, and that their volumes are mounted. Otherwise restore a backup with \
             \"etcdutl snapshot restore\""
        }
        Error::NoState(_) => "pass a snapshot of this cluster with --backup FILE",
        Error::NewerRelease(_) => "use the etcdutl of the release that wrote the file",
        Error::Backup { .. } => "pass another backup, or none",
        Error::AuthLost => {
            "pass --backup FILE with a newer snapshot of this cluster, saved after the last change to authentication"
        }
        Error::OtherVoters(_) => {
            "if a majority of the members can run, start this one, which is then repaired from them. Otherwise stop \
             all members, and run this command with --force-new-cluster on the one with the newest data"
        }
        Error::UnknownMember(_) => "pass the member's --wal-dir or, if its log is gone, its --name",
        Error::NoRoom { .. } => {
            "free that space, or copy the data directory to a larger disk and recover the copy"
        }
        Error::Unstable => {
            "the disk is failing: copy the data directory to another disk, and recover the copy"
        }
        Error::Io { .. } | Error::Database(_) | Error::Wal(_) => {
            "no old file has been deleted. Remove the cause, and run the command again"
        }
        Error::Unloadable(_) | Error::RevisionTooLarge(_) => {
            "restore a backup with \"etcdutl snapshot restore\""
        }
    };
    Some(hint.to_owned())
}
