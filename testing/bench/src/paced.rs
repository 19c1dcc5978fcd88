//! An open-loop load: puts are sent on a schedule, even while earlier ones are pending.

use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use support::failure::{Failure, Outcome, fail};

use crate::Plan;
use crate::histogram::Histogram;
use crate::http2::{Event, Keep};
use crate::load::{Pool, Work};
use crate::results::{DURATION, Figures, LONGEST_PUT, REFUSED_PUTS, figures};
use crate::socket::{Endpoint, PATIENCE};
use crate::work::Repeated;

const PUTS_PER_SECOND: u64 = 10_000;
const CONNECTIONS: usize = 10;
/// Further puts are skipped. An unbounded backlog would slow the maintenance of an overloaded server many times over.
const MAX_PENDING: u32 = 1_000;
/// The puts that are due are sent at this interval.
const TICK: Duration = Duration::from_millis(1);
/// Puts begin this long before the call and end this long after it, to include stalls from its cleanup.
const MARGIN_MS: u64 = 1_000;

/// The measurements of paced puts.
#[derive(Default)]
pub struct Puts {
    pub latencies: Histogram,
    pub longest: Duration,
    pub scheduled: usize,
    pub skipped: u32,
    pub refused: u32,
}

impl Puts {
    /// Fails if no put succeeded, because the latencies would then be those of errors.
    pub fn verify_some_passed(&self) -> Outcome {
        if self.refused > 0 && (self.refused + self.skipped) as usize == self.scheduled {
            return fail(format!("all {} puts were refused", self.refused));
        }
        Ok(())
    }
}

/// Makes one maintenance call beside paced puts, and measures both.
pub fn puts_beside(
    mut call: &Repeated,
    plan: &Plan,
    endpoint: &Endpoint,
    puts: &mut impl Work,
) -> Outcome<Figures> {
    let margin = Duration::from_millis(plan.sized(MARGIN_MS));
    let mut caller = Pool::open(endpoint, 1)?;
    let (slice, puts) = puts_during(endpoint, puts, plan.sized(PUTS_PER_SECOND), move || {
        std::thread::sleep(margin);
        let slice = caller.run(1, 1, &mut call);
        std::thread::sleep(margin);
        slice
    })?;
    Ok(figures([
        (DURATION, slice.seconds),
        (LONGEST_PUT, puts.longest.as_secs_f64() * 1e3),
        ("p99 of puts, ms", puts.latencies.quantile_ms(990)),
        ("scheduled puts", puts.scheduled as f64),
        ("skipped puts", f64::from(puts.skipped)),
        (REFUSED_PUTS, f64::from(puts.refused)),
    ]))
}

/// Sends paced puts while another thread runs `job`.
pub fn puts_during<T: Send>(
    endpoint: &Endpoint,
    puts: &mut impl Work,
    per_second: u64,
    job: impl FnOnce() -> Outcome<T> + Send,
) -> Outcome<(T, Puts)> {
    let mut pool = Pool::open(endpoint, CONNECTIONS)?;
    std::thread::scope(|scope| {
        let job = scope.spawn(job);
        let puts = send_until(&mut pool, puts, per_second, || job.is_finished())?;
        puts.verify_some_passed()?;
        Ok((join(job)?, puts))
    })
}

fn join<T>(job: ScopedJoinHandle<'_, Outcome<T>>) -> Outcome<T> {
    job.join().map_err(|_| Failure("the job beside the puts panicked".to_owned()))?
}

/// Sends puts until `is_done`, and waits for all responses. Latency runs from the time at which a put was due.
fn send_until(
    pool: &mut Pool,
    puts: &mut impl Work,
    per_second: u64,
    mut is_done: impl FnMut() -> bool,
) -> Outcome<Puts> {
    let started = Instant::now();
    let tick_of = |put: usize| (put as u128 * 1_000_000 / u128::from(per_second) / TICK.as_micros()) as u32;
    let due = |put: usize| started + TICK * tick_of(put);
    let (mut next, mut pending, mut skipped, mut refused) = (0, 0, 0, 0);
    let (mut latencies, mut longest) = (Histogram::default(), Duration::ZERO);
    let mut message = Vec::new();
    loop {
        let (now, is_sending) = (Instant::now(), !is_done());
        while is_sending && due(next) <= now {
            if pending < MAX_PENDING {
                message.clear();
                let path = puts.request(0, &mut message);
                // One connection per tick saves system calls on the cores that the server also needs.
                let connection = &mut pool.connections[tick_of(next) as usize % CONNECTIONS];
                connection.start(next, path, &message, Keep::Nothing, true);
                pending += 1;
            } else {
                skipped += 1;
            }
            next += 1;
        }
        if !is_sending && pending == 0 {
            break;
        }
        let timeout = if is_sending { due(next).saturating_duration_since(Instant::now()) } else { PATIENCE };
        let has_received = pool.turn_within(timeout, |_, event| {
            if let Event::End { client: put, bytes, .. } = event {
                let latency = due(put).elapsed();
                latencies.record(latency);
                longest = longest.max(latency);
                pending -= 1;
                refused += u32::from(bytes == 0);
            }
        })?;
        if !is_sending && !has_received {
            return fail(format!("{pending} puts got no response within {PATIENCE:?}"));
        }
    }
    Ok(Puts { latencies, longest, scheduled: next, skipped, refused })
}
