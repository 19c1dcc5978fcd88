//! Counts what fills a snapshot or database file.

use std::ops::ControlFlow;
use std::path::Path;

use proto::etcdserverpb::ResponseHeader;
use proto::kelsonpb::UsageReport;

use crate::history::{self, HistoryError};
use crate::open::{Access, LockWait, open};
use crate::progress::Progress;

/// Opens the file read-only. A file has no rates, growth or clients.
pub fn count(file: &Path, wait: LockWait) -> Result<UsageReport, HistoryError> {
    let db = open(file, Access::Read, wait, None).map_err(HistoryError::Open)?;
    let _progress = Progress::of("counting keys", 0);
    let store = history::load(&db)?;
    let report = ::usage::count_once(store.cell(), &mut || ControlFlow::Continue(()));
    let report = report.continue_value().expect("the count is never asked to stop");
    let revision = store.cell().load().revision().to_wire();
    let stats = db.stats();
    Ok(UsageReport {
        header: Some(ResponseHeader { revision, ..ResponseHeader::default() }),
        db_size_bytes: stats.size_bytes() as i64,
        db_size_in_use_bytes: stats.in_use_bytes() as i64,
        ..report
    })
}
