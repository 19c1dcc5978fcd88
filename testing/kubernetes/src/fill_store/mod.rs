//! `--fill-store`: a runaway controller fills the store, and no operator repairs etcd.
//!
//! Kelson must reach every goal of the script. On Go's etcd, the timeline only records which goals are reached.

mod probes;

use std::fs;
use std::time::{Duration, Instant};

use support::failure::{Outcome, fail};
use support::member::Programs;

use crate::bench::{Bench, SOON};
use crate::etcd::{Builds, Etcd};
use crate::host::Host;
use crate::options::{Depth, Subject};
use crate::{steps, wait};

const QUOTA_MIB: usize = 32;
/// The probes start programs, so they are polled slowly.
const POLL: Duration = Duration::from_millis(500);
/// Longer than the 50 s after which the controller manager marks a silent node NotReady.
const NODE_GRACE: Duration = Duration::from_secs(60);
/// Under an alarm, Kelson compacts history of five minutes' age once a minute.
const HISTORY_LIMIT: Duration = Duration::from_secs(8 * 60);

pub struct Run<'a> {
    bench: &'a mut Bench,
    /// The second member: Go's etcd without a quota.
    witness: Etcd,
    subject: Subject,
    started: Instant,
    timeline: Vec<String>,
}

impl Run<'_> {
    /// Configures both members. Starts no process.
    pub fn new(bench: &mut Bench, subject: Subject) -> Outcome<Run<'_>> {
        let folder = bench.folder.join("witness");
        fs::create_dir_all(folder.join("logs"))?;
        let go = &bench.etcd.reference;
        let tested = Programs { etcd: go.etcd.clone(), ..bench.etcd.member.programs.clone() };
        let builds = Builds { tested, reference: go.clone() };
        let mut witness = Etcd::new(&builds, &bench.pki, &Host::loopback("witness"), &folder)?;
        witness.member.initial_cluster =
            Some(support::cluster::initial([&witness.member, &bench.etcd.member]));
        bench.etcd.member.initial_cluster.clone_from(&witness.member.initial_cluster);
        witness.member.flags.push("--quota-backend-bytes=-1".to_owned());
        bench.etcd.member.flags.push(format!("--quota-backend-bytes={}", QUOTA_MIB << 20));
        bench.apiserver_flags = vec!["--etcd-compaction-interval=5s".to_owned()];
        let name = if subject == Subject::Go { "Go's etcd" } else { "Kelson" };
        let timeline = vec![
            format!("{name} with a quota of {QUOTA_MIB} MiB"),
            " time  MiB in use    file  alarm".to_owned(),
        ];
        Ok(Run { bench, witness, subject, started: Instant::now(), timeline })
    }

    pub fn all(&mut self, depth: Depth) -> Outcome {
        self.start()?;
        self.full_store(depth)?;
        self.clean_up()?;
        if depth == Depth::Full {
            self.alarm()?;
            self.clean_up()?;
        }
        Ok(())
    }

    /// Writes the timeline of an earlier run and its own to the transcript. Returns its own.
    pub fn end(self, earlier: &[String]) -> Vec<String> {
        self.bench.transcript.step("Timelines");
        self.bench.transcript.remark(&[earlier, &self.timeline].concat().join("\n"));
        println!("{}", self.timeline.join("\n"));
        self.timeline
    }

    fn start(&mut self) -> Outcome {
        self.witness.spawn()?;
        steps::start(self.bench)?;
        self.bench.show("create configmap growing-0")?;
        self.bench.show("create configmap growing-1")?;
        // Pods are rejected until the controller has created their service account.
        self.retry(SOON, |run| run.bench.kubectl_output(&["get", "serviceaccount", "default"]).map(drop))?;
        self.bench.show("run web --image=web")?;
        self.bench.show_when("get pod web -o jsonpath={.status.phase}", "Running")?;
        self.retry(SOON, |run| probes::compaction_mark(&run.bench.etcd).map(drop))?;
        self.started = Instant::now();
        self.note("the control plane is ready")
    }

    fn full_store(&mut self, depth: Depth) -> Outcome {
        self.bench.transcript.step("A controller fills the store, and the cluster keeps working");
        self.fill()?;
        // The growth keeps the store full when the history of the start is compacted.
        self.goal("existing objects are updated", |run| {
            (0..2).try_for_each(|n| probes::rewrite(run.bench, n))
        })?;
        let revision = probes::revision(&self.bench.etcd)?;
        self.goal("etcd is healthy and has no alarm", |run| probes::healthy(&run.bench.etcd))?;
        self.goal("a pod is deleted gracefully", |run| {
            run.bench
                .kubectl_output(&["delete", "pod", "web", "--ignore-not-found", "--timeout=10s"])
                .map(drop)
        })?;
        self.goal("all nodes renew their leases", |run| probes::leases_renewed(&run.bench.etcd, revision))?;
        self.goal("Kubernetes compacts", |run| probes::compacted_past(&run.bench.etcd, revision))?;
        if depth == Depth::Full {
            wait::pause(NODE_GRACE)?;
            let revision = probes::revision(&self.bench.etcd)?;
            self.goal("a minute later, all nodes are Ready and renew their leases", |run| {
                probes::nodes_ready(run.bench)?;
                probes::leases_renewed(&run.bench.etcd, revision)
            })?;
        }
        let revision = probes::revision(&self.bench.etcd)?;
        self.bench.control_plane_mut()?.restart_apiserver()?;
        self.goal("a restarted API server is ready", |run| run.bench.control_plane()?.ready().or_else(fail))?;
        self.goal("it registers its address", |run| probes::apiserver_registered(&run.bench.etcd, revision))?;
        self.goal("creation is still refused", |run| {
            run.bench
                .transcript
                .check("the store has stayed full", probes::is_full(probes::create(run.bench))?);
            Ok(())
        })?;
        self.compare_hashes()
    }

    fn clean_up(&mut self) -> Outcome {
        self.bench.transcript.step("The controller's objects are deleted, and creation comes back");
        self.goal("the reports are deleted", |run| probes::delete_reports(run.bench))?;
        self.goal("creation works again", |run| probes::create(run.bench))?;
        self.compare_hashes()
    }

    fn alarm(&mut self) -> Outcome {
        self.bench.transcript.step("Updates exhaust the reserve, and the alarm comes and goes");
        let revision = probes::revision(&self.bench.etcd)?;
        self.goal("the deleted reports are compacted", |run| {
            probes::compacted_past(&run.bench.etcd, revision)
        })?;
        self.fill()?;
        let updates = self.write_until_full(|bench| probes::rewrite(bench, 0))?;
        self.retry(SOON, |run| probes::require(probes::has_alarm(&run.bench.etcd)?, "no alarm"))?;
        self.note(&format!("updates are refused after {updates} more"))?;
        self.goal_within(HISTORY_LIMIT, "etcd compacts by itself", |run| {
            probes::compacted_by_etcd(&run.bench.etcd)
        })?;
        // The first compaction may precede the updates that raised the alarm.
        self.goal("the alarm is gone", |run| probes::healthy(&run.bench.etcd))?;
        let revision = probes::revision(&self.bench.etcd)?;
        self.goal("all nodes renew their leases", |run| probes::leases_renewed(&run.bench.etcd, revision))
    }

    fn fill(&mut self) -> Outcome {
        let count = self.write_until_full(probes::create)?;
        self.note(&format!("creation is refused after {count} reports"))
    }

    /// Repeats a write until it is refused for lack of space. Returns the number of accepted writes.
    fn write_until_full(&self, write: impl Fn(&Bench) -> Outcome) -> Outcome<usize> {
        for count in 0..2 * (QUOTA_MIB << 20) / probes::REPORT_BYTES {
            if wait::until("a write", SOON, || Ok(probes::is_full(write(self.bench))?))? {
                return Ok(count);
            }
        }
        fail("the store has accepted twice its quota")
    }

    fn compare_hashes(&mut self) -> Outcome {
        self.goal("HashKV equals that of the Go member without a quota", |run| {
            let [ours, theirs] = probes::hashes([&run.bench.etcd, &run.witness])?;
            // A retry could hide a difference, once the differing revisions are compacted.
            run.bench.transcript.check_equal("the hashes are equal", &ours, &theirs);
            probes::require(ours == theirs, "the hashes differ")
        })
    }

    fn goal(&mut self, goal: &str, probe: impl FnMut(&mut Self) -> Outcome) -> Outcome {
        // Go's etcd misses most goals. Its limit covers two lease renewals and four compactions.
        let secs = if self.subject == Subject::Go { 20 } else { 180 };
        self.goal_within(Duration::from_secs(secs), goal, probe)
    }

    /// Waits for a goal and adds the result to the timeline. Fails if Kelson misses the goal.
    fn goal_within(
        &mut self,
        limit: Duration,
        goal: &str,
        probe: impl FnMut(&mut Self) -> Outcome,
    ) -> Outcome {
        let reached = self.retry(limit, probe);
        self.note(&match &reached {
            Ok(()) => format!("yes  {goal}"),
            Err(error) => format!("NO   {goal}: {:.200}", error.to_string().replace('\n', " ")),
        })?;
        if self.subject == Subject::Go {
            return Ok(());
        }
        self.bench.transcript.check(goal, reached.is_ok());
        reached
    }

    /// Repeats a probe until it succeeds. Returns its last error after `limit`.
    fn retry(&mut self, limit: Duration, mut probe: impl FnMut(&mut Self) -> Outcome) -> Outcome {
        let started = Instant::now();
        loop {
            self.bench.control_plane_mut()?.restart_exited_controllers()?;
            let outcome = probe(self);
            if outcome.is_ok() || started.elapsed() > limit {
                return outcome;
            }
            wait::pause(POLL)?;
        }
    }

    fn note(&mut self, event: &str) -> Outcome {
        let status = probes::status(&self.bench.etcd)?;
        let [used, file] =
            ["dbSizeInUse", "dbSize"].map(|size| status[size].as_f64().unwrap_or(0.0) / f64::from(1 << 20));
        let alarm = if probes::has_alarm(&self.bench.etcd)? { "NOSPACE" } else { "-" };
        let secs = self.started.elapsed().as_secs();
        self.timeline.push(format!("{secs:3} s {used:11.1} {file:7.1}  {alarm:7}  {event}"));
        Ok(())
    }
}
