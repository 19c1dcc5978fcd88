//! The life of a cluster, from its first start to its last stop. Every step happens on both implementations.

use std::path::Path;

use serde_json::json;
use support::cluster;
use support::failure::{OrFail, Outcome, ensure};
use support::http::{Client, TIMEOUT};
use support::member::{Member, Programs, WAIT};

use super::metrics::{self, Moved};
use crate::gateway;
use crate::mixed::Cluster;

const FLAGS: &str = "--snapshot-count=50 --snapshot-catchup-entries=20 --quota-backend-bytes=3000000 \
    --feature-gates=InitialCorruptCheck=true,CompactHashCheck=true --compact-hash-check-time=1s \
    --corrupt-check-time=2s --bcrypt-cost=4";

/// The output of all members of one run.
pub struct Observed {
    pub log: String,
    pub moved: Moved,
}

pub fn run(programs: &Programs) -> Outcome<Observed> {
    let folder = tempfile::tempdir()?;
    let members = ["m0", "m1", "m2"].map(|name| (name, programs, FLAGS));
    let mut life = Life { cluster: Cluster::of(folder.path(), &members)?, root: folder.path() };
    // The logs are compared for etcd's manual recovery from the quota and from lost data.
    for member in &mut life.cluster.members {
        member.variable("ETCD_MAINTENANCE", "etcd").variable("ETCD_AUTO_REPAIR", "false");
    }
    life.cluster.start_all()?;
    life.cluster.move_leader(1)?;
    life.cluster.move_leader(0)?;
    life.cluster.catch_up_by_snapshot(2)?;
    life.serve_clients()?;
    life.manage_users()?;
    life.exceed_the_quota()?;
    life.change_members()?;
    let moved = metrics::moved(&life.cluster.members)?;
    life.ask_for_wrong_streams()?;
    life.start_without_data()?;
    life.force_new_cluster()?;
    let read = |name| std::fs::read_to_string(folder.path().join(name).join("log"));
    let log: Result<String, _> = ["m0", "m1", "m2", "m3"].into_iter().map(read).collect();
    Ok(Observed { log: log?, moved })
}

struct Life<'a> {
    cluster: Cluster,
    root: &'a Path,
}

