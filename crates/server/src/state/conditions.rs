//! The list of troubles that a member has now, such as a lost quorum or a slow disk.
//!
//! Code that notices a trouble only describes it as a [`Condition`]. This module logs the condition when it
//! begins, while it lasts and when it ends, and sets the metric. `/readyz?verbose` and
//! `etcdctl endpoint status` print the list.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGaugeVec;
use proto::etcdserverpb as pb;
use serde_json::{Value, json};

use crate::state::clock::Clock;

/// A lasting condition is logged again after this time.
const REPEAT: Duration = Duration::from_secs(30);
/// A condition whose message or lists of names have changed is logged again after this time.
const REPEAT_CHANGED: Duration = Duration::from_secs(2);
/// Limit on the conditions of one kind, because some subjects (see [`Condition::about`]) come from
/// unauthenticated peers.
const SUBJECTS_MAX: usize = 16;

/// The kinds of condition, the most urgent first. Their names are part of the interface: they are the label `type`
/// of the metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionKind {
    Repairing,
    Damage,
    DamagedLog,
    NoLeader,
    ReadOnly,
    HashMismatch,
    LowDisk,
    Reserve,
    ClusterOfOne,
    Certificate,
    SlowDisk,
    PinnedFile,
    PeerUnreachable,
    PeerClockDrift,
    ForeignPeers,
    Archive,
    Snapshots,
}

impl ConditionKind {
    const ALL: [ConditionKind; 17] = [
        ConditionKind::Repairing,
        ConditionKind::Damage,
        ConditionKind::DamagedLog,
        ConditionKind::NoLeader,
        ConditionKind::ReadOnly,
        ConditionKind::HashMismatch,
        ConditionKind::LowDisk,
        ConditionKind::Reserve,
        ConditionKind::ClusterOfOne,
        ConditionKind::Certificate,
        ConditionKind::SlowDisk,
        ConditionKind::PinnedFile,
        ConditionKind::PeerUnreachable,
        ConditionKind::PeerClockDrift,
        ConditionKind::ForeignPeers,
        ConditionKind::Archive,
        ConditionKind::Snapshots,
    ];

    fn name(self) -> String {
        format!("{self:?}")
    }
}

/// The description of one trouble. Callers without a login can read it, so it must name no keys or values.
#[derive(Clone, Debug)]
pub struct Condition {
    kind: ConditionKind,
    subject: String,
    message: &'static str,
    summary: Option<String>,
    details: Vec<(&'static str, Value)>,
    help: String,
    age: Duration,
    fails_requests: bool,
    /// The peer URLs that this trouble makes unusable.
    cuts_off: Vec<String>,
}

impl Condition {
    /// `message` names the trouble in a few words, and `help` gives the next step.
    pub fn new(kind: ConditionKind, message: &'static str, help: impl Into<String>) -> Condition {
        let help = help.into();
        Condition {
            kind,
            subject: String::new(),
            message,
            summary: None,
            details: Vec::new(),
            help,
            age: Duration::ZERO,
            fails_requests: matches!(
                kind,
                ConditionKind::NoLeader | ConditionKind::ReadOnly | ConditionKind::SlowDisk
            ),
            cuts_off: Vec::new(),
        }
    }

    /// Sets the peer, file or alarm that distinguishes this condition from others of its kind.
    pub fn about(self, subject: impl ToString) -> Condition {
        Condition { subject: subject.to_string(), ..self }
    }

    /// Sets a summary, a text whose figures may change. In the log the summary follows the message; in the
    /// list for clients it is the detail `cause`.
    pub fn summarised(self, summary: String) -> Condition {
        Condition { summary: Some(summary), ..self }
    }

    fn headline(&self) -> String {
        match &self.summary {
            Some(summary) => format!("{}: {summary}", self.message),
            None => self.message.to_owned(),
        }
    }

    /// Adds a fact: a text, a number or a list of names.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Condition {
        self.details.push((name, value.into()));
        self
    }

    /// States that the trouble began `age` before it was first reported.
    pub fn aged(self, age: Duration) -> Condition {
        Condition { age, ..self }
    }

    /// States that this trouble makes requests fail or slow. `NoLeader`, `ReadOnly` and `SlowDisk` always do.
    pub fn failing_requests(self) -> Condition {
        Condition { fails_requests: true, ..self }
    }

    /// States that this trouble keeps a running peer at these URLs, separated by commas, out of the quorum.
    pub fn cutting_off(self, urls: &str) -> Condition {
        Condition { cuts_off: urls.split(',').map(str::to_owned).collect(), ..self }
    }

    pub(crate) fn message(&self) -> &'static str {
        self.message
    }

    pub(crate) fn help(&self) -> &str {
        &self.help
    }

    /// Compares the message and the lists of names. Other details are measurements, which change all the time.
    fn differs_from(&self, other: &Condition) -> bool {
        let is_list = |detail: &&(&str, Value)| detail.1.is_array();
        self.message != other.message
            || self.details.iter().filter(is_list).ne(other.details.iter().filter(is_list))
    }
}

