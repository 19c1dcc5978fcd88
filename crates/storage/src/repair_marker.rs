//! The marker: the record on disk of a repair from the other members. The server writes it, and the tools read it.
//!
//! It is a directory with the name of a log segment ([`wal::REPAIR_MARKER`]). Go's etcd and earlier releases fail to
//! read that "segment", and exit. They would otherwise vote with what this member has forgotten.
//!
//! The directory holds one file: a line of JSON, then that line's CRC-32C. Without the file, the marker does not count.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use disk::{Disk, OpenMode};
use membership::{ClusterId, Member, MemberId, decode_members, encode_members};
use raft::{Answer, Index, Term};
use serde_json::{Value, json};

const FILE: &str = "repair.json";
/// A longer file is damaged.
const FILE_BYTES_MAX: usize = 1 << 20;

/// The next thing that a repair has to do. Each step may be repeated after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Silent,
    /// Delete the files that an earlier repair has set aside.
    Clearing(Answer),
    Moving(Answer),
    Creating(Answer),
    Refilling(Answer),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    /// The cluster's members, as far as they are known.
    pub members: Vec<Member>,
    /// Why the member needs the repair.
    pub evidence: String,
    /// Whether the directory holds data of this cluster. If not, it was empty, or has founded a cluster by mistake.
    pub holds_data: bool,
    /// Whether a failed start gave the only evidence. The repair then ends if the files come back whole.
    pub is_from_start: bool,
    /// The highest commit index in the member's own files.
    pub commit: Index,
    pub step: Step,
}

/// Returns whether a repair is under way in the member whose log is in `wal_dir`.
pub fn is_marked(disk: &dyn Disk, wal_dir: &Path) -> io::Result<bool> {
    disk.exists(&Marker::path(wal_dir))
}

impl Marker {
    /// Returns the path of the marker's file.
    pub fn path(wal_dir: &Path) -> PathBuf {
        wal_dir.join(wal::REPAIR_MARKER).join(FILE)
    }

    /// Returns whether the member had data, and has not begun to move its files aside.
    pub fn has_data_in_place(&self) -> bool {
        self.holds_data && matches!(self.step, Step::Silent | Step::Clearing(_))
    }

    /// Writes the marker atomically and durably. After an error, the old or the new one may be on the disk.
    pub fn save(&self, disk: &dyn Disk, wal_dir: &Path) -> io::Result<()> {
        let dir = wal_dir.join(wal::REPAIR_MARKER);
        disk::make_dirs(disk, &dir)?;
        // An earlier attempt may have failed before it had synced the new directory's name.
        disk.sync_dir(wal_dir)?;
        let line = self.to_json().to_string();
        let text = format!("{line}\n{:08x}\n", crc32c::crc32c(line.as_bytes()));
        let unfinished = dir.join("repair.tmp");
        let file = disk.open(&unfinished, OpenMode::Create)?;
        file.set_len(0)?;
        file.write_at(text.as_bytes(), 0)?;
        file.sync_data()?;
        disk.rename(&unfinished, &dir.join(FILE))?;
        disk.sync_dir(&dir)
    }

    /// Works like [`Marker::read`], and makes the marker durable, so that the member can act on it.
    pub fn sync_and_read(disk: &dyn Disk, wal_dir: &Path) -> io::Result<Option<Marker>> {
        if is_marked(disk, wal_dir)? {
            // The process that wrote the marker may have ended before it had synced the file's name.
            disk.sync_dir(&wal_dir.join(wal::REPAIR_MARKER))?;
        }
        Marker::read(disk, wal_dir)
    }

