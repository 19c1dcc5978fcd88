//! Keeps the stamps across a restart, in `member/archive/stamps`.
//!
//! Each line has the Unix time in milliseconds, the index, the revision, and the time `since`. The file is not synced,
//! and errors are ignored: a lost line only makes the times of some entries inexact, which the next stamp records.

use std::fs::{self, File};
use std::io::{self, Write};

use archive::Stamp;
use disk::{Disk, RealDisk};
use jiff::Timestamp;
use mvcc::Revision;
use parking_lot::Mutex;
use raft::Index;

use super::stamps::Stamps;
use crate::member::Member;

const FILE_NAME: &str = "stamps";

/// The file is rewritten once it has this many lines more than twice those that are needed.
const SPARE_LINES: usize = 1_000;

/// Reads the stamps of the entries that the member has. A recovery may have dropped later ones.
pub fn load(member: &Member) -> Stamps {
    let text = fs::read(member.work_dir().join(FILE_NAME)).unwrap_or_default();
    Stamps::restore(parse(&String::from_utf8_lossy(&text), member.server.raft().committed()))
}

#[derive(Default)]
pub struct StampFile {
    /// `None` until the first write, and after a failed one.
    file: Option<File>,
    lines: usize,
    saved: Index,
}

impl StampFile {
    /// Appends the new stamps, if there are any.
    pub fn save(&mut self, member: &Member, stamps: &Mutex<Stamps>) {
        let stamps = stamps.lock();
        let Some(newest) = stamps.between(self.saved, Index::MAX).pop() else { return };
        if self.lines > 2 * stamps.count() + SPARE_LINES {
            self.file = None;
        }
        let unsaved = stamps.between(if self.file.is_some() { self.saved } else { Index::ZERO }, Index::MAX);
        drop(stamps);
        self.saved = newest.index;
        self.file = self.append(member, &unsaved).ok();
    }

    fn append(&mut self, member: &Member, stamps: &[Stamp]) -> io::Result<File> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => {
                self.lines = 0;
                RealDisk.create_dir_all(&member.work_dir())?;
                File::create(member.work_dir().join(FILE_NAME))?
            }
        };
        self.lines += stamps.len();
        file.write_all(stamps.iter().map(line).collect::<String>().as_bytes())?;
        Ok(file)
    }
}

fn line(stamp: &Stamp) -> String {
    let (time, since) = (stamp.time.as_millisecond(), stamp.since.as_millisecond());
    format!("{time} {} {} {since}\n", stamp.index.0, stamp.revision.get())
}

/// Stops at the first line that is malformed, out of order, or beyond `committed`.
fn parse(text: &str, committed: Index) -> Vec<Stamp> {
    let stamp = |line: &str| {
        let mut numbers = line.strip_suffix('\n')?.split(' ').map_while(|word| word.parse::<i64>().ok());
        Some(Stamp {
            time: Timestamp::from_millisecond(numbers.next()?).ok()?,
            index: Index(numbers.next()?.try_into().ok()?),
            revision: Revision::from_wire(numbers.next()?)?,
            since: Timestamp::from_millisecond(numbers.next()?).ok()?,
        })
    };
    let mut last = Index::ZERO;
    let follows =
        |stamp: &Stamp| std::mem::replace(&mut last, stamp.index) < stamp.index && stamp.index <= committed;
    text.split_inclusive('\n').map_while(stamp).take_while(follows).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_ordered_lines_of_committed_entries_are_read() {
        let good = "1000 5 2 900\n2000 7 3 1900\n";
        for rest in
            ["", "3000 8 4 29", "3000 8 4\n", "\0\0\n3000 8 4 2900\n", "3000 7 4 2900\n", "3000 10 4 2900\n"]
        {
            let stamps = parse(&format!("{good}{rest}"), Index(9));
            assert_eq!(stamps.iter().map(line).collect::<String>(), good, "{rest:?}");
        }
    }
}
