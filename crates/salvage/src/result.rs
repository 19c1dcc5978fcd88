//! Writes the recovered database file and its log. They have the form of a restore with a raised revision: the file
//! holds only the newest record of each key, and the log begins with a snapshot record.

use std::path::Path;

use bolt::{Db, Layout, Position};
use bytes::Bytes;
use crc32c::crc32c;
use disk::OpenMode;
use membership::Version;
use prost::Message;
use proto::walpb;
use raft::{ConfState, HardState};
use storage::{
    Applied, Bucket, Buckets, CONF_STATE, FINISHED_COMPACT, STORAGE_VERSION, SnapFile, Write,
    conf_state_json, v2_store,
};
use wal::{SnapshotRecord, Wal};

use crate::database::storage_version;
use crate::error::{Error, Result};
use crate::files;
use crate::log::RESTORED;
use crate::plan::{Plan, Progress};

/// The bytes of records in one commit, which are held in memory.
const COMMIT_BYTES: usize = 32 << 20;

/// A member extends the segment when it opens the log.
const LOG: wal::Options = wal::Options { segment_bytes: 64 << 10, zero_ahead_bytes: 0 };

/// The first release that stores its version in the database file.
const VERSIONED: Version = Version::new(3, 6);

/// Returns an upper bound for the size of the new files.
pub(crate) fn size_bytes(plan: &Plan) -> u64 {
    const PAGE_BYTES: u64 = 4096;
    const RECORD_OVERHEAD_BYTES: u64 = 40;
    // The file grows in steps, and each commit leaves some pages free.
    const SLACK_BYTES: u64 = 20 << 20;
    let records = plan.live.values().map(|position| plan.image.records[*position].value.len());
    let tables = plan.image.tables.0.values().flatten().map(|(key, value)| key.len() + value.len());
    let on_disk = |len: usize| match len as u64 + RECORD_OVERHEAD_BYTES {
        // A page that is nearly full takes no further record.
        bytes @ ..PAGE_BYTES => PAGE_BYTES / (PAGE_BYTES * 9 / 10 / bytes).max(1),
        bytes => bytes.next_multiple_of(PAGE_BYTES),
    };
    records.chain(tables).map(on_disk).sum::<u64>() + SLACK_BYTES
}

/// Creates the directories `snap` and `wal` in `dir`, with synced files.
pub(crate) fn write(plan: &Plan, dir: &Path, progress: &Progress<'_>) -> Result<()> {
    let (disk, cluster, snap_dir) = (&plan.disk, &plan.identity.cluster, dir.join("snap"));
    let learners = cluster.members().filter(|member| member.is_learner).map(|member| member.id.0).collect();
    let conf_state = ConfState { learners, ..ConfState::of_voters([plan.identity.member_id.0]) };
    // This term tells a member that no earlier entry leads to the file, and that no repair may discard it.
    let applied = Applied { index: plan.index, term: RESTORED };
    files::make_dirs(&**disk, &snap_dir)?;
    write_database(plan, &snap_dir.join("db"), applied, &conf_state, progress)?;
    SnapFile::new(applied, &conf_state, &v2_store::dump(cluster, applied.index))
        .save(&**disk, &snap_dir)
        .map_err(Error::io("save a .snap file in", &snap_dir))?;

    let ids = walpb::Metadata { node_id: plan.identity.member_id.0, cluster_id: plan.identity.cluster_id.0 };
    let mut wal = Wal::create(disk.clone(), &dir.join("wal"), Bytes::from(ids.encode_to_vec()), LOG)?;
    wal.append(Some(&HardState { term: plan.term, vote: None, commit: applied.index }), &[])?;
    wal.save_snapshot(&SnapshotRecord {
        index: applied.index,
        term: applied.term,
        conf_state: Some(conf_state),
    })?;
    Ok(wal.close()?)
}

fn write_database(
    plan: &Plan,
    path: &Path,
    applied: Applied,
    conf_state: &ConfState,
    progress: &Progress<'_>,
) -> Result<()> {
    let file = plan.disk.open(path, OpenMode::CreateNew).map_err(Error::io("open", path))?;
    let db = Db::open(file, bolt::Options { layout: Layout::Flat, ..bolt::Options::default() })?;
    write_records(plan, &db, progress)?;

    let mut tables = plan.image.tables.clone();
    tables.set_applied(applied);
    tables.apply(Write::meta(CONF_STATE, conf_state_json(conf_state)));
    tables.apply(Write::remove_meta(FINISHED_COMPACT));
    if storage_version(&plan.image).is_none() {
        tables.apply(match plan.identity.cluster.version().filter(|version| *version >= VERSIONED) {
            Some(version) => Write::meta(STORAGE_VERSION, version.without_patch().to_string()),
            None => Write::remove_meta(STORAGE_VERSION),
        });
    }
    let mut tx = db.begin_write()?;
    let buckets = Buckets::open(&mut tx)?;
    for (bucket, table) in &tables.0 {
        table.iter().try_for_each(|(key, value)| tx.put(buckets.id(*bucket), key, value))?;
    }
    buckets.raise_revision(&mut tx, plan.report.new_revision)?;
    tx.set_position(Position { applied_index: applied.index.0, revision: plan.report.new_revision.get() });
    tx.commit()?;
    db.forget_previous_commit()?;
    Ok(db.close()?)
}

fn write_records(plan: &Plan, db: &Db, progress: &Progress<'_>) -> Result<()> {
    let mut positions: Vec<usize> = plan.live.values().copied().collect();
    positions.sort_unstable();
    let mut slots = positions.into_iter().map(|position| &plan.image.records[position]).peekable();
    let total_bytes = slots.clone().map(|slot| slot.value.len() as u64).sum();
    let mut done_bytes = 0;
    while slots.peek().is_some() {
        let mut tx = db.begin_write()?;
        let keys = Buckets::open(&mut tx)?.id(Bucket::Key);
        let mut bytes = 0;
        while let Some(slot) = slots.next_if(|_| bytes < COMMIT_BYTES) {
            // The copy is checked, not the mapping, so that damage cannot get a fresh checksum.
            let value = slot.value.to_vec();
            if crc32c(&value) != slot.crc {
                return Err(Error::Unstable);
            }
            tx.put(keys, &slot.at.to_bytes(), &value)?;
            bytes += value.len();
        }
        tx.commit()?;
        done_bytes += bytes as u64;
        progress("writing the new database file", done_bytes, total_bytes);
    }
    Ok(())
}
