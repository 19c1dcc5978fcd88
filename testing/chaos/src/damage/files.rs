//! The kinds of damage, and how each changes a member's files.

use std::fs;
use std::ops::Range;
use std::path::Path;

use support::failure::Outcome;
use support::image::{Image, SECTOR_BYTES};
use support::random::Rng;

/// The bucket whose pages are damaged in a running member. No request of the workload reads them. A page that changes
/// within a second of its last check may be served; a real disk cannot cause that, because the page is then cached.
const COLD_BUCKET: &str = "authRoles";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Page(Change),
    /// A page has its content from before a write.
    OlderPage,
    ShortFile,
    MissingFile,
    Log(Change),
    ShortLog,
    MissingSegment,
    EmptyDirectory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    OneBit,
    Bits,
    ZeroedSector,
    RandomSector,
    ZeroedPage,
    RandomPage,
}

impl Kind {
    /// An empty directory comes twice, because it has the most variants.
    pub const DECK: [Kind; 16] = [
        Kind::Page(Change::OneBit),
        Kind::Page(Change::Bits),
        Kind::Page(Change::ZeroedSector),
        Kind::Page(Change::RandomSector),
        Kind::Page(Change::ZeroedPage),
        Kind::Page(Change::RandomPage),
        Kind::OlderPage,
        Kind::ShortFile,
        Kind::MissingFile,
        Kind::Log(Change::Bits),
        Kind::Log(Change::ZeroedSector),
        Kind::Log(Change::RandomSector),
        Kind::ShortLog,
        Kind::MissingSegment,
        Kind::EmptyDirectory,
        Kind::EmptyDirectory,
    ];

    pub fn name(self) -> String {
        match self {
            Kind::Page(change) => format!("file: {}", change.name()),
            Kind::OlderPage => "file: older page".to_owned(),
            Kind::ShortFile => "file: truncated".to_owned(),
            Kind::MissingFile => "file: missing".to_owned(),
            Kind::Log(change) => format!("log: {}", change.name()),
            Kind::ShortLog => "log: truncated".to_owned(),
            Kind::MissingSegment => "log: missing segment".to_owned(),
            Kind::EmptyDirectory => "empty directory".to_owned(),
        }
    }

    /// Returns whether the log stays intact. A member with a complete log then needs no other member.
    pub fn spares_log(self) -> bool {
        matches!(self, Kind::Page(_) | Kind::OlderPage | Kind::ShortFile | Kind::MissingFile)
    }

    /// Returns whether a member notices this damage without a restart.
    pub fn suits_running_member(self) -> bool {
        matches!(self, Kind::Page(_) | Kind::ShortFile | Kind::Log(_) | Kind::EmptyDirectory)
    }
}

impl Change {
    fn name(self) -> &'static str {
        match self {
            Change::OneBit => "one flipped bit",
            Change::Bits => "flipped bits",
            Change::ZeroedSector => "zeroed sector",
            Change::RandomSector => "random sector",
            Change::ZeroedPage => "zeroed page",
            Change::RandomPage => "random page",
        }
    }

    /// Changes some of the bytes in `used`, and perhaps their neighbours. Returns the offset of one of them.
    fn apply(self, file: &Image, used: Range<usize>, rng: &mut Rng) -> Outcome<usize> {
        let at = used.start + rng.index(used.len());
        let size = match self {
            Change::OneBit | Change::Bits => 1,
            Change::ZeroedSector | Change::RandomSector => SECTOR_BYTES,
            Change::ZeroedPage | Change::RandomPage => file.page_size(),
        };
        let bytes = match self {
            Change::OneBit => vec![file.bytes[at] ^ (1 << rng.below(8))],
            Change::Bits => vec![file.bytes[at] ^ (rng.draw() as u8 | 0b11)],
            Change::ZeroedSector | Change::ZeroedPage => vec![0; size],
            Change::RandomSector | Change::RandomPage => rng.bytes(size as u64),
        };
        file.overwrite(at / size * size, &bytes).map(|()| at)
    }
}

/// The files of the member to damage. Its process has ended or is frozen.
pub struct Files<'a> {
    pub data_dir: &'a Path,
    pub is_running: bool,
    /// The database file as it was a while ago.
    pub earlier: Image,
}

impl Files<'_> {
    /// Returns a description of the place, or `None` if the files have no place for this kind of damage.
    pub fn damage(&self, kind: Kind, rng: &mut Rng) -> Outcome<Option<String>> {
        let (file, log) = (Image::database(self.data_dir)?, Image::log(&self.data_dir.join("member/wal"))?);
        let pages = if self.is_running { file.tree(file.root_of(COLD_BUCKET)?) } else { file.pages_in_use() };
        let page = rng.pick(&pages);
        // Damage to the last records looks like a torn write.
        let synced = 0..log.log_end() / 2;
        Ok(Some(match kind {
            Kind::Page(change) => {
                format!("page {page}, byte {}", change.apply(&file, file.used_bytes(page), rng)?)
            }
            Kind::OlderPage => {
                let older = |page: usize| {
                    let used = file.used_bytes(page);
                    let whole =
                        self.earlier.bytes.get(used.start..used.end.next_multiple_of(file.page_size()))?;
                    (!whole.starts_with(&file.bytes[used])).then_some((page, whole))
                };
                let rewritten: Vec<_> = pages.into_iter().filter_map(older).collect();
                let Some((page, bytes)) = rng.choose(&rewritten) else { return Ok(None) };
                file.overwrite(page * file.page_size(), bytes)?;
                format!("page {page}")
            }
            Kind::ShortFile => {
                let kept = rng.index(page + 1);
                file.truncate(kept * file.page_size())?;
                format!("{kept} pages are left")
            }
            Kind::MissingFile => fs::remove_file(&file.path).map(|()| "deleted".to_owned())?,
            Kind::Log(_) | Kind::ShortLog if synced.is_empty() => return Ok(None),
            Kind::Log(change) => format!("byte {} of {}", change.apply(&log, synced, rng)?, log.log_end()),
            Kind::ShortLog => {
                let kept = rng.index(synced.end);
                log.truncate(kept)?;
                format!("{kept} of {} bytes are left", log.log_end())
            }
            Kind::MissingSegment => fs::remove_file(&log.path).map(|()| "deleted".to_owned())?,
            Kind::EmptyDirectory => {
                fs::remove_dir_all(self.data_dir.join("member")).map(|()| "deleted".to_owned())?
            }
        }))
    }
}
