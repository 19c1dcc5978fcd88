//! Says what is wrong with the cluster, and what to do about it.
//!
//! A Kelson member knows its own remedy, so the help of its condition comes first. For Go's etcd the advice is the
//! hint that other commands print, which keeps both the same.

use membership::Repair;
use proto::etcdserverpb::Condition;
use serde_json::{Value, json};

use super::cluster::{Cluster, Member, Reach, alarms, headline};
use super::probe::Answer;
use crate::hints;

/// A store above this share of its quota gets a warning, as from the alert `EtcdQuotaNearlyFull`.
const NEARLY_FULL: f64 = 0.9;
/// A member that is this many entries behind gets a warning. Source: at this gap, etcd refuses new proposals.
const LAG_MAX: u64 = 5000;

const STOP_THE_WRITER: &str = "First stop the writer that fills the store, and delete what you do not need; the usage tables name both.";
const COMPACTION_DISCARDS: &str = "A compaction discards all older revisions. While Go's etcd defragments a member, that member serves no requests.";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Critical,
    Warning,
    /// The cluster is well, but a member was repaired, or the page cannot see all of it.
    Note,
}

#[derive(Debug)]
pub struct Finding {
    level: Level,
    title: String,
    /// Errors and figures.
    facts: Vec<String>,
    /// Paragraphs. Commands are in double quotes.
    advice: Vec<String>,
}

/// Returns the findings, the most urgent first.
pub fn all(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::from_iter(no_contact(cluster));
    if findings.is_empty() {
        findings.extend(no_leader(cluster));
        findings.extend(["NOSPACE", "CORRUPT"].into_iter().filter_map(|name| alarm(cluster, name)));
        findings.extend(cluster.members.iter().filter_map(|member| of_member(cluster, member)));
        findings.extend(nearly_full(cluster));
        findings.extend(conditions(cluster));
        findings.extend(cluster.members.iter().filter_map(repaired));
        findings.extend(out_of_sight(cluster));
    }
    findings.sort_by_key(|finding| finding.level);
    findings
}

impl Finding {
    fn new(level: Level, title: impl Into<String>) -> Finding {
        Finding { level, title: title.into(), facts: Vec::new(), advice: Vec::new() }
    }

    fn fact(mut self, fact: impl Into<String>) -> Finding {
        self.facts.push(fact.into());
        self
    }

    fn advise(mut self, paragraph: impl Into<String>) -> Finding {
        self.advice.push(paragraph.into());
        self
    }

    /// Adds a condition's details and help.
    fn explained_by(self, condition: &Condition) -> Finding {
        let details = condition.details.iter().filter(|detail| detail.name != "cause");
        let details = details.map(|detail| format!("{}: {}", detail.name, detail.value));
        let facts: Vec<_> = [format!("for {}", condition.since)].into_iter().chain(details).collect();
        self.fact(facts.join(" · ")).advise(&condition.help)
    }

    pub fn to_json(&self) -> Value {
        let level = format!("{:?}", self.level).to_lowercase();
        json!({ "level": level, "title": self.title, "facts": self.facts, "advice": self.advice })
    }
}

/// Reports that no endpoint gives a status.
fn no_contact(cluster: &Cluster) -> Option<Finding> {
    if !cluster.is_settled || cluster.answering().next().is_some() {
        return None;
    }
    let reaches = || {
        cluster
            .members
            .iter()
            .map(|member| &member.reach)
            .chain(cluster.strays.iter().map(|(_, reach)| reach))
    };
    if let Some(Reach::Refuses(error)) = reaches().find(|reach| matches!(reach, Reach::Refuses(_))) {
        let finding = Finding::new(Level::Warning, "No permission to read the members' status");
        return Some(
            finding.fact(error).advise("You can still browse and watch a prefix that this user may read."),
        );
    }
    let finding = reaches()
        .filter_map(error_of)
        .fold(Finding::new(Level::Critical, "No member answers"), Finding::fact);
    Some(finding.advise("The page keeps trying. If a member runs, its log says what it waits for."))
}

fn error_of(reach: &Reach) -> Option<&str> {
    match reach {
        Reach::Refuses(error) | Reach::Unreachable(error) | Reach::Silent(error) | Reach::Down(error) => {
            Some(error)
        }
        Reach::Pending | Reach::Answers | Reach::NotAsked | Reach::Unstarted => None,
    }
}

