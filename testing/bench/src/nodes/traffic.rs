//! One run of the traffic: the writer, the apiservers' watches, the compactions, and the observation of the members.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use support::failure::{Failure, Outcome};

use super::apiserver::{Apiserver, Reads};
use super::model::{APISERVERS, Objects};
use super::writes::{Writer, Writes};
use crate::histogram::Histogram;
use crate::server::Server;
use crate::work::{COMPACT, TXN, compare_and_put};

/// The times count from the start of the run.
pub struct Schedule {
    pub length: Duration,
    /// Each compaction removes the history before the previous one, or before the start.
    pub compactions: Vec<Duration>,
    /// The restarts of the last apiserver.
    pub restarts: Vec<Duration>,
    /// The interval between two [`Sample`]s.
    pub sample_interval: Duration,
}

/// What the threads of a run share.
#[derive(Default)]
pub struct Progress {
    started: OnceLock<Instant>,
    /// The revision of the last acknowledged write.
    revision: AtomicI64,
    /// The latencies of the writes since the last sample.
    recent_writes: Mutex<Histogram>,
    /// The successful writes.
    written: AtomicU64,
    has_ended: AtomicBool,
}

impl Progress {
    pub fn elapsed(&self) -> Duration {
        self.started.get().map_or(Duration::ZERO, Instant::elapsed)
    }

    pub fn revision(&self) -> i64 {
        self.revision.load(Ordering::Relaxed)
    }

    pub fn record_write(&self, latency: Duration, revision: Option<i64>) {
        self.revision.fetch_max(revision.unwrap_or(0), Ordering::Relaxed);
        self.written.fetch_add(revision.is_some().into(), Ordering::Relaxed);
        self.recent_writes.lock().expect("no holder panics").record(latency);
    }

