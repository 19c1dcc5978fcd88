//! The scrubber: reads the database file and the write-ahead log from the disk, to find damage before a request or a
//! restart needs the data. It also examines the file when a read has met a bad page.
//!
//! | module | does |
//! |---|---|
//! | [`schedule`] | decides when a pass is due |
//! | [`bad_page`] | corrects a bad page, or confirms the damage |
//! | [`crate::state::log_health`] | describes what becomes of a bad segment |
//!
//! Each turn takes one step, with a read transaction of its own. The pauses lie between the turns, so that a
//! suspicion need not wait for them.

mod bad_page;
mod schedule;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bolt::Scrub;
use wal::{BadSegment, LogCheck};

use crate::background::{Bell, DutyCycle, Pace, Worker};
use crate::state::damage::FileHealth;
use crate::state::log_health::LogDamage;
use crate::state::shared::{Consensus, Files, Local};
use bad_page::Findings;
use schedule::Slot;

/// Between passes, the scrubber looks at its schedule a hundred times per interval, within these limits. The schedule
/// follows the wall clock, which may jump.
const POLL: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(10);

const STEP_BYTES: u64 = 1 << 20;

/// A pass pauses this many times as long as its last step took, and so uses a tenth of the disk's time.
const PAUSE_FACTOR: u32 = 9;

/// The pause after the log could not be listed or opened, for example for lack of file descriptors.
const RETRY: Duration = Duration::from_secs(60);

pub struct Scrubber {
    local: Arc<Local>,
    consensus: Arc<Consensus>,
    files: Arc<Files>,
    /// The end of the last pass since the Unix epoch, or zero if it is unknown.
    last_finished: Duration,
    /// When the member started, by its clock.
    started: Duration,
    pass: Option<Pass>,
    examination: Option<Examination>,
    /// The earliest time for the next examination.
    next_examination: Duration,
}

/// A periodic pass, which reads from the disk.
struct Pass {
    part: Part,
    began: Duration,
    next_step: Duration,
    read_bytes: u64,
    findings: Findings,
    bad_segments: u64,
    /// Whether the file was known to be damaged when the pass began.
    was_damaged: bool,
}

enum Part {
    File(Scrub),
    /// `None` until the segments are listed.
    Log(Option<LogCheck>),
}

/// The search for the bad page that a read has met. It reads through the page cache, as that read did, and without
/// pauses. It looks at the page that the evidence names first, and then at all pages unless that one is damaged.
struct Examination {
    scrub: Scrub,
    /// Whether `scrub` covers only the named page.
    is_partial: bool,
    began: Duration,
    findings: Findings,
}

impl Worker for Scrubber {
    fn name(&self) -> &'static str {
        "scrub"
    }

    fn duty_cycle(&self) -> DutyCycle {
        DutyCycle::Full
    }

    fn bell(&self) -> Option<&Bell> {
        Some(&self.local.suspicion_bell)
    }

    fn turn(&mut self, _: &mut Pace) -> ControlFlow<(), Duration> {
        if self.local.stop.borrow().is_some() {
            return ControlFlow::Break(());
        }
        let now = self.local.clock.elapsed();
        let is_suspect = matches!(*self.local.file_health.borrow(), FileHealth::Suspect(_));
        if is_suspect && now >= self.next_examination {
            self.examine(now);
            return ControlFlow::Continue(Duration::ZERO);
        }
        if self.pass.is_none() && self.is_due(now) {
            self.pass = Some(Pass {
                part: Part::File(Scrub::default()),
                began: now,
                next_step: now,
                read_bytes: 0,
                findings: Findings::default(),
                bad_segments: 0,
                was_damaged: matches!(*self.local.file_health.borrow(), FileHealth::Damaged(_)),
            });
        }
        if let Some(pass) = self.pass.take_if(|pass| now >= pass.next_step) {
            self.pass = self.advance(pass, now);
        }
        let rest = self.local.config.scrub_interval.map_or(POLL_MAX, |it| (it / 100).clamp(POLL, POLL_MAX));
        let step =
            self.pass.as_ref().map_or(rest, |pass| pass.next_step.saturating_sub(self.local.clock.elapsed()));
        ControlFlow::Continue(step.min(if is_suspect { POLL } else { rest }))
    }
}

impl Scrubber {
    pub fn new(local: Arc<Local>, consensus: Arc<Consensus>, files: Arc<Files>) -> Scrubber {
        let (last_finished, started) = (schedule::load(&local), local.clock.elapsed());
        local.metrics.scrub.last_finished.set(last_finished.as_secs().cast_signed());
        local.metrics.scrub.interval.set(local.config.scrub_interval.unwrap_or_default().as_secs_f64());
        let (pass, examination) = (None, None);
        Scrubber {
            local,
            consensus,
            files,
            last_finished,
            started,
            pass,
            examination,
            next_examination: started,
        }
    }

