//! Joins the member list with the probes' answers into one picture of the cluster.

use proto::etcdserverpb::{self as pb, Condition, StatusResponse};
use serde_json::{Value, json};

use super::metrics::Metrics;
use super::probe::{Answer, Probe, State};
use super::repairs::PastRepair;

#[derive(Default)]
pub struct Cluster {
    pub id: Option<u64>,
    /// In the order of their names.
    pub members: Vec<Member>,
    /// The given endpoints that give no status and belong to no known member.
    pub strays: Vec<(String, Reach)>,
    /// Whether every given endpoint has answered or failed at least once.
    pub is_settled: bool,
}

#[derive(Default)]
pub struct Member {
    pub id: u64,
    pub name: String,
    pub is_learner: bool,
    /// The endpoint that was asked, or else the first advertised one.
    pub url: String,
    pub reach: Reach,
    pub answer: Option<Answer>,
    pub metrics: Option<Metrics>,
    /// The number of committed entries that the member has not applied.
    pub lag: Option<u64>,
    pub past_repair: Option<PastRepair>,
}

/// Whether a member answers this machine. A text is the error of the last call.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Reach {
    #[default]
    Pending,
    Answers,
    /// None of the member's URLs is probed.
    NotAsked,
    /// The member was added, and has never run.
    Unstarted,
    Refuses(String),
    /// The member has never answered this machine, but other members receive its messages.
    Unreachable(String),
    /// The member does not answer, and the other members do not confirm that it is down.
    Silent(String),
    /// The member does not answer, and the members that have a leader receive no messages from it.
    Down(String),
}

impl Cluster {
    pub fn new(id: Option<u64>, listed: &[pb::Member], probes: &[Probe]) -> Cluster {
        let mut listed = listed.to_vec();
        // A learner or a repairing member answers Status, but gives no member list.
        for probe in probes {
            if let Some(id) = probe.member_id.filter(|_| probe.answer().is_some())
                && listed.iter().all(|member| member.id != id)
            {
                listed.push(pb::Member { id, name: format!("{id:x}"), ..Default::default() });
            }
        }
        let mut members: Vec<Member> = listed.iter().map(|member| Member::new(member, probes)).collect();
        members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        let given = || probes.iter().filter(|probe| probe.is_given);
        let strays = given().filter(|probe| !listed.iter().any(|member| leads_to(probe, member)));
        Cluster {
            id,
            members,
            strays: strays.map(|probe| (probe.url.clone(), reach_of(probe))).collect(),
            is_settled: given().all(|probe| !matches!(probe.state, State::Pending)),
        }
    }

    /// Returns the members that answer, each with its status.
    pub fn answering(&self) -> impl Iterator<Item = (&Member, &StatusResponse)> {
        self.members.iter().filter_map(|member| Some((member, &member.answer.as_ref()?.status)))
    }

    /// Returns the leader of the newest term in which an answering member knows one.
    pub fn leader(&self) -> Option<u64> {
        let led = self.answering().filter(|(_, status)| status.leader != 0);
        led.max_by_key(|(_, status)| status.raft_term).map(|(_, status)| status.leader)
    }

    pub fn revision(&self) -> Option<i64> {
        self.answering().filter_map(|(_, status)| Some(status.header?.revision)).max()
    }

    /// Returns the member with the largest database file.
    pub fn fullest(&self) -> Option<(&Member, &StatusResponse)> {
        self.answering().max_by_key(|(_, status)| status.db_size)
    }

    pub fn to_json(&self) -> Value {
        let space = self.fullest().map(|(member, status)| {
            json!({ "size_bytes": status.db_size, "in_use_bytes": status.db_size_in_use, "quota_bytes": member.quota_bytes() })
        });
        json!({
            "id": self.id.map(|id| format!("{id:x}")),
            "revision": self.revision(),
            "space": space,
            "members": self.members.iter().map(|member| member.to_json(self.leader())).collect::<Value>(),
        })
    }
}

