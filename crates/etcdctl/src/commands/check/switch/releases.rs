//! Judges the releases that the members run, and describes the way back to them.

use std::collections::{BTreeMap, BTreeSet};

use membership::Version;

use super::cluster::{Cluster, Program, Running};
use super::report::{Check, Report, Status};

const V3_5: Version = Version::new(3, 5);
const V3_6: Version = Version::new(3, 6);

pub fn check(cluster: &Cluster, report: &mut Report) {
    if let Some(text) = describe_programs(cluster.running().map(|(name, running)| (running.program, name))) {
        report.ok(Check::Releases, text);
    }
    for (name, running) in cluster.running() {
        if let Some((status, text)) = judge(release(running), cluster.members.len()) {
            report.push(Check::Releases, status, format!("etcd {} {text}", running.status.version));
        }
        if running.serves_v2 {
            let text = format!(
                "member {name} serves the v2 API, which Kelson lacks: move its clients to v3, and turn enable-v2 off"
            );
            report.fail(Check::Releases, text);
        }
        if let Some(downgrade) = running.status.downgrade_info.as_ref().filter(|it| it.enabled) {
            let target = &downgrade.target_version;
            let text = format!(
                "a downgrade to {target} is in progress: finish it, or run `etcdctl downgrade cancel`"
            );
            report.warn(Check::Releases, text);
        }
    }
}

/// Says which members run which program. Returns `None` if there are no members.
fn describe_programs(members: impl IntoIterator<Item = (Program, String)>) -> Option<String> {
    let mut names = BTreeMap::<Program, BTreeSet<String>>::new();
    for (program, name) in members {
        names.entry(program).or_default().insert(name);
    }
    let parts = names.into_iter().map(|(program, names)| {
        let names = Vec::from_iter(names).join(", ");
        match program {
            Program::Kelson => format!("Kelson already runs on {names}"),
            Program::Etcd => format!("etcd runs on {names}"),
            Program::Unknown => format!("the program of {names} is unknown: no /metrics at the client URL"),
        }
    });
    parts.reduce(|text, part| format!("{text}; {part}"))
}

fn release(running: &Running) -> Option<Version> {
    running.status.version.split(['-', '+']).next()?.parse().ok()
}

/// Returns the objection to a release, if any. Source: docs/mixed-clusters.md.
fn judge(release: Option<Version>, members: usize) -> Option<(Status, &'static str)> {
    match release.map(|it| (it.major, it.minor, it.patch)) {
        Some((3, ..5, _)) => Some((Status::Fail, "is too old: upgrade to etcd 3.5 or later first")),
        Some((3, 5, _) | (3, 6, ..14) | (3, 7, 0)) if members > 1 => Some((
            Status::Warn,
            "applies a few rare requests differently from Kelson: upgrade to 3.6.14, 3.7.1 or later first, or avoid \
             those requests during the switch (see \"Mixed clusters\" in docs/compat.md)",
        )),
        Some((3, 5..=7, _)) => None,
        _ => Some((Status::Fail, "is not supported: Kelson replaces etcd 3.5 to 3.7")),
    }
}

/// Returns the steps back to the oldest release in the cluster.
pub fn way_back(cluster: &Cluster, is_pod: bool) -> Vec<String> {
    let Some(oldest) = cluster.running().filter_map(|(_, running)| release(running)).min() else {
        return Vec::new();
    };
    let old = if is_pod { "the old image line" } else { "the old binary or image" };
    let downgrade = "run `etcdctl downgrade enable 3.6`, wait until `etcdctl endpoint status --cluster -w table` \
                     shows storage version 3.6 for every member";
    match oldest.without_patch() {
        V3_5 => vec![
            "The way back to etcd 3.5 leads over 3.6.".to_owned(),
            format!(
                "To go back after all members have changed: {downgrade}, then change one member after the other to \
                 etcd 3.6. Repeat these steps for 3.5."
            ),
        ],
        V3_6 if cluster.members.len() == 1 => vec![format!("To go back: {downgrade}, then restore {old}.")],
        V3_6 => vec![
            format!("As long as one member runs etcd 3.6, {old} alone brings a member back."),
            format!(
                "To go back after all members have changed: {downgrade}, then restore {old} on one member after the \
                 other."
            ),
        ],
        newer if newer > V3_6 => vec![
            format!(
                "To go back to etcd {}, restore {old} on one member after the other.",
                newer.major_minor()
            ),
            format!("To go back to etcd 3.6, first {downgrade}."),
        ],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_listed_by_program() {
        let members = [(Program::Etcd, "c"), (Program::Kelson, "b"), (Program::Etcd, "a")];
        let text = describe_programs(members.map(|(program, name)| (program, name.to_owned())));
        assert_eq!(text.as_deref(), Some("Kelson already runs on b; etcd runs on a, c"));
    }

    #[test]
    fn only_releases_from_3_5_to_3_7_can_switch() {
        let status = |text: &str| judge(text.parse().ok(), 3).map(|(status, _)| status);
        assert_eq!(["3.4.23", "3.8.0", "4.5.0", "x"].map(status), [Some(Status::Fail); 4]);
        assert_eq!(["3.5.35", "3.6.13", "3.7.0"].map(status), [Some(Status::Warn); 3]);
        assert_eq!(["3.6.14", "3.7.1"].map(status), [None; 2]);
        assert_eq!(judge(Some(V3_6), 1), None);
    }
}
