//! Reads where time was spent, from the API server's metrics and the CPU time of the processes.

use support::failure::{OrFail, Outcome};
use support::hardware::cpu_seconds;
use support::member::sum_of_metric;

use super::writer;
use crate::bench::Bench;

/// Counters since the processes started, or their growth during a workload. The API server's omit the background writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trace {
    pub store_calls: f64,
    /// The sum over all calls, which may overlap.
    pub store_call_secs: f64,
    /// The time that consistent reads waited for their cache to reach the store's revision, summed likewise.
    pub cache_wait_secs: f64,
    pub store_cpu_secs: f64,
    /// Of the API server, the controller manager and the scheduler.
    pub kubernetes_cpu_secs: f64,
}

impl Trace {
    pub fn now(bench: &Bench) -> Outcome<Trace> {
        let plane = bench.control_plane()?;
        let kubernetes_cpu_secs = plane.pids().map(cpu_seconds).sum::<Outcome<f64>>()?;
        let page = plane.admin().get("/metrics")?.text();
        let sum =
            |name| sum_of_metric(&page, name, &[]) - sum_of_metric(&page, name, &[writer::METRIC_LABEL]);
        Ok(Trace {
            store_calls: sum("etcd_request_duration_seconds_count"),
            store_call_secs: sum("etcd_request_duration_seconds_sum"),
            cache_wait_secs: sum("apiserver_watch_cache_read_wait_seconds_sum"),
            kubernetes_cpu_secs,
            ..Trace::of_store(bench)?
        })
    }

    /// Returns the store's counters, and zero for those of an API server that has yet to start.
    pub fn of_store(bench: &Bench) -> Outcome<Trace> {
        let pid = bench.etcd.member.pid().or_fail("etcd is not running")?;
        Ok(Trace { store_cpu_secs: cpu_seconds(pid)?, ..Trace::default() })
    }

    pub fn since(&self, before: &Trace) -> Trace {
        Trace {
            store_calls: self.store_calls - before.store_calls,
            store_call_secs: self.store_call_secs - before.store_call_secs,
            cache_wait_secs: self.cache_wait_secs - before.cache_wait_secs,
            store_cpu_secs: self.store_cpu_secs - before.store_cpu_secs,
            kubernetes_cpu_secs: self.kubernetes_cpu_secs - before.kubernetes_cpu_secs,
        }
    }
}
