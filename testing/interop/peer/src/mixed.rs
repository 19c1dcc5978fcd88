//! Clusters of etcd 3.7, etcd 3.6 and ours.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use support::cluster;
use support::failure::{OrFail, Outcome, fail};
use support::member::{Member, Programs, READY_MESSAGE, WAIT};

use crate::{Builds, gateway};

/// The variable from which etcdctl takes `name:password`.
pub const USER: &str = "ETCDCTL_USER";

/// The number of log entries that a stopped member misses: enough to need a snapshot.
const MISSED_WRITES: usize = 300;

/// The maximum number of attempts to make a member need a snapshot.
const ATTEMPTS: usize = 30;

/// The attempts together must outlast the 30 s for which a leader keeps its log after sending a snapshot.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

pub struct Cluster {
    pub members: Vec<Member>,
    /// The `name:password` of all requests.
    user: Option<&'static str>,
    writes: usize,
}

pub fn run(builds: &Builds) -> Outcome<String> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(builds, folder.path())?;
    cluster.start_all()?;
    for leader in 0..cluster.members.len() {
        cluster.move_leader(leader)?;
        cluster.write_everywhere()?;
        cluster.leases(leader)?;
    }
    // Every member receives a snapshot from every other. The leader rotates, because it pauses log compaction
    // for 30 s after sending one.
    let members = cluster.members.len();
    for distance in 1..members {
        for leader in 0..members {
            cluster.move_leader(leader)?;
            cluster.catch_up_by_snapshot((leader + distance) % members)?;
        }
    }
    // Kill each member while it leads.
    for leader in 0..cluster.members.len() {
        cluster.move_leader(leader)?;
        cluster.members[leader].kill();
        cluster.write_everywhere()?;
        cluster.start(leader)?;
        cluster.wait_for_equal_hashes()?;
    }
    cluster.join_and_leave(builds, folder.path())?;
    let writes = cluster.writes;
    Ok(format!(
        "{writes} writes, each of etcd 3.7, etcd 3.6 and ours led, died, and got snapshots of the others"
    ))
}

impl Cluster {
    pub fn new(builds: &Builds, root: &Path) -> Outcome<Cluster> {
        let flags = "--snapshot-count=50 --snapshot-catchup-entries=20";
        let old_flags = "--snapshot-count=50 --experimental-snapshot-catchup-entries=20";
        let members = [
            ("go37", &builds.etcd_3_7, flags),
            ("go36", &builds.etcd_3_6, old_flags),
            ("ours", &builds.ours, flags),
        ];
        Cluster::of(root, &members)
    }

    /// Defines a cluster from each member's name, programs and extra flags.
    pub fn of(root: &Path, members: &[(&str, &Programs, &str)]) -> Outcome<Cluster> {
        let member = |(name, programs, flags): &(&str, &Programs, &str)| {
            let mut member = Member::new(name, programs, root)?;
            member.flags.extend(flags.split_whitespace().map(str::to_owned));
            Ok(member)
        };
        Ok(Cluster { members: members.iter().map(member).collect::<Outcome<_>>()?, user: None, writes: 0 })
    }

    /// Authenticates all later requests as `name:password`, or not at all.
    pub fn act_as(&mut self, user: Option<&'static str>) {
        self.user = user;
        for member in &mut self.members {
            member.variables.retain(|(name, _)| name != USER);
            member.variables.extend(user.map(|user| (USER.to_owned(), user.into())));
        }
    }

    pub fn start_all(&mut self) -> Outcome {
        cluster::start(&mut self.members)?;
        self.wait_for_equal_hashes()
    }

    /// Kills the member if it runs, starts it, and waits until it is ready.
    pub fn start(&mut self, n: usize) -> Outcome {
        self.members[n].start()?;
        self.members[n].wait_until_ready()
    }

    fn running(&self) -> Vec<&Member> {
        self.members.iter().filter(|member| member.pid().is_some()).collect()
    }

    pub fn write_everywhere(&mut self) -> Outcome {
        let members = self.running();
        let pair = |n: usize| (format!("k{}", (self.writes + 1 + n) % 97), (self.writes + 1 + n).to_string());
        for (n, member) in members.iter().enumerate() {
            let (key, value) = pair(n);
            member.etcdctl_until_ok(&["put", &key, &value])?;
        }
        // Read each key at a different member from the one that wrote it.
        for (n, member) in members.iter().enumerate() {
            let ((key, expected), other) = (pair(n), members[(n + 1) % members.len()]);
            let response = other.etcdctl_until_ok(&["get", &key, "--print-value-only"])?;
            if response.trim() != expected {
                return fail(format!("{key}, written at {}, is {response:?} at {}", member.name, other.name));
            }
        }
        self.writes += members.len();
        Ok(())
    }