/// The conditions that hold now.
pub struct Conditions {
    clock: Clock,
    metric: IntGaugeVec,
    active: Mutex<ActiveByKey>,
    failures: FailuresExplained,
}

/// A flag that is set while some condition makes requests fail or slow. Reading it takes no lock, so the
/// logger may read it while a condition is being logged.
#[derive(Clone, Debug, Default)]
pub struct FailuresExplained(Arc<AtomicBool>);

impl FailuresExplained {
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn update(&self, active: &ActiveByKey) {
        self.0.store(active.values().any(|entry| entry.condition.fails_requests), Ordering::Relaxed);
    }
}

type ActiveByKey = BTreeMap<(ConditionKind, String), Active>;

/// All times are readings of the member's clock.
struct Active {
    condition: Condition,
    began: Duration,
    logged: Duration,
    changed_since_logged: bool,
    expires: Duration,
}

impl Conditions {
    pub(crate) fn new(clock: Clock, metric: IntGaugeVec) -> Conditions {
        for kind in ConditionKind::ALL {
            metric.with_label_values(&[kind.name()]).set(0);
        }
        Conditions { clock, metric, active: Mutex::default(), failures: FailuresExplained::default() }
    }

    pub fn failures_explained(&self) -> FailuresExplained {
        self.failures.clone()
    }

    /// Returns the most urgent condition that cuts this member off from one of the peer `urls`.
    pub(crate) fn cutting_off(&self, urls: &[&String]) -> Option<Condition> {
        let active = self.active.lock();
        let mut conditions = active.values().map(|entry| &entry.condition);
        conditions.find(|condition| condition.cuts_off.iter().any(|url| urls.contains(&url))).cloned()
    }

    /// Replaces all conditions of `kind` with `current`. For troubles that are found by a periodic check.
    pub fn replace(&self, kind: ConditionKind, current: impl IntoIterator<Item = Condition>) {
        let current: Vec<Condition> = current.into_iter().collect();
        let mut active = self.active.lock();
        self.end_where(&mut active, |old| {
            old.condition.kind == kind && current.iter().all(|new| new.subject != old.condition.subject)
        });
        for condition in current {
            assert_eq!(condition.kind, kind);
            self.begin_or_update(&mut active, condition, Duration::MAX);
        }
    }

    /// Begins or renews a condition that ends by itself after `lifetime`. For troubles that show in events.
    pub fn report(&self, condition: Condition, lifetime: Duration) {
        self.begin_or_update(&mut self.active.lock(), condition, self.clock.elapsed() + lifetime);
    }

    /// Ends a condition, if it holds.
    pub fn end(&self, kind: ConditionKind, subject: impl ToString) {
        let subject = subject.to_string();
        self.end_where(&mut self.active.lock(), |old| {
            old.condition.kind == kind && old.condition.subject == subject
        });
    }

    /// Ends the conditions that have expired, and logs those that are due to be logged again.
    pub(crate) fn tick(&self) {
        let now = self.clock.elapsed();
        let mut active = self.active.lock();
        self.end_where(&mut active, |old| old.expires <= now);
        for entry in active.values_mut() {
            let pause = if entry.changed_since_logged { REPEAT_CHANGED } else { REPEAT };
            if now >= entry.logged + pause {
                entry.log(now);
            }
        }
    }

    /// Returns the conditions, the most urgent first.
    pub(crate) fn list(&self) -> Vec<pb::Condition> {
        let now = self.clock.elapsed();
        self.active.lock().values().map(|entry| entry.to_proto(now)).collect()
    }

    fn begin_or_update(&self, active: &mut ActiveByKey, condition: Condition, expires: Duration) {
        let key = (condition.kind, condition.subject.clone());
        if let Some(entry) = active.get_mut(&key) {
            entry.changed_since_logged |= condition.differs_from(&entry.condition);
            (entry.condition, entry.expires) = (condition, expires);
        } else if count(active, condition.kind) < SUBJECTS_MAX {
            self.metric.with_label_values(&[condition.kind.name()]).set(1);
            let now = self.clock.elapsed();
            let began = now.saturating_sub(condition.age);
            let entry = Active { condition, began, logged: now, changed_since_logged: false, expires };
            active.entry(key).or_insert(entry).log(now);
        }
        self.failures.update(active);
    }

    fn end_where(&self, active: &mut ActiveByKey, has_ended: impl Fn(&Active) -> bool) {
        let ended: Vec<_> = active.extract_if(.., |_, entry| has_ended(entry)).collect();
        self.failures.update(active);
        for ((kind, subject), entry) in ended {
            self.metric.with_label_values(&[kind.name()]).set(i64::from(count(active, kind) > 0));
            tracing::info!(
                condition = kind.name(),
                subject = Some(subject).filter(|subject| !subject.is_empty()),
                lasted = entry.since(self.clock.elapsed()),
                "resolved: {}",
                entry.condition.message
            );
        }
    }
}

