//! Defragmentations that could leave a cluster worse off than it would be without them.

use support::failure::{Outcome, fail};

use crate::beside_etcd::{Service, compare};
use crate::member::{Member, cluster};
use crate::space::status;
use crate::{Scenario, Site, gateway};

pub const SCENARIOS: &[Scenario] = &[
    ("defrag-of-full-pages", |site| compare(site, Service::Right, full_pages)),
    ("defrag-beside-writes", |site| compare(site, Service::Right, beside_writes)),
    ("defrag-in-turns", |site| compare(site, Service::Right, in_turns)),
];

/// Compactions merge leaves until three of these records fill a page. A new leaf takes only two, so a copy
/// that is filled like new leaves takes more of the quota than its original.
fn full_pages(site: &Site) -> Outcome<Service> {
    let [a] = cluster(site, &[])?;
    for first in (0..600).step_by(100) {
        gateway::put_all(a.client_url, (first..first + 100).map(|n| format!("{}/{n:04}", n % 4)), 1250)?;
    }
    a.run("etcdctl del --prefix 0/")?;
    a.write_and_compact()?;
    let used = || Outcome::Ok(status(&a)?["dbSizeInUse"].as_u64());
    let before = used()?;
    a.run("etcdctl defrag")?;
    Ok(Service::right_if(used()? <= before))
}

/// The benchmark's row `maintenance` measures how long this takes.
fn beside_writes(site: &Site) -> Outcome<Service> {
    let [a] = cluster(site, &[])?;
    for n in 0..8 {
        gateway::put_all(a.client_url, [format!("big{n}")], 1_000_000)?;
    }
    std::thread::scope(|scope| {
        let defrag = scope.spawn(|| a.run("etcdctl defrag").is_ok());
        let mut is_served = true;
        while !defrag.is_finished() {
            is_served &= a.run("etcdctl put k v").is_ok();
        }
        Ok(Service::right_if(is_served && defrag.join().is_ok_and(|is_done| is_done)))
    })
}

/// All members see the same compaction. No two may copy their files at once, and the leader goes last.
fn in_turns(site: &Site) -> Outcome<Service> {
    // Without elections, the leader at the end is the one that the members have waited for.
    let flags = ["--quota-backend-bytes=20000000", "--election-timeout=10000", "--heartbeat-interval=200"];
    let mut members: [Member; 3] = cluster(site, &flags)?;
    for _ in 0..20 {
        gateway::put_all(members[0].client_url, ["big".to_owned()], 100_000)?;
    }
    members[0].write_and_compact()?;
    if site.is_kelson() {
        let mut runs = Vec::new();
        for member in &mut members {
            let [began, ended] =
                ["starting an automatic defragmentation", "finished defragmenting"].map(|message| {
                    let line = member.wait_for_lines(1, &[message])?[0];
                    let line: serde_json::Value =
                        serde_json::from_str(member.log().lines().nth(line).unwrap_or_default())?;
                    Outcome::Ok(line["ts"].to_string())
                });
            let status = status(member)?;
            runs.push((began?, ended?, status["leader"] == status["header"]["member_id"]));
        }
        runs.sort();
        if runs.windows(2).any(|pair| pair[1].0 <= pair[0].1 || pair[0].2) {
            return fail(format!("start, end and leadership of the defragmentations: {runs:?}"));
        }
    }
    Ok(Service::right_if(members.iter().all(|member| member.run("etcdctl put new value").is_ok())))
}

impl Member {
    /// The write comes first, because a compaction keeps the tombstones of its own revision.
    fn write_and_compact(&self) -> Outcome {
        self.run("etcdctl put k v")?;
        if gateway::compact_all(self.client_url)? { Ok(()) } else { fail("the compaction was refused") }
    }
}
