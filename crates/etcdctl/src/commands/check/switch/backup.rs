//! `--backup`: verifies a snapshot's checksum, pages and records, and that it belongs to the cluster.

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use bolt::{Db, Layout, Options, ReadTx};
use disk::{Disk, OpenMode, RealDisk};
use golang::system_error;
use mvcc::{Record, RecordKey};
use sha2::{Digest, Sha256};
use storage::Bucket;

use super::cluster::Cluster;
use super::report::{Check, Report, size};

/// A snapshot consists of whole sectors, followed by their SHA-256.
const SECTOR_BYTES: u64 = 512;
const HASH_BYTES: usize = 32;
const CHUNK_BYTES: u64 = 1 << 20;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub fn check(file: Option<&Path>, cluster: Option<&Cluster>, report: &mut Report) {
    let Some(file) = file else {
        let text = "no backup named: run `etcdctl snapshot save before.db` and pass `--backup before.db`";
        return report.warn(Check::Backup, text);
    };
    disk::on_unreadable_page(|page| {
        cobra::print_diagnostic(format!(
            "Error: {}",
            cobra::hint::append(page, Some(page.advice().to_owned()))
        ));
    });
    match verify(file, cluster) {
        Ok(details) => report.ok(Check::Backup, format!("backup {} is intact ({details})", file.display())),
        Err(error) => {
            let why = error.downcast_ref().map_or(error.to_string(), system_error::reason);
            let text =
                format!("backup {} is unusable: {why}; run `etcdctl snapshot save` again", file.display());
            report.fail(Check::Backup, text);
        }
    }
}

/// Returns a summary of a usable snapshot.
fn verify(file: &Path, cluster: Option<&Cluster>) -> Result<String> {
    verify_checksum(file)?;
    let options = Options { read_only: true, layout: Layout::Flat, ..Options::default() };
    let db = Db::open(RealDisk.open(file, OpenMode::ReadOnly)?, options)?;
    let tx = db.begin_read();
    // A restore tolerates leaked pages.
    if bolt::check(&tx).iter().any(|finding| !finding.is_leak()) {
        return Err("its pages are damaged".into());
    }
    let summary = format!("{}, revision {}", size(tx.size()), verify_records(&tx)?);
    let Some((cluster, current)) = cluster.zip(cluster.and_then(Cluster::revision)) else {
        return Ok(summary);
    };
    let saved = storage::pairs(&tx, Bucket::Members)?;
    let is_saved = |id: u64| saved.iter().any(|(key, _)| *key == format!("{id:x}").as_bytes());
    if !cluster.members.iter().any(|member| is_saved(member.id)) {
        return Err(
            "it lists none of this cluster's members, so it is from another cluster or from before a restore"
                .into(),
        );
    }
    Ok(format!("{summary}; the cluster is at {current}"))
}

fn verify_checksum(path: &Path) -> Result<()> {
    let metadata = path.metadata()?;
    if !metadata.is_file() {
        return Err("it is not a regular file".into());
    }
    if metadata.len() % SECTOR_BYTES != HASH_BYTES as u64 {
        return Err("it has no checksum, so it is cut off, compressed or not a snapshot".into());
    }
    let mut pages = File::open(path)?.take(metadata.len() - HASH_BYTES as u64);
    let (mut sha, mut chunk) = (Sha256::new(), Vec::new());
    while pages.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
        sha.update(&chunk);
        chunk.clear();
    }
    let mut expected = [0; HASH_BYTES];
    pages.into_inner().read_exact(&mut expected)?;
    if sha.finalize()[..] == expected { Ok(()) } else { Err("its checksum does not match".into()) }
}

/// Decodes every record, and returns the store's revision.
fn verify_records(tx: &ReadTx) -> Result<i64> {
    let compactions = storage::compactions(tx)?;
    let mut latest = compactions.scheduled.max(compactions.finished).unwrap_or_default();
    let keys = tx.bucket(Bucket::Key.name())?.ok_or("it is not a database of etcd")?;
    let mut scan = keys.scan(b"")?;
    while let Some(pair) = scan.next_entry()? {
        let key = RecordKey::from_bytes(pair.key()).filter(|_| Record::parse(pair.value()).is_ok());
        latest = latest.max(key.ok_or("a record is malformed")?.revision.main);
    }
    // An empty store is at revision 1.
    Ok(latest.to_wire().max(1))
}
