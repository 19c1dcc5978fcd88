//! Measures paced puts on a busy server and on a quiet one, in turns.
//!
//! The tail latency of a shared disk can change tenfold within a minute. So a quiet figure from before a job says
//! little about the delay that the job adds. The busy server is stopped during the quiet one's turns, which keeps its
//! work off the disk and the CPUs.

use std::time::{Duration, Instant};

use support::failure::Failure;
use support::process::Signal;

use crate::Plan;
use crate::large_store::Updates;
use crate::load::Pool;
use crate::paced::{self, Puts};
use crate::server::Server;

const BUSY_TURN_MS: u64 = 2_000;
const QUIET_TURN_MS: u64 = 1_000;
/// Each turn follows a lead-in that counts for no quantile. In it, the stopped server's last writes reach the disk,
/// and the resumed server's timers catch up.
const LEAD_IN_MS: u64 = 200;
/// A comparison lasts at least this many times as long as a row. In a shorter one, a single stall sets the p99.9.
const ROW_TIMES_MIN: u32 = 3;

/// A server and the puts that it receives.
pub struct Side {
    pub server: Server,
    pub updates: Updates,
}

pub struct Comparison {
    pub busy: Puts,
    pub quiet: Puts,
    /// The duration of the job, without the quiet turns.
    pub duration: Duration,
}

/// Takes turns until the margin after `job` has passed, and at least for [`ROW_TIMES_MIN`] rows.
pub fn compare(
    plan: &Plan,
    [busy, quiet]: [&mut Side; 2],
    puts_per_second: u64,
    job: impl FnOnce() -> Result<(), Failure> + Send,
) -> Result<Comparison, Failure> {
    let millis = |millis| Duration::from_millis(plan.sized(millis));
    let meter = |side: &Side, turn_ms| -> Result<Meter, Failure> {
        let pool = Pool::open(&side.server.endpoint, paced::CONNECTIONS)?;
        let (lead_in, turn) = (millis(LEAD_IN_MS), millis(turn_ms));
        Ok(Meter { pool, puts_per_second, lead_in, turn, puts: Puts::default(), elapsed: Duration::ZERO })
    };
    let (mut on_busy, mut on_quiet) = (meter(busy, BUSY_TURN_MS)?, meter(quiet, QUIET_TURN_MS)?);
    // The server must know its load when the job starts.
    on_busy.send_for(on_busy.lead_in, &mut busy.updates, &mut |_| {})?;
    on_busy.elapsed = Duration::ZERO;
    std::thread::scope(|scope| {
        let job = scope.spawn(job);
        let mut ended = None;
        let duration = loop {
            on_busy.take_turn(&mut busy.updates, |elapsed| {
                ended = ended.or(job.is_finished().then_some(elapsed));
            })?;
            busy.server.signal(Signal::STOP)?;
            let outcome = on_quiet.take_turn(&mut quiet.updates, |_| {});
            busy.server.signal(Signal::CONT)?;
            outcome?;
            if let Some(ended) = ended
                && on_busy.elapsed >= (plan.row_time * ROW_TIMES_MIN).max(ended + paced::margin(plan))
            {
                break ended;
            }
        };
        paced::join(job)?;
        on_busy.puts.verify_some_passed()?;
        on_quiet.puts.verify_some_passed()?;
        Ok(Comparison { busy: on_busy.puts, quiet: on_quiet.puts, duration })
    })
}

/// Sends the puts of one side, and sums up its turns.
struct Meter {
    pool: Pool,
    puts_per_second: u64,
    lead_in: Duration,
    turn: Duration,
    puts: Puts,
    elapsed: Duration,
}

impl Meter {
    /// Calls `on_tick` at least once per put, with the time of all this side's turns so far.
    fn take_turn(&mut self, updates: &mut Updates, mut on_tick: impl FnMut(Duration)) -> Result<(), Failure> {
        let lead_in = self.send_for(self.lead_in, updates, &mut on_tick)?;
        self.puts.add(&Puts { latencies: Default::default(), ..lead_in });
        let turn = self.send_for(self.turn, updates, &mut on_tick)?;
        self.puts.add(&turn);
        Ok(())
    }

    fn send_for(
        &mut self,
        time: Duration,
        updates: &mut Updates,
        on_tick: &mut impl FnMut(Duration),
    ) -> Result<Puts, Failure> {
        let started = Instant::now();
        let puts = paced::send_until(&mut self.pool, updates, self.puts_per_second, || {
            on_tick(self.elapsed + started.elapsed());
            started.elapsed() >= time
        });
        self.elapsed += started.elapsed();
        puts
    }
}
