//! Ten million keys in 10 GiB: the latency of a control plane's writes beside maintenance, compared with a quiet server.

use std::path::Path;
use std::time::Instant;

use support::failure::{During, Failure};

use crate::large_store::{Batches, Updates, verify_key_count};
use crate::load::Pool;
use crate::paced::{self, Puts};
use crate::results::{COLD_START, DURATION, Figures, LONGEST_PUT, Run, figures};
use crate::server::Server;
use crate::turns::{self, Comparison, Side};
use crate::work::Repeated;
use crate::{Plan, page_cache};

pub const ROW: &str = "store10g";
pub const LOST_PUTS: &str = "refused or skipped puts after the load";

/// Four records with such a value fill a page of 4 KiB.
const VALUE_BYTES: usize = 800;
const PUTS_PER_SECOND: u64 = 1_000;
/// The file stays far below this quota and mostly in use, so it is not defragmented automatically.
const QUOTA: &str = "--quota-backend-bytes=34359738368";

/// Returns the name of the quiet server's figure that corresponds to the figure `tail`.
pub fn quiet_tail(tail: &str) -> String {
    format!("{tail}, quiet server")
}

/// Measures only the last program, which is ours in a comparison.
pub fn run(plan: &Plan, home: &Path) -> Result<Run, Failure> {
    let program = plan.programs.last().expect("a plan has a program");
    let start = |name: &str, keys| -> Result<Side, Failure> {
        let server = Server::start(program, &home.join(name), plan, &[QUOTA])?;
        Ok(Side { server, updates: Updates::new(keys, VALUE_BYTES) })
    };
    let (keys, quiet_keys) = (plan.keys(10_000_000), plan.keys(100_000));
    let (large, quiet) = (start("large", keys)?, start("quiet", quiet_keys)?);
    // This fills the first segment of its log, in which syncs are slower.
    Batches::new(0..quiet_keys, VALUE_BYTES).send(&mut Pool::open(&quiet.server.endpoint, 4)?)?;
    let mut store = Store { plan, large, quiet, figures: Figures::new(), lost_puts: 0 };
    store.load(keys)?;
    page_cache::evict_unmapped(&home.join("large"))?;
    store.measure("no maintenance", None)?;
    let revision = store.large.server.status()?.header.unwrap_or_default().revision;
    store.measure("compaction", Some(Repeated::compact(revision)))?;
    store.measure("defragmentation", Some(Repeated::defragment()))?;
    store.measure("freeing the old file", None)?;
    let server = &mut store.large.server;
    let start_secs = server.restart_after(page_cache::evict)?;
    store.figures.extend(figures([("file, MiB", server.file_mib()), (COLD_START, start_secs)]));
    store.measure("after the start", None)?;
    verify_key_count(&store.large.server, keys)?;
    store.figures.extend(figures([
        (LOST_PUTS, f64::from(store.lost_puts)),
        ("anonymous memory, MiB", store.large.server.memory()?.anonymous),
    ]));
    Ok(vec![store.figures])
}

struct Store<'a> {
    plan: &'a Plan,
    large: Side,
    /// A small store without maintenance.
    quiet: Side,
    figures: Figures,
    lost_puts: u32,
}

impl Store<'_> {
    /// Loads the keys at full speed, and measures the puts beside that.
    fn load(&mut self, keys: u64) -> Result<(), Failure> {
        let Side { server, updates } = &mut self.large;
        let mut pool = Pool::open(&server.endpoint, 4)?;
        let (duration, puts) = paced::puts_during(&server.endpoint, updates, PUTS_PER_SECOND, move || {
            let started = Instant::now();
            Batches::new(0..keys, VALUE_BYTES).send(&mut pool)?;
            // Every twentieth key is written twice, so that the compaction has revisions to remove.
            Batches::new(0..keys / 20, VALUE_BYTES).send(&mut pool)?;
            Ok(started.elapsed())
        })
        .during("load")?;
        self.note_puts("load", &puts, None);
        self.figures.push((format!("load: {DURATION}"), duration.as_secs_f64()));
        Ok(())
    }

    /// Measures puts on both servers, beside a maintenance `call` to the large one if there is one.
    fn measure(&mut self, phase: &str, call: Option<Repeated>) -> Result<(), Failure> {
        let mut pool = Pool::open(&self.large.server.endpoint, 1)?;
        let job = || call.as_ref().map_or(Ok(()), |mut call| pool.run(1, 1, &mut call).map(drop));
        let Comparison { busy, quiet, duration } =
            turns::compare(self.plan, [&mut self.large, &mut self.quiet], PUTS_PER_SECOND, job)
                .during(phase)
                .map_err(|problem| self.large.server.explain(problem))?;
        self.note_puts(phase, &busy, Some(&quiet));
        if call.is_some() {
            self.figures.push((format!("{phase}: {DURATION}"), duration.as_secs_f64()));
        }
        self.lost_puts += busy.refused + busy.skipped;
        Ok(())
    }

    fn note_puts(&mut self, phase: &str, puts: &Puts, quiet: Option<&Puts>) {
        let tail = format!("{phase}: p99.9 of puts, ms");
        let quiet = quiet.map(|quiet| (quiet_tail(&tail), quiet));
        for (name, puts) in [(tail, puts)].into_iter().chain(quiet) {
            let tail_ms = puts.latencies.quantile_ms(999);
            eprintln!("{ROW}: {name}: {tail_ms:.1}");
            self.figures.push((name, tail_ms));
        }
        self.figures.push((format!("{phase}: {LONGEST_PUT}"), puts.longest.as_secs_f64() * 1e3));
    }
}
