//! Turns the clients' histories of one case into figures.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::client::{Call, DEADLINE, History, Kind};
use crate::results::{Figures, figures, series_figures};

pub const PUT_P50: &str = "p50 of puts, ms";
pub const PUT_P99: &str = "p99 of puts, ms";
pub const READ_P99: &str = "p99 of reads, ms";
pub const EVENT_P99: &str = "p99 of watch events, ms";
pub const FAILED_PUTS: &str = "failed puts";
pub const FAILED_READS: &str = "failed reads";
/// The longest time within the fault in which a member answered no put, or no read, or delivered no event.
pub const LONGEST_GAP: &str = "longest gap, ms";
/// Counted from the start of the fault to the end of the case.
pub const LEADER_CHANGES: &str = "leader changes";
/// Absent if the leader stayed.
pub const NEW_LEADER_AFTER: &str = "until a new leader, ms";
pub const FAULT_SECS: &str = "duration of the fault, seconds";

/// The latency of the slowest answered put that was due in each step, or 0 if there is none.
pub const SLOWEST_SERIES: &str = "slowest";
pub const FAILED_SERIES: &str = "failed";
/// The time that one value of a series covers.
pub const STEP: Duration = Duration::from_millis(250);

/// Returns the figures of the calls that were due during `fault`. A failed call counts with its deadline.
///
/// Failures are counted in all of `span`, because a fault also hits the calls that are pending when it starts.
pub fn of_service(measured: &[&History], fault: &Range<Instant>, span: &Range<Instant>) -> Figures {
    let calls = |kind| calls_in(measured, kind, fault.clone());
    let answers = |kind| sorted_ms(calls(kind).map(|call| latency(call, call.answered)));
    let (puts, reads) = (answers(Kind::Put), answers(Kind::Read));
    let events = sorted_ms(calls(Kind::Put).map(|call| latency(call, call.watched)));
    let failed =
        |kind| calls_in(measured, kind, span.clone()).filter(|call| call.answered.is_none()).count() as f64;
    let gap = measured.iter().map(|history| longest_gap(&history.calls, fault)).max().unwrap_or_default();
    figures([
        (FAULT_SECS, (fault.end - fault.start).as_secs_f64()),
        (PUT_P50, quantile(&puts, 50)),
        (PUT_P99, quantile(&puts, 99)),
        (READ_P99, quantile(&reads, 99)),
        (EVENT_P99, quantile(&events, 99)),
        (FAILED_PUTS, failed(Kind::Put)),
        (FAILED_READS, failed(Kind::Read)),
        (LONGEST_GAP, ms(gap)),
    ])
}

/// Returns the figures about the leaders that any member reported after `first_term`, in which `first_leader` led.
pub fn of_leadership(all: &[History], first_term: u64, first_leader: u64, fault_start: Instant) -> Figures {
    let later = || all.iter().flat_map(|history| &history.leaderships).filter(|it| it.term > first_term);
    let terms: BTreeSet<u64> = later().map(|it| it.term).collect();
    let first_other = later().filter(|it| it.leader != first_leader).map(|it| it.seen).min();
    let new_leader =
        first_other.map(|seen| (NEW_LEADER_AFTER, ms(seen.saturating_duration_since(fault_start))));
    figures([(LEADER_CHANGES, terms.len() as f64)].into_iter().chain(new_leader))
}

/// Returns the series of the puts that were due in `span`.
pub fn series(measured: &[&History], span: &Range<Instant>) -> Figures {
    let steps = (span.end - span.start).div_duration_f64(STEP) as usize;
    let (mut slowest, mut failed) = (vec![0.0_f64; steps], vec![0.0; steps]);
    for call in calls_in(measured, Kind::Put, span.start..span.start + STEP * steps as u32) {
        let step = ((call.due - span.start).as_nanos() / STEP.as_nanos()) as usize;
        match call.answered {
            Some(answered) => slowest[step] = slowest[step].max(ms(answered - call.due)),
            None => failed[step] += 1.0,
        }
    }
    [series_figures(SLOWEST_SERIES, &slowest), series_figures(FAILED_SERIES, &failed)].concat()
}

