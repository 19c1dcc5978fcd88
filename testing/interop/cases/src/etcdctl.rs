//! Runs the etcdctl cases. The reference is Go's etcdctl against Go's server. It is compared with our etcdctl
//! against Go's server, and with Go's etcdctl against our server.

use support::cluster::{self, endpoints_flag};
use support::failure::{During, Failure, OrFail, Outcome, fail};
use support::member::{Member, Programs, Url, WAIT};
use tempfile::TempDir;

use crate::case::Step;
use crate::cluster::{align_leader_and_term, free_urls, ids, plan};
use crate::run::Runner;
use crate::transcript::{Run, Tally, Transcript, compare};
use crate::{Options, cases, http_proxy, invocations};

const CLUSTER_SIZE: usize = 3;
/// The number of additional members that cases may add.
const SPARE: usize = 2;

/// Runs the single-member cases.
pub fn run(options: &Options) -> Outcome<Tally> {
    compare_all(options, &cases("etcdctl")?, 1, 0)
}

/// Runs the three-member cases.
pub fn run_cluster(options: &Options) -> Outcome<Tally> {
    compare_all(options, &cases("etcdctl-cluster")?, CLUSTER_SIZE, SPARE)
}

fn compare_all(options: &Options, steps: &[Step], size: usize, spare: usize) -> Outcome<Tally> {
    let (urls, dead) = (free_urls(size + spare)?, Url::free()?);
    let (theirs, ours) = (&options.theirs, &options.ours);
    let pass = |title: &str, tool: &Programs, servers: &Programs| -> Outcome<Run> {
        let folder = TempDir::new()?;
        let members = plan(servers, theirs, &urls, folder.path())?;
        let mut pass = Pass::start(members, tool, size, dead, &folder).during(title)?;
        let transcripts = pass.run(steps).during(title)?;
        Ok(Run { title: title.to_owned(), transcripts })
    };
    let expected = pass("etcd's etcdctl at etcd", theirs, theirs)?;
    let mut total = Tally::default();
    let actual = pass("our etcdctl at etcd", ours, theirs)?;
    let invocations = invocations(steps);
    total += compare("etcdctl", &invocations, |case| options.is_chosen(case), &expected, &actual);
    let actual = pass("etcd's etcdctl at our etcd", theirs, ours)?;
    total += compare("etcdctl", &invocations, |case| options.is_chosen(case), &expected, &actual);
    Ok(total)
}

pub struct Pass {
    pub runner: Runner,
    members: Vec<Member>,
    /// The current members, as indexes into `members`.
    joined: Vec<usize>,
}

impl Pass {
    /// Starts the cluster and defines the variables of the cases:
    /// - `$E0`, `$P0`, `$M0`: the endpoint, peer URL and id of member 0, and so on.
    /// - `$ENDPOINT`, `$PORT`, `$PROXY`: `$E0`, its port, and an HTTP proxy in front of it.
    /// - `$ALL`: the endpoints of the initial members.
    /// - `$DEAD`: an address without a listener.
    /// - `$CR`, `$LF`: line breaks.
    pub fn start(
        mut members: Vec<Member>,
        tool: &Programs,
        size: usize,
        dead: Url,
        folder: &TempDir,
    ) -> Outcome<Pass> {
        cluster::start(&mut members[..size])?;
        let mut runner = Runner::new(&tool.etcdctl, folder.path(), without_logs);
        for (n, member) in members.iter().enumerate() {
            runner.name(&format!("E{n}"), &member.client_url.address.to_string());
            runner.name(&format!("P{n}"), &member.peer_url.to_string());
        }
        let endpoint = members[0].client_url.address.to_string();
        runner.name("ENDPOINT", &endpoint);
        runner.env("ETCDCTL_ENDPOINTS", &endpoint);
        let all: Vec<String> = members[..size].iter().map(|it| it.client_url.address.to_string()).collect();
        runner.name("ALL", &all.join(","));
        runner.name("DEAD", &dead.address.to_string());
        runner.name("PORT", &members[0].client_url.port().to_string());
        runner.name("PROXY", &http_proxy::start(endpoint)?.to_string());
        runner.name("CR", "\r");
        runner.name("LF", "\n");
        if size > 1 {
            align_leader_and_term(&members[..size])?;
            for (n, id) in ids(&members[..size])?.iter().enumerate() {
                runner.name(&format!("M{n}"), id);
            }
        }
        Ok(Pass { runner, members, joined: (0..size).collect() })
    }