impl Member {
    fn new(listed: &pb::Member, probes: &[Probe]) -> Member {
        let own = probes.iter().rev().filter(|probe| leads_to(probe, listed));
        let probe =
            own.max_by_key(|probe| (probe.answer().is_some(), matches!(probe.state, State::Refused(_))));
        let answer = probe.and_then(Probe::answer);
        let reach = match probe.map(|probe| (reach_of(probe), probe)) {
            Some((Reach::Silent(error), probe)) => match is_heard(listed.id, probes) {
                Some(false) => Reach::Down(error),
                Some(true) if probe.member_id.is_none() => Reach::Unreachable(error),
                Some(true) | None => Reach::Silent(error),
            },
            Some((reach, _)) => reach,
            None if listed.name.is_empty() => Reach::Unstarted,
            None => Reach::NotAsked,
        };
        Member {
            id: listed.id,
            name: match listed.name.as_str() {
                "" => format!("{:x}", listed.id),
                name => top::escape(name.as_bytes()),
            },
            is_learner: answer.map_or(listed.is_learner, |answer| answer.status.is_learner),
            url: probe.map(|probe| &probe.url).or(listed.client_ur_ls.first()).cloned().unwrap_or_default(),
            reach,
            answer: answer.cloned(),
            metrics: probe.and_then(|probe| probe.metrics.clone()),
            lag: answer.map(|answer| lag(answer, probes)),
            past_repair: None,
        }
    }

    /// Returns `None` if there is no quota, or if it is unknown. Compat: Status has no quota before etcd 3.6.
    pub fn quota_bytes(&self) -> Option<i64> {
        let stated =
            self.answer.as_ref().map(|answer| answer.status.db_size_quota).filter(|quota| *quota != 0);
        stated.or_else(|| Some(self.metrics.as_ref()?.quota_bytes? as i64)).filter(|quota| *quota > 0)
    }

    /// Returns `None` if the metrics cannot be read, and the status has none of Kelson's fields.
    pub fn is_kelson(&self) -> Option<bool> {
        let has_own_fields =
            |answer: &Answer| answer.status.last_scrub > 0 || !answer.status.conditions.is_empty();
        let by_status = self.answer.as_ref().is_some_and(has_own_fields).then_some(true);
        self.metrics.as_ref().map(|metrics| metrics.is_kelson).or(by_status)
    }

    fn to_json(&self, leader: Option<u64>) -> Value {
        let (status, metrics) = (self.answer.as_ref().map(|answer| &answer.status), self.metrics.as_ref());
        let role = match (self.is_learner, leader) {
            (true, _) => "learner",
            (false, Some(leader)) if leader == self.id => "leader",
            (false, Some(_)) if status.is_some_and(|status| status.leader != 0) => "follower",
            (false, _) => "voter",
        };
        let reach = match self.reach {
            Reach::Pending => "pending",
            Reach::Answers => "answers",
            Reach::NotAsked => "not_asked",
            Reach::Unstarted => "unstarted",
            Reach::Refuses(_) => "refuses",
            Reach::Unreachable(_) => "unreachable",
            Reach::Silent(_) => "silent",
            Reach::Down(_) => "down",
        };
        let conditions = status.iter().flat_map(|status| &status.conditions);
        json!({
            "id": format!("{:x}", self.id),
            "name": self.name,
            "url": self.url,
            "role": role,
            "reach": reach,
            "is_kelson": self.is_kelson(),
            "version": status.map(|status| &status.version),
            "has_leader": status.map(|status| status.leader != 0),
            "alarms": status.map(alarms).unwrap_or_default(),
            "lag": self.lag,
            "size_bytes": status.map(|status| status.db_size),
            "sync_secs": metrics.and_then(|metrics| metrics.sync.mean_secs),
            "round_trip_secs": metrics.and_then(|metrics| metrics.round_trip.mean_secs),
            "conditions": conditions.map(|one| json!({ "text": headline(one), "since": one.since })).collect::<Value>(),
            "last_scrub": status.map(|status| status.last_scrub).filter(|time| *time > 0),
            "last_repair": self.past_repair.as_ref().map(|repair| repair.seen_secs),
            "scrub_interval_secs": metrics.and_then(|metrics| metrics.scrub_interval_secs),
            "damage_found": metrics.map(|metrics| metrics.damage_found),
            "corrected_pages": metrics.map(|metrics| metrics.corrected_pages),
        })
    }
}

/// Returns the names of the cluster's alarms, which a status lists among its errors.
pub fn alarms(status: &StatusResponse) -> Vec<&'static str> {
    let is_raised = |name: &&str| status.errors.iter().any(|error| error.contains(&format!("alarm:{name}")));
    ["NOSPACE", "CORRUPT"].into_iter().filter(is_raised).collect()
}