fn calls_in<'a>(
    histories: &'a [&History],
    kind: Kind,
    span: Range<Instant>,
) -> impl Iterator<Item = &'a Call> {
    let calls = histories.iter().flat_map(|history| &history.calls);
    calls.filter(move |call| call.kind == kind && span.contains(&call.due))
}

fn longest_gap(calls: &[Call], fault: &Range<Instant>) -> Duration {
    let gap = |arrival: fn(&Call) -> Option<Instant>| {
        let arrivals = calls.iter().filter_map(arrival).filter(|at| fault.contains(at));
        let mut times: Vec<Instant> = arrivals.chain([fault.start, fault.end]).collect();
        times.sort();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    };
    gap(|call| call.answered.filter(|_| call.kind == Kind::Put))
        .max(gap(|call| call.answered.filter(|_| call.kind == Kind::Read)))
        .max(gap(|call| call.watched))
}

fn latency(call: &Call, arrival: Option<Instant>) -> Duration {
    arrival.map_or(DEADLINE, |arrival| arrival - call.due)
}

fn sorted_ms(latencies: impl Iterator<Item = Duration>) -> Vec<f64> {
    let mut values: Vec<f64> = latencies.map(ms).collect();
    values.sort_by(f64::total_cmp);
    values
}

fn quantile(sorted: &[f64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or(ms(DEADLINE))
}

fn ms(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sick::client::Leadership;

    #[test]
    fn failures_and_silence_do_not_look_fast() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        // Each call takes 1 ms, but the puts between 200 and 500 ms fail.
        let call = |tick: u64| {
            let kind = if tick.is_multiple_of(2) { Kind::Put } else { Kind::Read };
            let answered = (kind == Kind::Read || !(20..50).contains(&tick)).then(|| at(tick * 10 + 1));
            Call { kind, due: at(tick * 10), answered, watched: answered.filter(|_| kind == Kind::Put) }
        };
        let history = History { calls: (0..100).map(call).collect(), leaderships: Vec::new() };
        let span = start..at(1_000);
        let expected = [
            (FAULT_SECS, 1.0),
            (PUT_P50, 1.0),
            (PUT_P99, 34_000.0),
            (READ_P99, 1.0),
            (EVENT_P99, 34_000.0),
            (FAILED_PUTS, 15.0),
            (FAILED_READS, 0.0),
            (LONGEST_GAP, 320.0),
        ];
        assert_eq!(of_service(&[&history], &span, &span), figures(expected));
        let series = series(&[&history], &span);
        assert_eq!(crate::results::series(&series, FAILED_SERIES), [3.0, 12.0, 0.0, 0.0]);
        assert_eq!(crate::results::series(&series, SLOWEST_SERIES), [1.0, 0.0, 1.0, 1.0]);
    }

    #[test]
    fn each_later_term_counts_once_and_a_new_leader_is_another_member() {
        let start = Instant::now();
        let history = |reports: &[(u64, u64, u64)]| {
            let report =
                |&(term, leader, ms)| Leadership { term, leader, seen: start + Duration::from_millis(ms) };
            History { calls: Vec::new(), leaderships: reports.iter().map(report).collect() }
        };
        let all = [history(&[(2, 7, 0), (3, 7, 100), (5, 8, 900)]), history(&[(2, 7, 0), (5, 8, 800)])];
        assert_eq!(
            of_leadership(&all, 2, 7, start),
            figures([(LEADER_CHANGES, 2.0), (NEW_LEADER_AFTER, 800.0)])
        );
        assert_eq!(of_leadership(&all, 5, 8, start), figures([(LEADER_CHANGES, 0.0)]));
    }
}
