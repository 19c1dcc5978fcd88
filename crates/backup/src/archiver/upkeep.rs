//! The thread for the archive's slow work. Every member reads which bases and proofs exist, for its status. The member
//! that writes the log also adds bases and marks, runs the proof, and deletes what has expired.

use std::time::{Duration, Instant};

use archive::proof::ProofName;
use archive::{BaseName, Encoding, Stored, Timeline, retention};
use server::{Condition, ConditionKind};

use super::bases::{self, Growth};
use super::{Context, Failure, age, now, proofs};

/// The lists of bases and proofs are read once in this many intervals.
const INTERVALS_PER_ROUND: u32 = 6;
const HOUR: Duration = Duration::from_secs(3600);

pub(super) fn run(context: &Context) {
    let interval = context.options.interval;
    proofs::remove_scratch(context);
    proofs::show(context, &[]);
    let mut upkeep: Option<Upkeep> = None;
    let mut next_round = Instant::now();
    while context.member.sleep(interval / 2).is_continue() {
        let state = context.state.lock().clone();
        let is_new_role = upkeep.as_ref().map(|upkeep| upkeep.timeline) != state.written;
        if is_new_role {
            Step::ALL.into_iter().for_each(|step| step.end_condition(context));
            upkeep = state.written.map(Upkeep::new);
        }
        let Some(end) = state.end.filter(|_| is_new_role || Instant::now() >= next_round) else { continue };
        next_round = Instant::now() + INTERVALS_PER_ROUND * interval;
        // A place that cannot be listed shows in the lag.
        let Ok(lists) = Lists::read(context, end.timeline) else { continue };
        match &mut upkeep {
            Some(upkeep) if upkeep.timeline == end.timeline => upkeep.round(context, lists),
            // A restarted member may write again soon, so its copy stays until another member has stored a base.
            _ => drop(bases::pending(context, end.timeline, &lists)),
        }
    }
}

pub(super) struct Lists {
    pub bases: Vec<Stored<BaseName>>,
    pub proofs: Vec<Stored<ProofName>>,
}

impl Lists {
    /// Also updates the metrics and the status.
    fn read(context: &Context, timeline: Timeline) -> Result<Lists, Failure> {
        let lists = Lists {
            bases: context.archive.list(timeline, None)?,
            proofs: context.archive.list(timeline, None)?,
        };
        context.metrics.last_base.set(lists.bases.last().map_or(0, |base| base.name.time.as_second()));
        proofs::show(context, &lists.proofs);
        warn_of_lost_recipient(context, &lists);
        Ok(lists)
    }
}

/// Raises a condition if this member would continue an encrypted archive in the clear.
fn warn_of_lost_recipient(context: &Context, lists: &Lists) {
    const SUBJECT: &str = "recipient";
    let is_encrypted = lists.bases.last().is_some_and(|base| Encoding::split(&base.blob.name).1.is_encrypted);
    if is_encrypted && !context.archive.keys.encrypts() {
        let help = "set the same ETCD_ARCHIVE_RECIPIENT on all members. If encryption is off on purpose, this ends with the next base";
        let message = "the archive is encrypted, but this member has no recipient";
        context.member.report(Condition::new(ConditionKind::Archive, message, help).about(SUBJECT));
    } else {
        context.member.server.conditions().end(ConditionKind::Archive, SUBJECT);
    }
}

/// The state of the member that writes.
struct Upkeep {
    timeline: Timeline,
    growth: Growth,
    /// Whether a finished copy waits for its upload.
    is_uploading: bool,
    last_mark: Instant,
    last_retention: Option<Instant>,
    retries: [Retry; Step::ALL.len()],
}

impl Upkeep {
    fn new(timeline: Timeline) -> Upkeep {
        let (growth, last_retention, retries) = Default::default();
        Upkeep { timeline, growth, is_uploading: false, last_mark: Instant::now(), last_retention, retries }
    }

    fn round(&mut self, context: &Context, mut lists: Lists) {
        for step in Step::ALL {
            if !context.writes(self.timeline) || !self.retries[step as usize].is_due() {
                continue;
            }
            let outcome = match step {
                Step::Base => self.add_base(context, &mut lists),
                Step::Mark => self.add_mark(context),
                Step::Proof => self.prove(context, &mut lists),
                Step::Retention => self.expire(context),
            };
            match outcome {
                Ok(()) => {
                    self.retries[step as usize] = Retry::default();
                    step.end_condition(context);
                }
                // A missing quorum has a condition of its own.
                Err(Failure::Server(_)) if context.member.server.raft().leader().is_none() => {}
                Err(_) if !context.writes(self.timeline) => {}
                Err(failure) => {
                    // A copy or a replay is costly to repeat, but an upload resumes where it broke off.
                    if step != Step::Base || !self.is_uploading {
                        self.retries[step as usize].postpone(INTERVALS_PER_ROUND * context.options.interval);
                    }
                    step.report(context, &failure, &lists);
                }
            }
        }
    }

