//! `--backup`: verifies a snapshot's checksum, pages and records, and that it belongs to the cluster.

use std::error::Error;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bolt::{Db, Layout, Options};
use disk::{Disk, OpenMode, RealDisk};
use golang::system_error;
use storage::Bucket;
use storage::snapshot::{self, Checksum, VerifyError};

use super::cluster::Cluster;
use super::report::{Check, Report, size};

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
    let revision = snapshot::verify(&tx, |_| {}).map_err(describe)?;
    // An empty store is at revision 1.
    let summary = format!("{}, revision {}", size(tx.size()), revision.to_wire().max(1));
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
    let checksum = if snapshot::has_checksum(metadata.len()) {
        let file = File::open(path)?;
        snapshot::read_database(|buffer, at| file.read_at(buffer, at), |_, _| Ok(()))?
    } else {
        Checksum::Missing
    };
    match checksum {
        Checksum::Matches => Ok(()),
        Checksum::Differs { .. } => Err("its checksum does not match".into()),
        Checksum::Missing => Err("it has no checksum, so it is cut off, compressed or not a snapshot".into()),
    }
}

fn describe(error: VerifyError) -> Box<dyn Error> {
    match error {
        VerifyError::Database(error) => error.into(),
        VerifyError::Damaged(_) => "its pages are damaged".into(),
        VerifyError::NoKeys => "it is not a database of etcd".into(),
        VerifyError::Record(_) => "a record is malformed".into(),
    }
}
