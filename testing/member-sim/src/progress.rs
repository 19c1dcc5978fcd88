//! Checks that runs served clients. The safety checks alone would pass for a cluster that fails every call.

use server::Server;

use crate::history::{Call, Outcome, Record};
use crate::world::Report;
use crate::world::repair::{Event, Events};

/// This many seeds must finish a repair.
const SEEDS_FOR_A_REPAIR: usize = 20;
/// This many seeds must reach every kind of damage, and crash at every step of a repair.
const SEEDS_FOR_ALL_EVENTS: usize = 200;

/// How often members coped with a sick machine, by the names in [`Coped::NAMES`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coped([u64; 4]);

impl Coped {
    /// The reasons for a hand-over, and last the writes that were proposed again.
    const NAMES: [&str; 4] = ["stalled-disk", "cut-link", "packet-loss", "repeated-write"];

    pub fn of(server: &Server) -> Coped {
        let metrics = &server.metrics().server;
        let [disk, cut, loss, _] =
            Coped::NAMES.map(|reason| metrics.hand_overs.with_label_values(&[reason]).get());
        Coped([disk, cut, loss, metrics.proposals_repeated.get()])
    }

    pub fn add(&mut self, other: Coped) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }
}

/// Fails if a long series of runs never used one of the rules for a sick machine.
pub fn check_coping(reports: &[Report]) -> Result<(), String> {
    let mut total = Coped::default();
    reports.iter().for_each(|report| total.add(report.coped));
    match Coped::NAMES.iter().zip(total.0).find(|(_, count)| *count == 0) {
        Some((name, _)) if reports.len() >= SEEDS_FOR_ALL_EVENTS => {
            Err(format!("too little was checked: no run reached {name}"))
        }
        _ => Ok(()),
    }
}

/// Returns true if a put and a linearizable read were acknowledged.
pub fn quorum_served(records: &[Record]) -> bool {
    let served =
        || records.iter().filter(|record| !matches!(record.outcome, Outcome::Failed | Outcome::Unknown));
    served().any(|record| matches!(record.call, Call::Put { .. }))
        && served().any(|record| matches!(record.call, Call::Get { linearizable: true, .. }))
}

/// Fails unless more than a quarter of the workload's calls were acknowledged. All seeds count together, because
/// faults can keep a single cluster without a quorum for most of its run.
pub fn check_workload(reports: &[Report]) -> Result<(), String> {
    let calls: usize = reports.iter().map(|report| report.calls).sum();
    let acknowledged: usize = reports.iter().map(|report| report.acknowledged).sum();
    if acknowledged * 4 <= calls {
        return Err(format!("too little was checked: {acknowledged} of {calls} calls were acknowledged"));
    }
    Ok(())
}

/// Adds up the events of all repairs.
pub fn repairs(reports: &[Report]) -> Events {
    let mut total = Events::new();
    for (event, count) in reports.iter().flat_map(|report| &report.repairs) {
        *total.entry(*event).or_default() += count;
    }
    total
}

/// Fails if a series of runs lacks an event that so many seeds must reach.
pub fn check_repairs(reports: &[Report]) -> Result<(), String> {
    let mut missing = match reports.len() {
        SEEDS_FOR_ALL_EVENTS.. => Event::expected(),
        SEEDS_FOR_A_REPAIR.. => vec![Event::Repaired],
        _ => Vec::new(),
    };
    let reached = repairs(reports);
    missing.retain(|event| !reached.contains_key(event));
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("too little was checked: no run reached {missing:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Plan;

    #[test]
    fn the_final_probe_does_not_count_as_workload() {
        let report = crate::run(Plan { seed: 1, steps: 0 }).unwrap();
        assert_eq!(report.revisions, 1);
        assert!(check_workload(&[report]).is_err());
        assert!(check_workload(&[Report { calls: 9, acknowledged: 8, ..Report::default() }]).is_ok());
    }

    #[test]
    fn a_long_series_must_reach_every_event_of_a_repair() {
        let mut reports: Vec<Report> = (0..SEEDS_FOR_ALL_EVENTS).map(|_| Report::default()).collect();
        reports[0].repairs = Event::expected().into_iter().map(|event| (event, 1)).collect();
        assert_eq!(check_repairs(&reports), Ok(()));
        reports[0].repairs.pop_first();
        assert!(check_repairs(&reports).is_err() && check_repairs(&reports[..SEEDS_FOR_A_REPAIR]).is_ok());
        assert!(check_repairs(&reports[1..]).is_err());
    }

    #[test]
    fn failed_puts_and_local_reads_are_no_progress() {
        let served = |put, linearizable| {
            let calls = [
                (Call::Put { key: "k".into(), value: "v".into(), lease: 0 }, put),
                (Call::Get { key: "k".into(), linearizable }, Outcome::Got { revision: 1, found: None }),
            ];
            quorum_served(&calls.map(|(call, outcome)| Record { call, invoked: 0, returned: 1, outcome }))
        };
        assert!(served(Outcome::Written { revision: 2 }, true));
        assert!(!served(Outcome::Written { revision: 2 }, false));
        assert!(!served(Outcome::Unknown, true));
        assert!(!served(Outcome::Failed, true));
    }
}
