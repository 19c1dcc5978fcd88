//! The kinds of damage.

use std::fs;
use std::os::unix::fs::FileExt;

use support::failure::{OrFail, Outcome};
use support::random::Rng;

use super::history::Source;

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Database,
    Log,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    FlippedBit,
    ZeroedSector,
    /// One to eight pages.
    ZeroedPages,
    /// The page has the content that it had a little earlier.
    OlderPage,
    Truncated,
    Missing,
}

/// A fault and its offset in the file.
pub type Fault = (Target, Kind, usize);

/// Damages the part of a file that holds data.
pub fn inject(source: &Source, rng: &mut Rng) -> Outcome<Fault> {
    use Kind::{FlippedBit, Missing, OlderPage, Truncated, ZeroedPages, ZeroedSector};
    let target = rng.weighted(&[(7, Target::Database), (3, Target::Log)]);
    let (suffix, older_pages) = if target == Target::Database { ("db", 3) } else { (".wal", 0) };
    let saved =
        source.files.iter().find(|file| file.path.to_string_lossy().ends_with(suffix)).or_fail("no file")?;
    let kind = rng.weighted(&[
        (4, FlippedBit),
        (4, ZeroedSector),
        (5, ZeroedPages),
        (older_pages, OlderPage),
        (2, Truncated),
        (1, Missing),
    ]);
    let older = &source.older_database;
    let is_worthwhile = |at: &usize| {
        saved.bytes[*at] != 0 && (kind != OlderPage || older.get(*at) != Some(&saved.bytes[*at]))
    };
    let at = std::iter::repeat_with(|| rng.index(saved.bytes.len())).find(is_worthwhile).unwrap_or(0);
    let path = source.member.data_dir.join(&saved.path);
    let Ok(file) = fs::File::options().write(true).open(&path) else { return Ok((target, Missing, 0)) };
    let overwrite = |start: usize, bytes: &[u8]| file.write_all_at(bytes, start as u64);
    let page = at / PAGE_BYTES * PAGE_BYTES;
    match kind {
        FlippedBit => overwrite(at, &[saved.bytes[at] ^ (1 << rng.below(8))])?,
        ZeroedSector => overwrite(at / SECTOR_BYTES * SECTOR_BYTES, &[0; SECTOR_BYTES])?,
        ZeroedPages => overwrite(page, &vec![0; PAGE_BYTES * rng.pick(&[1, 1, 2, 8])])?,
        OlderPage => overwrite(page, older.get(page..page + PAGE_BYTES).unwrap_or(&[0; PAGE_BYTES]))?,
        Truncated => file.set_len(at as u64)?,
        Missing => {
            // Without both, nothing is left to recover.
            let exists = |file: &super::history::SavedFile| source.member.data_dir.join(&file.path).exists();
            if source.files.iter().all(exists) {
                fs::remove_file(&path)?;
            }
        }
    }
    Ok((target, kind, at))
}