    /// Reads the marker, if there is one. A damaged marker is an error of the kind [`ErrorKind::InvalidData`].
    pub fn read(disk: &dyn Disk, wal_dir: &Path) -> io::Result<Option<Marker>> {
        if !is_marked(disk, wal_dir)? {
            return Ok(None);
        }
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let len = disk.open(&Marker::path(wal_dir), OpenMode::ReadOnly)?.read_at(&mut bytes, 0)?;
        Marker::parse(&bytes[..len])
            .map(Some)
            .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "it is damaged"))
    }

    /// Removes the marker durably, if there is one.
    pub fn remove(disk: &dyn Disk, wal_dir: &Path) -> io::Result<()> {
        let dir = wal_dir.join(wal::REPAIR_MARKER);
        if disk.exists(&dir)? {
            disk.remove_dir_all(&dir)?;
        }
        disk.sync_dir(wal_dir)
    }

    fn to_json(&self) -> Value {
        let (step, answer) = match self.step {
            Step::Silent => ("silent", None),
            Step::Clearing(answer) => ("clearing", Some(answer)),
            Step::Moving(answer) => ("moving", Some(answer)),
            Step::Creating(answer) => ("creating", Some(answer)),
            Step::Refilling(answer) => ("refilling", Some(answer)),
        };
        json!({
            "member": self.member_id.to_string(),
            "cluster": self.cluster_id.to_string(),
            "members": serde_json::from_str::<Value>(&encode_members(&self.members)).ok(),
            "evidence": self.evidence,
            "holds-data": self.holds_data,
            "from-start": self.is_from_start,
            "commit": self.commit.0,
            "step": step,
            "leader": answer.map(|answer| MemberId(answer.leader).to_string()),
            "term": answer.map(|answer| answer.term.0),
            "index": answer.map(|answer| answer.index.0),
        })
    }

    /// Decodes the content of the marker's file. Returns `None` if it is damaged.
    pub fn parse(bytes: &[u8]) -> Option<Marker> {
        let (line, checksum) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
        if u32::from_str_radix(checksum.trim_end(), 16).ok()? != crc32c::crc32c(line.as_bytes()) {
            return None;
        }
        let fields: Value = serde_json::from_str(line).ok()?;
        let id = |name: &str| u64::from_str_radix(fields[name].as_str()?, 16).ok();
        let answer = || {
            let (term, index) = (Term(fields["term"].as_u64()?), Index(fields["index"].as_u64()?));
            Some(Answer { leader: id("leader")?, term, index })
        };
        Some(Marker {
            member_id: MemberId(id("member")?),
            cluster_id: ClusterId(id("cluster")?),
            members: decode_members(fields["members"].to_string().as_bytes()).ok()?,
            evidence: fields["evidence"].as_str()?.to_owned(),
            holds_data: fields["holds-data"].as_bool()?,
            is_from_start: fields["from-start"].as_bool()?,
            commit: Index(fields["commit"].as_u64()?),
            step: match fields["step"].as_str()? {
                "silent" => Step::Silent,
                "clearing" => Step::Clearing(answer()?),
                "moving" => Step::Moving(answer()?),
                "creating" => Step::Creating(answer()?),
                "refilling" => Step::Refilling(answer()?),
                _ => return None,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use disk::MemDisk;
    use membership::Attributes;

    use super::*;

    #[test]
    fn a_marker_reads_back_and_a_changed_one_does_not() {
        let (disk, wal_dir) = (MemDisk::new(), Path::new("/data/member/wal"));
        let attributes = Attributes { name: "b".to_owned(), client_urls: vec!["http://b:2379".to_owned()] };
        let peer_urls = vec!["http://b:2380".to_owned()];
        let marker = Marker {
            member_id: MemberId(u64::MAX),
            cluster_id: ClusterId(2),
            members: vec![Member { id: MemberId(u64::MAX - 1), peer_urls, is_learner: true, attributes }],
            evidence: "two\nlines".to_owned(),
            holds_data: true,
            is_from_start: false,
            commit: Index(3),
            step: Step::Moving(Answer { leader: 4, term: Term(5), index: Index(6) }),
        };
        marker.save(&disk, wal_dir).unwrap();
        assert_eq!(Marker::read(&disk, wal_dir).unwrap(), Some(marker));

        let path = Marker::path(wal_dir);
        let text = String::from_utf8(disk.read(&path).unwrap()).unwrap();
        disk.write(&path, text.replace(r#""index":6"#, r#""index":4"#).as_bytes()).unwrap();
        assert_eq!(Marker::read(&disk, wal_dir).unwrap_err().kind(), ErrorKind::InvalidData);
        Marker::remove(&disk, wal_dir).unwrap();
        assert_eq!(Marker::read(&disk, wal_dir).unwrap(), None);
    }
}