/// Returns a condition's message with its cause or its peer, such as `repairing: 1.2 of 3.0 GiB from master-2`.
pub fn headline(condition: &Condition) -> String {
    match condition.details.iter().find(|detail| detail.name == "cause" || detail.name == "peer") {
        Some(detail) => format!("{}: {}", condition.message, detail.value),
        None => condition.message.clone(),
    }
}

fn leads_to(probe: &Probe, member: &pb::Member) -> bool {
    match probe.member_id {
        Some(id) => id == member.id,
        None => member.client_ur_ls.iter().any(|url| authority(url) == authority(&probe.url)),
    }
}

fn authority(url: &str) -> String {
    client::Endpoint::parse(url).authority().replace("localhost:", "127.0.0.1:")
}

fn reach_of(probe: &Probe) -> Reach {
    match &probe.state {
        State::Pending => Reach::Pending,
        State::Answered(_) => Reach::Answers,
        State::Refused(error) => Reach::Refuses(error.clone()),
        State::Failed(error) => Reach::Silent(error.clone()),
    }
}

/// Returns whether another member receives messages from the member `id`, or `None` if no member tells. A member
/// without a leader is no witness, because it may be the one that is cut off.
fn is_heard(id: u64, probes: &[Probe]) -> Option<bool> {
    let verdict = |probe: &Probe| match probe.answer()?.status.leader {
        0 => None,
        leader if leader == id => Some(true),
        _ => Some(probe.metrics.as_ref()?.active_peers.contains(&id)),
    };
    probes.iter().filter_map(verdict).max()
}

/// Compares with answers of the same round only, because the log grows between rounds.
fn lag(answer: &Answer, probes: &[Probe]) -> u64 {
    let together = probes.iter().filter_map(Probe::answer).filter(|other| other.round == answer.round);
    let committed = together.map(|other| other.status.raft_index).max().unwrap_or(0);
    committed.saturating_sub(answer.status.raft_applied_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(url: &str, member_id: Option<u64>, state: State) -> Probe {
        Probe { url: url.to_owned(), is_given: true, client: None, state, member_id, metrics: None }
    }

    fn answered(raft_index: u64, round: u64) -> State {
        let status =
            StatusResponse { leader: 1, raft_index, raft_applied_index: raft_index, ..Default::default() };
        State::Answered(Box::new(Answer { status, round, ..Default::default() }))
    }

    fn listed() -> Vec<pb::Member> {
        let member = |id| pb::Member {
            id,
            name: format!("m{id}"),
            client_ur_ls: vec![format!("http://m{id}:1")],
            ..Default::default()
        };
        (1..=4).map(member).collect()
    }

    #[test]
    fn the_peers_tell_a_member_that_is_down_from_one_that_is_out_of_reach() {
        let failed = || State::Failed(String::new());
        let mut probes = [
            probe("tunnel:1", Some(1), answered(9, 1)),
            probe("m2:1", None, failed()),
            probe("http://m3:1", None, failed()),
            probe("http://m4:1", Some(4), failed()),
            probe("typo:1", None, failed()),
        ];
        let reaches = |probes: &[Probe]| -> Vec<_> {
            Cluster::new(None, &listed(), probes).members.into_iter().map(|member| member.reach).collect()
        };
        let [silent, unreachable, down] =
            [Reach::Silent, Reach::Unreachable, Reach::Down].map(|reach| reach(String::new()));
        assert_eq!(reaches(&probes), [Reach::Answers, silent.clone(), silent.clone(), silent.clone()]);
        probes[0].metrics = Some(Metrics { active_peers: [2, 4].into(), ..Default::default() });
        assert_eq!(reaches(&probes), [Reach::Answers, unreachable, down, silent.clone()]);
        assert_eq!(Cluster::new(None, &listed(), &probes).strays, [("typo:1".to_owned(), silent.clone())]);
        probes[0].state = State::Answered(Box::default());
        assert_eq!(reaches(&probes)[2], silent, "a member without a leader proves nothing");
    }

    #[test]
    fn a_late_answer_shows_no_false_lag() {
        let probes = [(1, 900, 7), (2, 880, 7), (3, 100, 6)]
            .map(|(id, index, round)| probe("", Some(id), answered(index, round)));
        let lags: Vec<_> =
            Cluster::new(None, &listed(), &probes).members.iter().map(|member| member.lag).collect();
        assert_eq!(lags, [Some(0), Some(20), Some(0), None]);
    }
}