    fn add_base(&mut self, context: &Context, lists: &mut Lists) -> Result<(), Failure> {
        self.is_uploading = false;
        let pending = match bases::pending(context, self.timeline, lists)? {
            Some(pending) => pending,
            None if self.is_base_due(context, lists)? => bases::copy(context, self.timeline)?,
            None => return Ok(()),
        };
        self.is_uploading = true;
        bases::upload(context, self.timeline, pending)?;
        self.last_retention = None;
        *lists = Lists::read(context, self.timeline)?;
        Ok(())
    }

    fn is_base_due(&mut self, context: &Context, lists: &Lists) -> Result<bool, Failure> {
        let Some(newest) = lists.bases.last() else { return Ok(true) };
        self.growth.update(context, self.timeline, newest.name)?;
        let Growth { log_bytes, has_hole, .. } = self.growth;
        Ok(bases::is_outgrown(age(newest.name.time), newest.blob.size_bytes, log_bytes)
            || has_hole
            || proofs::wants_base(lists))
    }

    fn add_mark(&mut self, context: &Context) -> Result<(), Failure> {
        if self.last_mark.elapsed() >= HOUR {
            bases::mark(context, self.timeline)?;
            self.last_mark = Instant::now();
        }
        Ok(())
    }

    fn prove(&mut self, context: &Context, lists: &mut Lists) -> Result<(), Failure> {
        if proofs::is_due(context, self.timeline, lists) {
            proofs::run(context, self.timeline)?;
            (self.last_mark, self.last_retention) = (Instant::now(), None);
            *lists = Lists::read(context, self.timeline)?;
        }
        Ok(())
    }

    fn expire(&mut self, context: &Context) -> Result<(), Failure> {
        if self.last_retention.is_none_or(|last| last.elapsed() >= HOUR.min(context.options.retention)) {
            let files = retention::apply(&context.archive, self.timeline, now(), context.options.retention)?;
            if files > 0 {
                tracing::info!(timeline = %self.timeline, files, "deleted expired files of the archive");
            }
            self.last_retention = Some(Instant::now());
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Base,
    Mark,
    Proof,
    Retention,
}

impl Step {
    const ALL: [Step; 4] = [Step::Base, Step::Mark, Step::Proof, Step::Retention];

    fn subject(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn report(self, context: &Context, failure: &Failure, lists: &Lists) {
        const RETRIED: &str = "fix what the error names; this member tries again, at least once an hour";
        let (message, help) = match self {
            Step::Base if lists.bases.is_empty() => (
                "the archive has no base, so nothing can be restored from it",
                format!("{RETRIED}. Until then, etcdctl snapshot save FILE makes a backup"),
            ),
            Step::Base => (
                "failed to add a base to the archive",
                format!("{RETRIED}. Until then a restore replays more log"),
            ),
            Step::Mark => ("failed to add a mark to the archive", RETRIED.to_owned()),
            Step::Proof => {
                context.state.lock().proof_failure = Some(failure.to_string());
                (
                    "the archive is not verified",
                    format!("{RETRIED}. etcdutl archive verify runs the proof on any machine"),
                )
            }
            Step::Retention => ("failed to delete expired files of the archive", RETRIED.to_owned()),
        };
        let condition = Condition::new(ConditionKind::Archive, message, help).about(self.subject());
        context.member.report(condition.summarised(failure.to_string()));
    }

    fn end_condition(self, context: &Context) {
        if self == Step::Proof {
            context.state.lock().proof_failure = None;
        }
        context.member.server.conditions().end(ConditionKind::Archive, self.subject());
    }
}

/// The pause after a failure. It doubles up to an hour.
#[derive(Clone, Copy, Default)]
struct Retry(Option<(Instant, Duration)>);

impl Retry {
    fn is_due(&self) -> bool {
        self.0.is_none_or(|(failed, pause)| failed.elapsed() >= pause)
    }

    fn postpone(&mut self, round: Duration) {
        self.0 = Some((Instant::now(), self.0.map_or(round / 2, |(_, pause)| HOUR.min(2 * pause))));
    }
}