fn no_leader(cluster: &Cluster) -> Option<Finding> {
    if cluster.leader().is_some() || cluster.answering().next().is_none() {
        return None;
    }
    let voters = || cluster.members.iter().filter(|member| !member.is_learner);
    let answering = voters().filter(|member| member.answer.is_some()).count();
    let finding = Finding::new(Level::Critical, "No leader: writes and consistent reads fail").fact(format!(
        "{answering} of {} voters answer, and none has a leader. The keys on this page may be out of date.",
        voters().count()
    ));
    Some(match conditions_of_type(cluster, "NoLeader").next() {
        Some(condition) => finding.advise(&condition.help),
        None => finding.advise(
            "Start the voters that are down, and check that the members reach each other's peer URLs. A majority \
             elects a leader by itself. Delete no data directory. Restore a snapshot only if the majority is lost for good.",
        ),
    })
}

fn alarm(cluster: &Cluster, name: &str) -> Option<Finding> {
    cluster.answering().find(|(_, status)| alarms(status).contains(&name))?;
    let is_about =
        |condition: &&Condition| condition.details.iter().any(|one| one.name == "alarm" && one.value == name);
    // The member that has raised the alarm knows its cause. The others only refer to that member.
    let helps = cluster.answering().filter_map(|(member, status)| {
        let is_own = status.errors.contains(&format!("memberID:{} alarm:{name}", member.id));
        Some((is_own, status.conditions.iter().find(is_about)?))
    });
    let condition = helps.max_by_key(|(is_own, _)| *is_own).map(|(_, condition)| condition);
    let hint = |error| hints::for_error(error, None).unwrap_or_default();
    let finding = match name {
        "NOSPACE" => {
            Finding::new(Level::Critical, "Alarm NOSPACE: the store refuses writes").advise(STOP_THE_WRITER)
        }
        _ => Finding::new(Level::Critical, "Alarm CORRUPT: the members' data differ"),
    };
    Some(match (condition, name) {
        (Some(condition), _) => finding.explained_by(condition),
        (None, "NOSPACE") => finding.advise(hint("database space exceeded")).advise(COMPACTION_DISCARDS),
        (None, _) => finding.advise(hint("etcdserver: corrupt cluster")).advise(format!(
            "The majority may be the wrong side, so compare the keys too, and save a snapshot of a member before you \
             replace it. To replace it: {}. Run \"etcdctl alarm disarm\" only after it is removed.",
            Repair::replace_unknown()
        )),
    })
}

fn of_member(cluster: &Cluster, member: &Member) -> Option<Finding> {
    let warning = |words: &str| Finding::new(Level::Warning, format!("{} {words}", member.name));
    let has_leader = cluster.leader().is_some();
    match &member.reach {
        Reach::Down(error) => Some(warning("is down").fact(error).advise(format!(
            "The other members receive nothing from it either. Keep them running, and start this member; its log says \
             why it stopped. Only if its machine or data is lost for good: {}",
            Repair::replace_unknown()
        ))),
        Reach::Silent(error) => Some(warning("does not answer").fact(error).advise(
            "Check the member's process and log, and the route from this machine. Keep the other members running.",
        )),
        Reach::Unstarted => Some(warning("was added, but has not started").advise(
            "Start it with the settings that \"etcdctl member add\" printed, or remove it with \"etcdctl member remove\".",
        )),
        Reach::Answers if has_leader && member.answer.as_ref().is_some_and(is_cut_off) => {
            Some(warning("has no leader").advise("The other members have one. Check the network between the peer URLs."))
        }
        Reach::Answers => member.lag.filter(|lag| *lag >= LAG_MAX).map(|lag| {
            warning("lags behind").fact(format!("{lag} entries are not applied yet")).advise(
                "A member that has just started catches up by itself. Otherwise check its disk, its CPU and its network.",
            )
        }),
        Reach::Pending | Reach::NotAsked | Reach::Refuses(_) | Reach::Unreachable(_) => None,
    }
}

