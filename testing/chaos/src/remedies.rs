//! Counts how often Kelson's members worked around a sick machine. A run in which they never did has tested little.

use std::collections::BTreeMap;

use support::member::sum_of_metric;

use crate::cluster::Cluster;

/// Each counter, and what it counts.
const COUNTERS: [(&str, &str); 2] =
    [("kelson_hand_overs_total", "hand-overs"), ("kelson_proposals_repeated_total", "writes proposed again")];

#[derive(Default)]
pub struct Remedies {
    /// The last value of each counter, by slot.
    last: BTreeMap<usize, [f64; 2]>,
    totals: [f64; 2],
}

impl Remedies {
    /// Adds the growth of the members' counters. What a killed process has counted since the last call is lost.
    pub fn sample(&mut self, cluster: &Cluster) {
        for slot in cluster.members() {
            let Ok(page) = cluster.page(slot, "/metrics") else { continue };
            let now = COUNTERS.map(|(name, _)| sum_of_metric(&page, name, &[]));
            let before = self.last.insert(slot, now).unwrap_or_default();
            for ((total, now), before) in self.totals.iter_mut().zip(now).zip(before) {
                *total += if now < before { now } else { now - before };
            }
        }
    }

    pub fn summary(&self) -> String {
        let parts = self.totals.iter().zip(COUNTERS).map(|(total, (_, what))| format!("{total} {what}"));
        format!("at least {}", parts.collect::<Vec<_>>().join(" and "))
    }
}