    pub fn status(&self, n: usize) -> Outcome<Value> {
        Ok(self.members[n].etcdctl_json(&["endpoint", "status"])?[0]["Status"].take())
    }

    pub fn move_leader(&self, n: usize) -> Outcome {
        cluster::move_leader(&self.members, n)
    }

    /// Grants a lease, then renews and queries it at every member. Followers forward these requests to the
    /// leader.
    fn leases(&self, leader: usize) -> Outcome {
        let members = self.running();
        let follower = &members[(leader + 1) % members.len()];
        let granted = follower.etcdctl_until_ok(&["lease", "grant", "600"])?;
        let id = granted.split_whitespace().nth(1).or_fail("no lease id in the output")?.to_owned();
        for member in &members {
            let renewed = member.etcdctl_until_ok(&["lease", "keep-alive", "--once", &id])?;
            let times = member.etcdctl_until_ok(&["lease", "timetolive", &id])?;
            if !renewed.contains("TTL(600)") || !times.contains("granted with TTL(600s)") {
                return fail(format!("lease {id} at {}: {renewed}{times}", member.name));
            }
        }
        follower.etcdctl_until_ok(&["lease", "revoke", &id]).map(drop)
    }

    /// Kills a member, writes so much that it cannot catch up from the log, and starts it again.
    fn restart_behind(&mut self, n: usize) -> Outcome {
        self.members[n].kill();
        let member = self.running()[0];
        // This write retries until there is a leader, in case we killed it.
        member.etcdctl_until_ok(&["put", "k0", "missed"])?;
        gateway::put(member, self.user, MISSED_WRITES)?;
        self.writes += 1 + MISSED_WRITES;
        self.start(n)
    }

    /// Makes member `n` catch up from a snapshot. This may take several attempts, because a leader pauses log
    /// compaction for 30 s after sending one.
    pub fn catch_up_by_snapshot(&mut self, n: usize) -> Outcome {
        for _ in 0..ATTEMPTS {
            self.restart_behind(n)?;
            self.wait_for_equal_hashes()?;
            if self.members[n].metric("etcd_network_snapshot_receive_success", &[])? > 0.0 {
                return Ok(());
            }
            std::thread::sleep(ATTEMPT_PAUSE);
        }
        Err(self.members[n].failure("never needed a snapshot"))
    }

    /// Waits until all running members reach the same revision, and checks that their hashes are equal.
    pub fn wait_for_equal_hashes(&self) -> Outcome {
        let hash = |member: &Member| {
            let response = &member.etcdctl_json(&["endpoint", "hashkv"])?[0]["HashKV"];
            Ok((response["header"]["revision"].as_i64(), response["hash"].as_u64()))
        };
        let seen = WAIT.until_ok(|| {
            let seen = self.running().into_iter().map(hash).collect::<Outcome<Vec<_>>>()?;
            let revisions_agree = seen.windows(2).all(|pair| pair[0].0 == pair[1].0);
            if revisions_agree { Ok(seen) } else { fail(format!("the revisions differ: {seen:?}")) }
        })?;
        match seen.windows(2).all(|pair| pair[0].1 == pair[1].1) {
            true => Ok(()),
            false => fail(format!("at equal revisions the hashes differ: {seen:?}")),
        }
    }

    /// Keeps writing until a Go member is ready. After a snapshot of more than 5,000 entries, etcd updates
    /// its applied index only with the next entry. If its first publish request is lost, it rejects the
    /// retries with "too many requests" while the cluster is idle. This also happens between two Go members.
    fn ready_under_writes(&self, member: &mut Member) -> Outcome {
        member.wait_until("ready while others write", |member| {
            self.members[0].etcdctl(&["put", "beside", "v"]).is_ok() && member.log().contains(READY_MESSAGE)
        })
    }

    /// Adds and removes one of our members, then a Go member. Each must exit cleanly when removed.
    pub fn join_and_leave(&mut self, builds: &Builds, root: &Path) -> Outcome {
        for (name, programs) in [("ours2", &builds.ours), ("go37b", &builds.etcd_3_7)] {
            let mut member = Member::new(name, programs, root)?;
            let url = format!("--peer-urls={}", member.peer_url);
            let added = self.members[0].etcdctl_until_ok(&["member", "add", name, &url])?;
            let id = added.split_whitespace().nth(1).or_fail("no member id in the output")?;
            cluster::join(&self.members, &mut member)?;
            if programs == &builds.ours {
                member.wait_until_ready()?;
            } else {
                self.ready_under_writes(&mut member)?;
            }
            self.members.push(member);
            self.write_everywhere()?;
            self.wait_for_equal_hashes()?;
            self.members[0].etcdctl_until_ok(&["member", "remove", id])?;
            let mut left = self.members.pop().or_fail("just added")?;
            if !left.wait_for_exit()?.success() {
                return Err(left.failure("exited with an error"));
            }
        }
        Ok(())
    }
}
