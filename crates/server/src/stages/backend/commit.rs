//! Commits to the database file, timed for etcd's metrics.

use std::time::{Duration, Instant};

use bolt::{CommitPhase, WriteTx};

use crate::state::metrics::DiskMetrics;
use crate::state::slow_syncs::SlowSyncs;

/// Commits `tx`, and records the duration of the commit and of each of its phases.
pub fn measured(tx: WriteTx, metrics: &DiskMetrics, syncs: &SlowSyncs) -> bolt::Result<()> {
    let started = Instant::now();
    let [mut rebalance, mut spill, mut write] = [Duration::ZERO; 3];
    let mut phase_started = started;
    tx.commit_observed(&mut |finished| {
        let total = match finished {
            CommitPhase::Rebalance => &mut rebalance,
            CommitPhase::Spill => &mut spill,
            // Only the write and sync of the meta page can mark the disk as slow, because the time for the
            // data pages grows with the batch.
            CommitPhase::WritePages => {
                syncs.begin();
                &mut write
            }
            CommitPhase::WriteMeta => {
                syncs.finish();
                &mut write
            }
        };
        let now = Instant::now();
        *total += now - phase_started;
        phase_started = now;
    })?;
    metrics.backend_commit_rebalance.observe(rebalance.as_secs_f64());
    metrics.backend_commit_spill.observe(spill.as_secs_f64());
    metrics.backend_commit_write.observe(write.as_secs_f64());
    metrics.backend_commit.observe(started.elapsed().as_secs_f64());
    Ok(())
}