impl Life<'_> {
    fn member(&self, n: usize) -> &Member {
        &self.cluster.members[n]
    }

    fn ctl(&self, line: &str) -> Outcome<String> {
        self.member(0).etcdctl_until_ok(&line.split(' ').collect::<Vec<_>>())
    }

    fn serve_clients(&self) -> Outcome {
        let lease = second_word(&self.ctl("lease grant 600")?)?;
        self.ctl(&format!("lease keep-alive --once {lease}"))?;
        self.ctl(&format!("lease revoke {lease}"))?;
        self.ctl("lease grant 2")?;
        // Two clients contend for one lock, so the waiter watches the holder's key.
        let lock = || self.ctl("lock name sleep 1");
        std::thread::scope(|scope| {
            let other = scope.spawn(lock);
            lock().and(other.join().ok().or_fail("a thread panicked")?)
        })?;
        self.ctl("del b1")?;
        self.member(0).call("maintenance/hash", &json!({}))?;
        self.member(0).http("GET", "/health", "")?;
        self.member(0).http("GET", "/readyz", "")?;
        self.ctl(&format!("snapshot save {}", self.root.join("backup").display()))?;
        WAIT.until_true("the lease expires", || Ok(self.ctl("lease list")?.contains("found 0 leases")))
    }

    fn manage_users(&self) -> Outcome {
        let lines = [
            "user add root:secret",
            "user add guest:secret",
            "role add guest",
            "role grant-permission guest read key",
            "user grant-role guest guest",
            "user revoke-role guest guest",
            "role revoke-permission guest key",
            "role delete guest",
            "user delete guest",
            "auth enable",
        ];
        lines.into_iter().try_for_each(|line| self.ctl(line).map(drop))?;
        ensure!(gateway::log_in(self.member(0), "root:wrong").is_err(), "a wrong password was accepted");
        self.ctl("--user=root:secret auth disable").map(drop)
    }

    /// Fills the store, and recovers as etcd's manual describes it.
    fn exceed_the_quota(&mut self) -> Outcome {
        let put = json!({"key": "Ymln", "value": "AAAA".repeat(100_000)});
        WAIT.until_true("the quota is exceeded", || {
            let outcome = self.member(0).call("kv/put", &put);
            Ok(outcome.is_err_and(|error| error.0.contains("database space exceeded")))
        })?;
        WAIT.until_true("the alarm is raised", || Ok(self.ctl("alarm list")?.contains("NOSPACE")))?;
        self.member(0).http("GET", "/health", "")?;
        let revision = &self.cluster.status(0)?["header"]["revision"];
        self.ctl(&format!("compaction {revision}"))?;
        self.cluster
            .members
            .iter_mut()
            .try_for_each(|member| member.wait_for_log("finished scheduled compaction"))?;
        self.ctl("defrag --cluster")?;
        self.ctl("alarm disarm")?;
        self.ctl("put after recovery").map(drop)
    }

    fn change_members(&mut self) -> Outcome {
        let mut member = Member::new("m3", &self.member(0).programs, self.root)?;
        let urls = format!("--peer-urls={}", member.peer_url);
        let id = second_word(&self.ctl(&format!("member add m3 --learner {urls}"))?)?;
        cluster::join(&self.cluster.members, &mut member)?;
        member.wait_until_ready()?;
        self.ctl(&format!("member promote {id}"))?;
        self.ctl(&format!("member update {id} {urls}"))?;
        self.ctl(&format!("member remove {id}"))?;
        member.wait_for_exit()?;
        // A removed member is started again.
        member.start()?;
        member.wait_for_exit().map(drop)
    }

    /// Requests a raft stream as an unknown member, and as a known member with the wrong recipient id.
    fn ask_for_wrong_streams(&self) -> Outcome {
        let header = self.cluster.status(1)?["header"].clone();
        let hex = |name| format!("{:x}", header[name].as_u64().unwrap_or_default());
        let cluster_id = hex("cluster_id");
        let headers =
            [("X-Etcd-Cluster-ID", &*cluster_id), ("X-Server-Version", "3.7.0"), ("X-Raft-To", "1")];
        for sender in ["2".to_owned(), hex("member_id")] {
            let url = format!("{}/raft/stream/message/{sender}", self.member(0).peer_url);
            Client::new(TIMEOUT).open("GET", &url, &headers, b"")?;
        }
        Ok(())
    }

    /// Starts a member that has lost its data: first with its old flags, then as part of another cluster.
    fn start_without_data(&mut self) -> Outcome {
        self.cluster.move_leader(2)?;
        let member = &mut self.cluster.members[2];
        member.terminate()?;
        member.wipe()?;
        member.start()?;
        member.wait_for_exit()?;
        (member.name, member.initial_cluster) = ("stranger".to_owned(), None);
        member.flags = vec!["--initial-cluster-token=another".to_owned()];
        member.start()?;
        member.wait_for_log("request cluster ID mismatch")?;
        self.cluster.members[0].wait_for_log(r#""error":"cluster ID mismatch""#)?;
        self.cluster.members[2].kill();
        Ok(())
    }

    /// Loses the quorum, and recovers with `--force-new-cluster`.
    fn force_new_cluster(&mut self) -> Outcome {
        self.cluster.move_leader(1)?;
        let losses = |member: &Member| member.log().matches("lost leader").count();
        let before = losses(self.member(0));
        self.cluster.members[1].kill();
        self.cluster.members[0].wait_until("the leader is lost", |member| losses(member) > before)?;
        self.cluster.members[0].terminate()?;
        let flags = ["--force-new-cluster", "--auto-compaction-retention=1s", "--log-level=debug"];
        self.cluster.members[0].flags = flags.map(str::to_owned).into();
        self.cluster.start(0)?;
        self.ctl("put alone v")?;
        self.ctl("endpoint status")?;
        self.cluster.members[0].wait_for_log("completed auto periodic compaction")?;
        self.cluster.members[0].terminate().map(drop)
    }
}

fn second_word(text: &str) -> Outcome<String> {
    text.split_whitespace().nth(1).map(str::to_owned).or_fail(format!("no id in {text:?}"))
}