/// Returns whether a member has no leader, for a reason other than its repair.
fn is_cut_off(answer: &Answer) -> bool {
    answer.status.leader == 0 && answer.status.conditions.iter().all(|one| one.r#type != "Repairing")
}

fn nearly_full(cluster: &Cluster) -> Option<Finding> {
    let is_reported = cluster.answering().any(|(_, status)| alarms(status).contains(&"NOSPACE"))
        || conditions_of_type(cluster, "Reserve").next().is_some();
    let shares = cluster.answering().filter(|_| !is_reported).filter_map(|(member, status)| {
        // Kelson applies the quota to the bytes in use, and etcd to the size of the file.
        let bytes = if member.is_kelson() == Some(true) { status.db_size_in_use } else { status.db_size };
        Some((bytes as f64 / member.quota_bytes()? as f64, member))
    });
    let (share, member) =
        shares.max_by(|a, b| a.0.total_cmp(&b.0)).filter(|(share, _)| *share >= NEARLY_FULL)?;
    let finding = Finding::new(Level::Warning, "The store is nearly full")
        .fact(format!("{} is at {:.0} % of its quota", member.name, share * 100.0))
        .advise(STOP_THE_WRITER)
        .advise("Deleted keys and old values take space until a compaction. Kubernetes compacts every five minutes.");
    Some(match member.is_kelson() {
        Some(true) => finding,
        _ => finding
            .advise("Go's etcd shrinks its file only with \"etcdctl defrag\".")
            .advise(COMPACTION_DISCARDS),
    })
}

fn conditions_of_type<'c>(cluster: &'c Cluster, name: &'c str) -> impl Iterator<Item = &'c Condition> {
    cluster.answering().flat_map(|(_, status)| &status.conditions).filter(move |one| one.r#type == name)
}

/// Reports the conditions that no other finding covers. Members with the same trouble and remedy share a finding.
fn conditions(cluster: &Cluster) -> Vec<Finding> {
    let is_one_down = cluster.members.iter().any(|member| matches!(member.reach, Reach::Down(_)));
    let mut groups: Vec<(&Condition, Vec<&str>)> = Vec::new();
    for (member, status) in cluster.answering() {
        for condition in &status.conditions {
            match condition.r#type.as_str() {
                "NoLeader" | "ReadOnly" => continue,
                "PeerUnreachable" if is_one_down => continue,
                _ => {}
            }
            let is_same =
                |other: &Condition| (&other.message, &other.help) == (&condition.message, &condition.help);
            match groups.iter_mut().find(|(first, _)| is_same(first)) {
                Some((_, names)) if names.contains(&member.name.as_str()) => {}
                Some((_, names)) => names.push(&member.name),
                None => groups.push((condition, vec![&member.name])),
            }
        }
    }
    // A repair restarts its member, so for a moment the peers advise to start or remove that member. The repair's
    // advice, to wait, must come first.
    groups.sort_by_key(|(condition, _)| condition.r#type != "Repairing");
    let finding = |(condition, names): (&Condition, Vec<&str>)| {
        let is_critical = matches!(condition.r#type.as_str(), "Damage" | "HashMismatch" | "Reserve");
        let level = if is_critical { Level::Critical } else { Level::Warning };
        Finding::new(level, format!("{}: {}", names.join(", "), headline(condition))).explained_by(condition)
    };
    groups.into_iter().map(finding).collect()
}

fn repaired(member: &Member) -> Option<Finding> {
    let error = &member.past_repair.as_ref()?.error;
    let note = Finding::new(Level::Note, format!("{} has repaired itself", member.name));
    Some(error.iter().map(|error| format!("error: {error}")).fold(note, Finding::fact).advise(
        "The member has received the leader's data, and serves again. Damage usually means a failing disk or failing \
         memory, so check its machine (dmesg). Any damaged files are in member/damaged of its data directory, and can \
         be deleted.",
    ))
}

/// Reports the endpoints and members about which the page can say nothing.
fn out_of_sight(cluster: &Cluster) -> Vec<Finding> {
    let stray = |(url, reach): &(String, Reach)| {
        Some(
            Finding::new(Level::Warning, format!("The endpoint {url} cannot be used")).fact(error_of(reach)?),
        )
    };
    let mut findings: Vec<Finding> = cluster.strays.iter().filter_map(stray).collect();
    let is_hidden = |member: &&Member| matches!(member.reach, Reach::Unreachable(_) | Reach::Refuses(_));
    let hidden: Vec<&Member> = cluster.members.iter().filter(is_hidden).collect();
    if !hidden.is_empty() {
        let names: Vec<&str> = hidden.iter().map(|member| member.name.as_str()).collect();
        let note = Finding::new(Level::Note, format!("This machine cannot reach {}", names.join(", ")));
        findings.push(hidden.iter().filter_map(|member| error_of(&member.reach)).fold(note, Finding::fact).advise(
            "No member reports them as down. To see their figures, add an address for each to --endpoints, for example a tunnel.",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{ConditionDetail, StatusResponse};

    use super::super::metrics::Metrics;
    use super::*;

    fn cluster(change: impl Fn(&mut StatusResponse)) -> Cluster {
        let mut status = StatusResponse { leader: 1, db_size: 10, db_size_quota: 100, ..Default::default() };
        change(&mut status);
        let member = |id| {
            let answer = Some(Answer { status: status.clone(), ..Default::default() });
            Member { id, name: format!("m{id}"), reach: Reach::Answers, answer, ..Default::default() }
        };
        Cluster { members: (1..=3).map(member).collect(), is_settled: true, ..Default::default() }
    }

    fn titles(cluster: &Cluster) -> Vec<String> {
        all(cluster).into_iter().map(|finding| finding.title).collect()
    }

    fn condition(name: &str, detail: (&str, &str)) -> Condition {
        let details = vec![ConditionDetail { name: detail.0.into(), value: detail.1.into() }];
        Condition {
            r#type: name.into(),
            message: "trouble".into(),
            help: "own help".into(),
            details,
            since: "1s".into(),
        }
    }

    #[test]
    fn a_healthy_cluster_and_a_starting_page_have_no_findings() {
        assert!(all(&cluster(|_| {})).is_empty() && all(&Cluster::default()).is_empty());
    }

    #[test]
    fn an_alarm_has_the_members_own_help_or_else_the_hint_of_other_commands() {
        for (name, error) in
            [("NOSPACE", "database space exceeded"), ("CORRUPT", "etcdserver: corrupt cluster")]
        {
            let raise =
                |status: &mut StatusResponse| status.errors = vec![format!("memberID:1 alarm:{name} ")];
            let hint = hints::for_error(error, None).unwrap();
            let [of_etcd] = &all(&cluster(raise))[..] else { panic!("{name}") };
            assert!(of_etcd.title.contains(name) && of_etcd.advice.contains(&hint));
            let kelson = cluster(|status| {
                raise(status);
                status.conditions = vec![condition("ReadOnly", ("alarm", name))];
            });
            let [of_kelson] = &all(&kelson)[..] else { panic!("{name}") };
            assert!(of_kelson.advice.contains(&"own help".to_owned()) && !of_kelson.advice.contains(&hint));
        }
    }

    #[test]
    fn the_member_that_raised_an_alarm_gives_the_advice() {
        let mut cluster = cluster(|status| {
            status.errors = vec!["memberID:2 alarm:NOSPACE".into()];
            status.conditions = vec![condition("ReadOnly", ("alarm", "NOSPACE"))];
        });
        cluster.members[1].answer.as_mut().unwrap().status.conditions[0].help = "my disk is full".into();
        assert_eq!(all(&cluster)[0].advice, [STOP_THE_WRITER, "my disk is full"]);
    }

    #[test]
    fn a_lost_quorum_comes_first_and_no_removal_is_advised() {
        let mut cluster = cluster(|status| status.leader = 0);
        (cluster.members[0].reach, cluster.members[0].answer) = (Reach::Silent(String::new()), None);
        assert_eq!(titles(&cluster), ["No leader: writes and consistent reads fail", "m1 does not answer"]);
        assert!(!format!("{:?}", all(&cluster)).contains("member remove"));
    }

    #[test]
    fn free_pages_count_towards_the_quota_only_on_etcd() {
        let mut cluster = cluster(|status| (status.db_size, status.db_size_in_use) = (95, 20));
        assert_eq!(titles(&cluster), ["The store is nearly full"]);
        for member in &mut cluster.members {
            member.metrics = Some(Metrics { is_kelson: true, ..Default::default() });
        }
        assert!(all(&cluster).is_empty());
    }

    #[test]
    fn a_repair_comes_before_the_peers_reports_of_its_restart() {
        let mut cluster =
            cluster(|status| status.conditions = vec![condition("PeerUnreachable", ("peer", "m3"))]);
        let repairing = Condition { message: "repairing".into(), ..condition("Repairing", ("error", "")) };
        cluster.members[2].answer.as_mut().unwrap().status.conditions = vec![repairing];
        assert_eq!(titles(&cluster), ["m3: repairing", "m1, m2: trouble: m3"]);
    }

    #[test]
    fn members_share_the_finding_of_an_equal_condition() {
        let cluster =
            cluster(|status| status.conditions = vec![condition("LowDisk", ("cause", "1 MiB left"))]);
        assert_eq!(titles(&cluster), ["m1, m2, m3: trouble: 1 MiB left"]);
    }
}
