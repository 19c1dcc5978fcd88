//! Remembers the repairs that the page has seen.
//!
//! A member reports a repair only while it runs, and restarts its counters of damage during it. Without this record,
//! the page would show no trace of the repair a few seconds later.

use std::collections::BTreeMap;

use super::cluster::Cluster;

#[derive(Clone, Debug, PartialEq)]
pub struct PastRepair {
    /// The error that caused the repair.
    pub error: Option<String>,
    /// When the member last reported the repair, in seconds since 1970.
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
                member.past_repair = self.0.get(&member.id).cloned();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{Condition, ConditionDetail, StatusResponse};

    use super::super::cluster::{Member, Reach};
    use super::super::findings;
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
