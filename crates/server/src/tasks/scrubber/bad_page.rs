//! Decides what becomes of a bad page of the database file.
//!
//! | on the disk | in the page cache | outcome |
//! |---|---|---|
//! | good | good | the first read was wrong; nothing is changed |
//! | good | bad | the cached copy is dropped, or overwritten if the kernel keeps it |
//! | bad or unreadable | good | the page is written again |
//! | one flipped bit | not good | the bit is corrected |
//! | worse | not good | the file is [`FileHealth::Damaged`] |
//!
//! Without `--auto-repair` nothing is written, and a page that would need a write counts as damage.

use std::sync::Arc;

use bolt::{Damage, Rewrite};

use crate::state::damage::FileHealth;
use crate::state::failure::FailureKind;
use crate::state::open_database::OpenDatabase;
use crate::state::shared::{Files, Local};

/// The numbers of bad pages that one walk over the file has met.
#[derive(Default)]
pub struct Findings {
    pub corrected: u64,
    pub uncorrected: u64,
}

pub fn handle(
    local: &Local,
    files: &Files,
    database: &Arc<OpenDatabase>,
    damage: &Damage,
    findings: &mut Findings,
) {
    let evidence = damage.page.to_string();
    match correct(local, database, damage) {
        Ok(Some(action)) => {
            let help = "no data is lost. Check the disk with dmesg, and test the memory if this recurs";
            tracing::warn!(error = evidence, action, help, "corrected a bad page of the database file");
            local.metrics.scrub.corrected_pages.inc();
            findings.corrected += 1;
        }
        // A defragmentation or a snapshot has replaced the file during the step.
        _ if files.open_database.load().as_ref().is_none_or(|current| !Arc::ptr_eq(current, database)) => {
            return;
        }
        uncorrected => {
            if let Err(error) = uncorrected {
                tracing::error!(%error, page = damage.page.id, "failed to write a bad page of the database file again");
            }
            if let Some(error) = database.db.poison() {
                local.fail(FailureKind::Database, format!("correct {evidence}: {error}"));
            }
            confirm(local, evidence);
            findings.uncorrected += 1;
        }
    }
    local.metrics.scrub.bad_pages.inc();
}

/// Returns what was done to make the page good, or `None` if it stays bad.
fn correct(local: &Local, database: &OpenDatabase, damage: &Damage) -> bolt::Result<Option<&'static str>> {
    let mut from_disk = |buf: &mut [u8], offset| database.read_uncached(buf, offset);
    let is_cache_good = || damage.is_good_in(&mut |buf, offset| database.db.read_cached(buf, offset));
    if damage.is_good_in(&mut from_disk) {
        if is_cache_good() {
            return Ok(Some("read it again"));
        }
        damage.drop_from_cache();
        if is_cache_good() {
            return Ok(Some("dropped its copy from the page cache"));
        }
    }
    if !local.config.auto_repair {
        return Ok(None);
    }
    Ok(damage.rewrite(&mut from_disk)?.map(|rewrite| match rewrite {
        Rewrite::FromCache => "wrote it again from the page cache",
        Rewrite::FromDisk => "overwrote its copy in the page cache",
        Rewrite::BitCorrected => "restored one flipped bit",
    }))
}

/// Marks the file as damaged. The first evidence is kept.
fn confirm(local: &Local, evidence: String) {
    local.file_health.send_if_modified(|health| {
        let is_new = !matches!(health, FileHealth::Damaged(_));
        if is_new {
            tracing::error!(error = evidence, "confirmed damage in the database file");
            *health = FileHealth::Damaged(evidence);
        }
        is_new
    });
}