    /// Takes one step of the examination, and begins one if necessary.
    fn examine(&mut self, now: Duration) {
        let Some(database) = self.files.open_database.load_full() else { return };
        let begin = || {
            let page = self.local.file_health.borrow().suspected_page();
            let scrub = page.map_or_else(Scrub::default, Scrub::around);
            Examination { scrub, is_partial: page.is_some(), began: now, findings: Findings::default() }
        };
        let mut examination = self.examination.take().unwrap_or_else(begin);
        let step =
            examination.scrub.step(&database.db, STEP_BYTES, &mut |buf, at| database.db.read_cached(buf, at));
        if let Some(damage) = step.damage {
            bad_page::handle(&self.local, &self.files, &database, &damage, &mut examination.findings);
        }
        if examination.findings.uncorrected > 0 {
            return;
        }
        if !step.is_done {
            self.examination = Some(examination);
            return;
        }
        if examination.is_partial {
            self.examination =
                Some(Examination { scrub: Scrub::default(), is_partial: false, ..examination });
            return;
        }
        if examination.findings.corrected == 0 {
            tracing::warn!(
                help = "the read may have used a page that has since been replaced. If this recurs, test the memory",
                "found no bad page in the database file"
            );
            // Reads that keep failing on such a page must not keep the scrubber running at full speed.
            let now = self.local.clock.elapsed();
            self.next_examination = now + POLL.max(now - examination.began) * PAUSE_FACTOR;
        }
        self.local.file_health.send_replace(FileHealth::Sound);
    }

    fn is_due(&self, now: Duration) -> bool {
        let Some(interval) = self.local.config.scrub_interval else { return false };
        let cluster = self.consensus.cluster.load();
        let others = || cluster.members().filter(|member| member.id != self.local.member_id);
        let slot = Slot {
            interval,
            rank: others().filter(|member| member.id < self.local.member_id).count() as u32,
            members: others().count() as u32 + 1,
            cluster_id: self.local.cluster_id.0,
        };
        slot.is_due(self.last_finished, self.local.clock.unix_time(), now - self.started)
    }

    /// Takes one step of the pass. Returns `None` if the pass has finished.
    fn advance(&mut self, mut pass: Pass, now: Duration) -> Option<Pass> {
        self.step_in_file(&mut pass);
        let pause = match self.step_in_log(&mut pass) {
            Ok(ControlFlow::Break(())) => {
                self.finish(&pass);
                return None;
            }
            Ok(ControlFlow::Continue(())) => (self.local.clock.elapsed() - now) * PAUSE_FACTOR,
            Err(error) => {
                tracing::warn!(%error, "failed to scrub the write-ahead log; trying again in a minute");
                RETRY
            }
        };
        Some(Pass { next_step: self.local.clock.elapsed() + pause, ..pass })
    }

    fn step_in_file(&self, pass: &mut Pass) {
        let (Part::File(scrub), Some(database)) = (&mut pass.part, self.files.open_database.load_full())
        else {
            return;
        };
        let step = scrub.step(&database.db, STEP_BYTES, &mut |buf, at| database.read_uncached(buf, at));
        pass.read_bytes += step.read_bytes;
        if let Some(damage) = step.damage {
            bad_page::handle(&self.local, &self.files, &database, &damage, &mut pass.findings);
        }
        if step.is_done {
            pass.part = Part::Log(None);
        }
    }

    /// Returns `Break` at the end of the log.
    fn step_in_log(&self, pass: &mut Pass) -> Result<ControlFlow<()>, wal::Error> {
        let (disk, health) = (self.local.disk.as_ref(), &self.files.log_health);
        let (Part::Log(check), Some(end)) = (&mut pass.part, *health.synced_end.lock()) else {
            return Ok(ControlFlow::Continue(()));
        };
        let check = match check {
            Some(check) => check,
            None => check.insert(LogCheck::begin(disk, &self.local.config.wal_dir(), Some(end))?),
        };
        let before = check.checked_bytes();
        if let Some(BadSegment { name, error }) = check.step(disk, STEP_BYTES)? {
            tracing::error!(%error, "found a damaged segment in the write-ahead log");
            self.local.metrics.scrub.bad_segments.inc();
            pass.bad_segments += 1;
            health.report(LogDamage { segment: name, evidence: error.to_string() });
        }
        pass.read_bytes += check.checked_bytes() - before;
        Ok(if check.is_finished() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn finish(&mut self, pass: &Pass) {
        let (local, log_health) = (&self.local, &self.files.log_health);
        tracing::info!(
            read_bytes = pass.read_bytes,
            corrected_pages = pass.findings.corrected,
            damaged_pages = pass.findings.uncorrected,
            damaged_segments = pass.bad_segments,
            took = ?(local.clock.elapsed() - pass.began),
            "finished scrubbing"
        );
        // The damaged page has been freed, or its file replaced.
        if pass.was_damaged && pass.findings.uncorrected == 0 {
            local.file_health.send_replace(FileHealth::Sound);
        }
        if let Some(segment) = log_health.damaged_segment().filter(|_| pass.bad_segments == 0) {
            log_health.clear(segment);
        }
        self.last_finished = local.clock.unix_time();
        if let Err(error) = schedule::save(local, self.last_finished) {
            tracing::warn!(%error, "failed to update member/last-scrub; the next start scrubs again");
        }
        local.metrics.scrub.last_finished.set(self.last_finished.as_secs().cast_signed());
    }
}
