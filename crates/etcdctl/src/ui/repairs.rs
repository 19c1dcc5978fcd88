//! Finds each member's repair of the last day.
//!
//! A member's metrics have the time of its last repair. Only the condition of a running repair names the error, so the
//! repairs that the page has seen are remembered.

use std::collections::BTreeMap;

use super::cluster::Cluster;

/// A repair is reported for this long.
const SHOWN_SECS: u64 = 24 * 60 * 60;

#[derive(Clone, Debug, PartialEq)]
pub struct PastRepair {
    /// The error that caused the repair, if the page has seen it.
    pub error: Option<String>,
    /// A moment during the repair, in seconds since 1970.
    pub seen_secs: u64,
}

/// The newest repair of each member, by its id.
#[derive(Default)]
pub struct Repairs(BTreeMap<u64, PastRepair>);

impl Repairs {
    /// Records the running repairs, and sets `past_repair` of the members whose repair has ended.
    pub fn update(&mut self, cluster: &mut Cluster, now_secs: u64) {
        for member in &mut cluster.members {
            let Some(answer) = &member.answer else { continue };
            let condition = |name: &str| answer.status.conditions.iter().find(|one| one.r#type == name);
            if let Some(repairing) = condition("Repairing") {
                let error = repairing.details.iter().find(|detail| detail.name == "error");
                let error = error.map(|detail| detail.value.clone());
                self.0.insert(member.id, PastRepair { error, seen_secs: now_secs });
            } else if condition("Damage").is_none() {
                let recorded_secs = member.metrics.as_ref().map_or(0, |metrics| metrics.last_repair_secs);
                // A member records its repair a moment after the page may last have seen it.
                let seen =
                    self.0.get(&member.id).filter(|seen| seen.seen_secs + 60 >= recorded_secs).cloned();
                let recorded =
                    (recorded_secs > 0).then_some(PastRepair { error: None, seen_secs: recorded_secs });
                member.past_repair =
                    seen.or(recorded).filter(|repair| now_secs.saturating_sub(repair.seen_secs) < SHOWN_SECS);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{Condition, ConditionDetail, StatusResponse};

    use super::super::cluster::{Member, Reach};
    use super::super::findings;
    use super::super::metrics::Metrics;
    use super::super::probe::Answer;
    use super::*;

    fn cluster(condition: Option<&str>) -> Cluster {
        let details = vec![ConditionDetail { name: "error".into(), value: "bad page".into() }];
        let condition =
            condition.map(|name| Condition { r#type: name.into(), details, ..Default::default() });
        let status =
            StatusResponse { leader: 1, conditions: Vec::from_iter(condition), ..Default::default() };
        let answer = Some(Answer { status, ..Default::default() });
        let member = Member { id: 1, name: "m1".into(), reach: Reach::Answers, answer, ..Default::default() };
        Cluster { members: vec![member], ..Default::default() }
    }

    #[test]
    fn a_repair_before_the_page_was_opened_is_reported_for_a_day() {
        let page = "etcd_server_go_version{} 1\nkelson_last_repair_timestamp_seconds 1000\n";
        for (now, expected) in [(1000 + SHOWN_SECS - 1, Some(1000)), (1000 + SHOWN_SECS, None)] {
            let mut cluster = cluster(None);
            cluster.members[0].metrics = Metrics::parse(page, None);
            Repairs::default().update(&mut cluster, now);
            assert_eq!(cluster.members[0].past_repair.as_ref().map(|repair| repair.seen_secs), expected);
        }
    }

    #[test]
    fn a_repair_is_reported_once_it_has_ended_without_damage() {
        let mut repairs = Repairs::default();
        for (now, condition) in [(1, None), (2, Some("Repairing")), (3, Some("Damage"))] {
            let mut cluster = cluster(condition);
            repairs.update(&mut cluster, now);
            assert_eq!(cluster.members[0].past_repair, None);
        }
        let mut cluster = cluster(None);
        repairs.update(&mut cluster, 4);
        assert_eq!(
            cluster.members[0].past_repair,
            Some(PastRepair { error: Some("bad page".into()), seen_secs: 2 })
        );
        assert_eq!(findings::all(&cluster)[0].to_json()["title"], "m1 has repaired itself");
    }
}
