//! Tells from a member's log how its damage was cured, and counts the cures by kind of damage.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use support::failure::{Outcome, ensure};

use crate::history::{DamageRecord, Record};

/// In a run with at least this many damages, most must have needed the other members.
const MAJORITY_CHECK_MIN: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cure {
    /// Refilled with a snapshot from the leader.
    Snapshot,
    /// Refilled with all entries since the cluster's first.
    Entries,
    /// Cured from the member's own files.
    Alone,
}

impl Cure {
    const ALL: [Cure; 3] = [Cure::Snapshot, Cure::Entries, Cure::Alone];
    const REFILLED: &str = "repaired this member from the others";
    /// Parts of the log lines of a cure that needs no other member.
    const ALONE: [&str; 3] =
        ["corrected damaged data", "corrected a bad page", "set the write-ahead log aside"];

    /// Returns the cure in `log`, which begins at the damage.
    pub fn in_log(log: &str) -> Option<Cure> {
        match log.split_once(Cure::REFILLED) {
            Some((before, _)) if before.contains("applying snapshot") => Some(Cure::Snapshot),
            Some(_) => Some(Cure::Entries),
            None => Cure::ALONE.iter().any(|text| log.contains(text)).then_some(Cure::Alone),
        }
    }
}

#[derive(Default)]
pub struct Tally(Vec<DamageRecord>);

impl Tally {
    pub fn add(&mut self, records: &[Record]) {
        self.0.extend(records.iter().filter_map(|record| match record {
            Record::Damage(damage) => Some(damage.clone()),
            _ => None,
        }));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Formats the number of cures of each kind, by kind of damage and by circumstance.
    pub fn table(&self) -> String {
        let mut rows = BTreeMap::<(u8, &str), Vec<Cure>>::new();
        for damage in &self.0 {
            let circumstances = damage.circumstances.iter().map(|text| (2, text.as_str()));
            for row in [(0, damage.kind.as_str()), (1, "all")].into_iter().chain(circumstances) {
                rows.entry(row).or_default().push(damage.cure);
            }
        }
        let mut table =
            format!("{:<32} {:>9} {:>9} {:>9}\n", "damages cured", "snapshot", "entries", "alone");
        for ((_, name), cures) in rows {
            let [snapshot, entries, alone] =
                Cure::ALL.map(|cure| cures.iter().filter(|it| **it == cure).count());
            table += &format!("{name:<32} {snapshot:>9} {entries:>9} {alone:>9}\n");
        }
        table
    }

    /// Fails if a long run has hardly tested the repair from the other members.
    pub fn verdict(&self) -> Outcome {
        let (all, alone) = (self.0.len(), self.0.iter().filter(|it| it.cure == Cure::Alone).count());
        ensure!(
            all < MAJORITY_CHECK_MIN || alone < all / 2,
            "{alone} of {all} damages needed no other member"
        );
        Ok(())
    }
}