    pub fn expected_events(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    fn take_recent_writes(&self) -> Histogram {
        std::mem::take(&mut self.recent_writes.lock().expect("no holder panics"))
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Ends the run for all threads if `outcome` is an error.
    fn end_if_failed<T>(&self, outcome: Outcome<T>) -> Outcome<T> {
        outcome.inspect_err(|_| self.has_ended.store(true, Ordering::Relaxed))
    }
}

/// The state at the end of an interval. Sizes are those of the largest member.
pub struct Sample {
    pub write_p99_ms: f64,
    pub file_mib: f64,
}

#[derive(Default)]
pub struct Observed {
    pub write_latencies: Histogram,
    pub writes: Writes,
    pub event_latencies: Histogram,
    pub lists: Vec<Duration>,
    pub samples: Vec<Sample>,
    /// The highest anonymous memory of any member.
    pub memory_mib: f64,
    /// Of all members together.
    pub server_cores: f64,
    pub generator_cores: f64,
}

pub fn run(members: &[Server], objects: &mut Objects, schedule: &Schedule) -> Outcome<Observed> {
    let endpoints: Vec<_> = members.iter().cycle().take(APISERVERS).map(|it| it.endpoint.clone()).collect();
    let progress = &Progress::default();
    for member in members {
        progress.revision.fetch_max(member.status()?.header.unwrap_or_default().revision, Ordering::Relaxed);
    }
    let version = objects.compactions;
    objects.compactions += schedule.compactions.len() as i64;
    let apiservers = endpoints.iter().map(|endpoint| Apiserver::open(endpoint, progress));
    let apiservers = apiservers.collect::<Outcome<Vec<_>>>()?;
    let writer = Writer::open(objects, &endpoints, progress)?;
    let cpu_before = cpu_seconds(members)?;
    progress.started.get_or_init(Instant::now);
    let mut seen = Observed::default();
    let reads = thread::scope(|scope| {
        let readers = apiservers.into_iter().zip(1..).map(|(apiserver, number)| {
            let restarts = if number == APISERVERS { &schedule.restarts[..] } else { &[] };
            scope.spawn(move || progress.end_if_failed(apiserver.run(restarts)))
        });
        let readers: Vec<_> = readers.collect();
        let compactor = scope.spawn(|| compact(&members[0], version, &schedule.compactions, progress));
        let writer = scope.spawn(|| writer.run(schedule.length));
        let observed = seen.observe(members, schedule, progress, || writer.is_finished());
        progress.has_ended.store(true, Ordering::Relaxed);
        let (cpu, seconds) = (cpu_seconds(members)?, progress.elapsed().as_secs_f64());
        [seen.server_cores, seen.generator_cores] = [0, 1].map(|at| (cpu[at] - cpu_before[at]) / seconds);
        seen.writes = join(writer)?;
        seen.writes.refused += join(compactor)?;
        observed.and_then(|()| readers.into_iter().map(join).collect::<Outcome<Vec<Reads>>>())
    })?;
    seen.write_latencies.add(&progress.take_recent_writes());
    for read in reads {
        seen.event_latencies.add(&read.latencies);
        seen.lists.extend(read.lists);
        seen.writes.refused += read.failures;
    }
    Ok(seen)
}

/// Returns the CPU time of the members and that of this process.
fn cpu_seconds(members: &[Server]) -> Outcome<[f64; 2]> {
    let servers = members.iter().map(Server::cpu_seconds).sum::<Outcome<f64>>()?;
    Ok([servers, support::hardware::cpu_seconds(std::process::id())?])
}

fn join<T>(thread: ScopedJoinHandle<'_, Outcome<T>>) -> Outcome<T> {
    thread.join().map_err(|_| Failure("a thread of the load panicked".to_owned()))?
}

impl Observed {
    fn observe(
        &mut self,
        members: &[Server],
        schedule: &Schedule,
        progress: &Progress,
        is_done: impl Fn() -> bool,
    ) -> Outcome {
        while !is_done() {
            thread::sleep(Duration::from_millis(100));
            let mut memory_mib: f64 = 0.0;
            for member in members {
                memory_mib = memory_mib.max(member.memory()?.anonymous);
            }
            self.memory_mib = self.memory_mib.max(memory_mib);
            if progress.elapsed() >= schedule.sample_interval * (self.samples.len() as u32 + 1) {
                let recent = progress.take_recent_writes();
                self.write_latencies.add(&recent);
                let [p50, write_p99_ms] = [500, 990].map(|per_mille| recent.quantile_ms(per_mille));
                let file_mib = members.iter().map(Server::file_mib).fold(0.0, f64::max);
                eprintln!(
                    "{} s: writes p50 {p50:.1} ms, p99 {write_p99_ms:.1} ms; memory {memory_mib:.0} MiB; file {file_mib:.0} MiB",
                    progress.elapsed().as_secs()
                );
                self.samples.push(Sample { write_p99_ms, file_mib });
            }
        }
        Ok(())
    }
}

/// Compacts as kube-apiserver does, announcing each compaction in a key. Returns the number of refused compactions.
fn compact(member: &Server, version: i64, times: &[Duration], progress: &Progress) -> Outcome<u64> {
    let (mut revision, mut refused) = (progress.revision(), 0);
    for (time, version) in times.iter().zip(version..) {
        while progress.elapsed() < *time {
            if progress.has_ended() {
                return Ok(refused);
            }
            thread::sleep(Duration::from_millis(100));
        }
        let mut txn = compare_and_put("compact_rev_key".to_owned(), 0, revision.to_string().into_bytes());
        txn.compare[0].target = pb::compare::CompareTarget::Version.into();
        txn.compare[0].target_union = Some(pb::compare::TargetUnion::Version(version));
        let request = pb::CompactionRequest { revision, physical: false };
        revision = progress.revision();
        let announced = member.call::<pb::TxnResponse>(TXN, &txn);
        refused += u64::from(
            announced.and_then(|_| member.call::<pb::CompactionResponse>(COMPACT, &request)).is_err(),
        );
    }
    Ok(refused)
}