    pub fn run(&mut self, steps: &[Step]) -> Outcome<Vec<Transcript>> {
        let mut transcripts = Vec::new();
        for step in steps {
            match step {
                Step::Invoke(case) => {
                    let transcript =
                        self.runner.run(case).map_err(|error| self.explain(error.0, &transcripts))?;
                    transcripts.push(transcript);
                }
                Step::Act { place, words } => self.act(words).during(place)?,
            }
        }
        Ok(transcripts)
    }

    /// Adds the last results and the first member's log to an error, because an earlier step may have caused it.
    fn explain(&self, mut error: String, transcripts: &[Transcript]) -> Failure {
        for Transcript { stdout, stderr, code } in &transcripts[transcripts.len().saturating_sub(5)..] {
            error += &format!("\nearlier: exit code {code}, stdout {stdout:?}, stderr {stderr:?}");
        }
        self.members[0].failure(error)
    }

    /// Executes an `@` line.
    ///
    /// | step | action |
    /// |---|---|
    /// | `@ start N` | starts a member that was added or was stopped |
    /// | `@ stop N` | stops it |
    /// | `@ forget N` | stops it, deletes its data, and omits it from later `--initial-cluster` values |
    /// | `@ leader N` | waits until all running members report it as the leader |
    fn act(&mut self, words: &[String]) -> Outcome {
        let [verb, number] = words else { return fail("a step has two words") };
        let n: usize = number.parse().during(number)?;
        self.members.get(n).or_fail("no such member")?;
        match verb.as_str() {
            "start" => {
                if !self.joined.contains(&n) {
                    self.joined.push(n);
                }
                let initial = cluster::initial(self.joined.iter().map(|&n| &self.members[n]));
                self.members[n].initial_cluster = Some(initial);
                self.members[n].flag("--initial-cluster-state=existing").start()?;
                self.members[n].wait_until_ready()
            }
            "stop" => self.stop(n),
            "forget" => {
                self.joined.retain(|&joined| joined != n);
                self.stop(n)?;
                if self.members[n].data_dir.exists() { self.members[n].wipe() } else { Ok(()) }
            }
            "leader" => self.wait_for_leader(n),
            unknown => fail(format!("no step {unknown:?}")),
        }
    }

    fn stop(&mut self, n: usize) -> Outcome {
        if self.members[n].pid().is_some() { self.members[n].terminate().map(drop) } else { Ok(()) }
    }

    fn wait_for_leader(&self, n: usize) -> Outcome {
        let (leader, running) =
            (&self.members[n], self.members.iter().filter(|member| member.pid().is_some()));
        let endpoints = endpoints_flag(running);
        WAIT.until_ok(|| {
            let id = leader.etcdctl_json(&["endpoint", "status"])?[0]["Status"]["header"]["member_id"].take();
            let all = leader.etcdctl_json(&[&endpoints, "endpoint", "status"])?;
            let agree = all.as_array().is_some_and(|all| all.iter().all(|it| it["Status"]["leader"] == id));
            if agree { Ok(()) } else { fail(format!("not all members follow {id}: {all}")) }
        })
    }
}

/// Removes lines that are not compared: JSON logs of Go's client, `stty` errors about a missing terminal, and
/// progress bars.
fn without_logs(text: &str) -> String {
    let is_noise = |line: &&str| {
        line.starts_with("{\"level\":") || line.starts_with("stty: ") || line.trim_end().ends_with(" p/s")
    };
    text.split_inclusive('\n').filter(|line| !is_noise(line)).collect()
}
