//! The members of a scenario: each has the faults of `faults.c`, and counts as ready once it accepts a write.

use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;

use support::cluster;
use support::failure::{During, OrFail, Outcome, fail};
use support::wait::Wait;

use crate::{Site, gateway};

/// The slowest event, the end of "slow disk", takes a minute.
pub const WAIT: Wait = support::member::WAIT.every(Duration::from_millis(500));

/// Names the directory in which files switch the faults on.
const FAULTS: &str = "OUTAGE_FAULTS";

pub struct Member {
    pub site: Site,
    base: support::member::Member,
}

impl Deref for Member {
    type Target = support::member::Member;

    fn deref(&self) -> &Self::Target {
        &self.base
    }
}

impl DerefMut for Member {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.base
    }
}

pub struct Printed {
    pub stdout: String,
    pub stderr: String,
}

/// Returns the members of a new cluster, not yet started.
pub fn plan<const N: usize>(site: &Site) -> Outcome<[Member; N]> {
    let members = cluster::plan::<N>(&site.programs, &site.dir)?;
    let initial = cluster::initial(&members);
    Ok(members.map(|mut base| {
        let dir = base.dir.clone();
        base.variable("LD_PRELOAD", &site.fault_library).variable(FAULTS, dir);
        base.initial_cluster = Some(initial.clone());
        Member { site: site.clone(), base }
    }))
}

pub fn initial_cluster<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    format!("--initial-cluster={}", cluster::initial(members.into_iter().map(Deref::deref)))
}

pub fn endpoints_flag<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    cluster::endpoints_flag(members.into_iter().map(Deref::deref))
}

/// Starts the members, and waits until each accepts a write.
pub fn start_all(members: &mut [Member]) -> Outcome {
    members.iter_mut().try_for_each(|member| member.start())?;
    members.iter_mut().try_for_each(Member::wait_for_write)
}

/// Returns a running cluster, with `flags` on every member.
pub fn cluster<const N: usize>(site: &Site, flags: &[&str]) -> Outcome<[Member; N]> {
    let mut members = plan(site)?;
    for member in &mut members {
        member.flags.extend(flags.iter().map(ToString::to_string));
    }
    start_all(&mut members)?;
    Ok(members)
}

impl Member {
    pub fn flag(&mut self, flag: impl Into<String>) -> &mut Member {
        self.base.flag(flag);
        self
    }

    /// Turns the automatic repair off from the next start on. Go's etcd ignores the variable.
    pub fn without_repair(&mut self) -> &mut Member {
        self.variable("ETCD_AUTO_REPAIR", "false");
        self
    }

    /// Starts the member, and waits until it accepts a write.
    pub fn serve(&mut self) -> Outcome {
        self.start()?;
        self.wait_for_write()
    }

    pub fn wait_for_write(&mut self) -> Outcome {
        let url = self.client_url;
        self.process()?.wait_until("a write", WAIT, |_| gateway::can_write(url))
    }

    /// Starts a member that the cluster has just added, and waits until it has published its name.
    pub fn join(&mut self) -> Outcome {
        self.flag("--initial-cluster-state=existing");
        // The new member may ask a follower that has not applied the addition yet.
        let mut start = || self.start().and_then(|()| self.wait_for_log("published local member"));
        start().or_else(|_| start())
    }

    /// Returns the default directory of the log.
    pub fn wal_dir(&self) -> PathBuf {
        self.data_dir.join("member/wal")
    }

    /// Returns the body of a page such as `/metrics`, whatever its status.
    pub fn page(&self, path: &str) -> Outcome<String> {
        Ok(self.http("GET", path, "")?.text())
    }

    /// Switches on one of the faults of `faults.c`.
    pub fn inject(&self, fault: &str) -> Outcome {
        Ok(fs::write(self.dir.join(fault), "")?)
    }

    pub fn repair(&self, fault: &str) -> Outcome {
        Ok(fs::remove_file(self.dir.join(fault))?)
    }

    /// Runs `etcdctl` or `etcdutl` in this member's directory. Retries the refusals of a cluster that has just
    /// started or is electing a leader.
    pub fn run(&self, line: &str) -> Outcome<Printed> {
        const TEMPORARY: [&str; 4] =
            ["unhealthy cluster", "leader", "request timed out", "not enough started"];
        // A command that has timed out may have taken effect, so that its retry fails.
        const DONE: [&str; 3] = ["member not found", "Peer URLs already exists", "has been compacted"];
        let mut has_timed_out = false;
        let mut words = line.split_whitespace();
        let tool =
            if words.next() == Some("etcdutl") { &self.programs.etcdutl } else { &self.programs.etcdctl };
        let mut command = self.command_of(tool);
        command.args(words).env_remove(FAULTS).env("ETCDCTL_DIAL_TIMEOUT", "60s");
        // etcdctl rejects a variable beside its flag.
        if !line.contains("--command-timeout") {
            command.env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        }
        if !line.contains("--endpoints") {
            command.env("ETCDCTL_ENDPOINTS", self.client_url.to_string());
        }
        WAIT.every(Duration::from_secs(2)).until(line, || {
            let output = command.output().during(line)?;
            let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
            has_timed_out |= stderr.contains("request timed out");
            if output.status.success() || (has_timed_out && DONE.iter().any(|text| stderr.contains(text))) {
                Ok(Some(Printed { stdout, stderr }))
            } else if TEMPORARY.iter().any(|text| stderr.contains(text)) {
                Ok(None)
            } else {
                fail(format!("{line}: {stderr}"))
            }
        })
    }

    /// Looks up the id of `other` in this member's list.
    pub fn id_of(&self, other: &Member) -> Outcome<String> {
        let list = self.run("etcdctl member list")?.stdout;
        let line = list.lines().find(|line| line.contains(&other.peer_url.to_string()));
        let (id, _) =
            line.and_then(|line| line.split_once(',')).or_fail(format!("{} is not in {list}", other.name))?;
        Ok(id.to_owned())
    }
}