fn count(active: &ActiveByKey, kind: ConditionKind) -> usize {
    active.keys().filter(|(other, _)| *other == kind).count()
}

impl Active {
    /// Returns the time since the condition began, in whole seconds and in Go's notation.
    fn since(&self, now: Duration) -> String {
        golang::duration::format(Duration::from_secs(now.saturating_sub(self.began).as_secs()))
    }

    fn log(&mut self, now: Duration) {
        (self.logged, self.changed_since_logged) = (now, false);
        let Condition { kind, details, help, .. } = &self.condition;
        // The logger turns each pair of `more_fields` into a field of the line.
        let more_fields = json!(details).to_string();
        tracing::warn!(
            since = self.since(now),
            more_fields,
            condition = kind.name(),
            help,
            "{}",
            self.condition.headline()
        );
    }

    fn to_proto(&self, now: Duration) -> pb::Condition {
        let Condition { kind, message, summary, details, help, .. } = &self.condition;
        let summary = summary.as_deref().map(|text| ("cause", text.into()));
        let detail = |(name, value): &(&str, Value)| pb::ConditionDetail {
            name: (*name).to_owned(),
            value: text(value),
        };
        pb::Condition {
            r#type: kind.name(),
            message: (*message).to_owned(),
            since: self.since(now),
            details: summary.iter().chain(details).map(detail).collect(),
            help: help.clone(),
        }
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::ConditionKind::{ForeignPeers, NoLeader};
    use super::*;
    use crate::state::metrics::Metrics;

    fn conditions() -> Conditions {
        Conditions::new(Clock::simulated(), Metrics::new().server.condition)
    }

    fn wait(conditions: &Conditions, secs: u64) {
        conditions.clock.advance(Duration::from_secs(secs));
        conditions.tick();
    }

    fn metric(conditions: &Conditions, kind: &str) -> i64 {
        conditions.metric.with_label_values(&[kind]).get()
    }

    #[test]
    fn a_condition_is_logged_every_30_seconds_and_sooner_if_it_names_other_members() {
        let conditions = conditions();
        let mut logged_at = Vec::new();
        for second in 0..80 {
            let missing = if second < 40 { vec!["b"] } else { vec!["b", "c"] };
            let condition = Condition::new(NoLeader, "no leader", "start b").with("missing", missing);
            conditions.replace(NoLeader, [condition.with("term", second)]);
            logged_at.extend(conditions.active.lock().values().map(|entry| entry.logged.as_secs()));
            wait(&conditions, 1);
        }
        logged_at.dedup();
        assert_eq!(logged_at, [0, 30, 41, 71]);
        assert_eq!(
            conditions.list()[0].to_string(),
            "no leader for 1m20s (missing: b, c; term: 79); help: start b"
        );
        assert_eq!(metric(&conditions, "NoLeader"), 1);
        conditions.replace(NoLeader, None);
        assert_eq!((conditions.list().len(), metric(&conditions, "NoLeader")), (0, 0));
    }

    #[test]
    fn failures_are_explained_only_while_a_condition_causes_them() {
        let conditions = conditions();
        let explained = conditions.failures_explained();
        let certificate = || Condition::new(ConditionKind::Certificate, "", "");
        conditions.replace(ConditionKind::Certificate, [certificate()]);
        assert!(!explained.get());
        conditions.replace(ConditionKind::Certificate, [certificate().failing_requests()]);
        assert!(explained.get());
        conditions.report(Condition::new(NoLeader, "", ""), Duration::from_secs(10));
        conditions.replace(ConditionKind::Certificate, None);
        assert!(explained.get());
        wait(&conditions, 10);
        assert!(!explained.get());
    }

    #[test]
    fn only_a_condition_about_a_missing_peer_is_its_cause() {
        let conditions = conditions();
        let foreign = Condition::new(ForeignPeers, "foreign", "").cutting_off("http://x:1,http://b:1");
        conditions.report(foreign, Duration::from_secs(10));
        let cause = |url: &str| conditions.cutting_off(&[&url.to_owned()]).map(|cause| cause.message());
        assert_eq!((cause("http://b:1"), cause("http://c:1")), (Some("foreign"), None));
    }

    #[test]
    fn reported_conditions_are_limited_in_number_and_end_unless_renewed() {
        let conditions = conditions();
        let report = |id: u32| {
            conditions.report(Condition::new(ForeignPeers, "", "").about(id), Duration::from_secs(10))
        };
        (0..1000).for_each(report);
        assert_eq!(conditions.list().len(), SUBJECTS_MAX);
        wait(&conditions, 9);
        report(3);
        wait(&conditions, 1);
        assert_eq!((conditions.list().len(), metric(&conditions, "ForeignPeers")), (1, 1));
        conditions.end(ForeignPeers, 3);
        assert_eq!((conditions.list().len(), metric(&conditions, "ForeignPeers")), (0, 0));
    }
}
