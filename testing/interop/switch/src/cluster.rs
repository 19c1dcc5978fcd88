//! The processes and files of one scenario.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::cluster;
use support::failure::{During, Outcome, fail};
use support::member::{Member, Programs};
use support::process::output;
use support::wait::Wait;
use tempfile::TempDir;

use crate::Builds;
use crate::forms::{self, Start};
use crate::scenarios::Scenario;

pub const WAIT: Wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(200));

/// The pair that etcd writes before the check.
pub const KEY: &str = "before";
pub const VALUE: &str = "written-by-etcd";

pub struct Cluster<'a> {
    pub builds: &'a Builds,
    pub scenario: &'a Scenario,
    pub members: Vec<Member>,
    /// For each member, the start that its settings files describe.
    pub starts: Vec<Start>,
    /// Holds the certificates, and each member's settings, data and log. All programs run in it.
    pub dir: TempDir,
}

impl<'a> Cluster<'a> {
    /// Starts Go's etcd, and writes [`KEY`].
    pub fn start(builds: &'a Builds, pki: &Path, scenario: &'a Scenario) -> Outcome<Cluster<'a>> {
        let mut cluster =
            Cluster { builds, scenario, members: Vec::new(), starts: Vec::new(), dir: tempfile::tempdir()? };
        output(Command::new("cp").arg("-r").arg(pki).arg(cluster.path("pki")))?;
        let extra = scenario.flags.join(" ");
        let scheme = |side: &str| {
            let has_tls =
                ["cert-file", "auto-tls"].iter().any(|name| extra.contains(&format!("--{side}{name}")));
            if has_tls { "https" } else { "http" }
        };
        for n in 0..scenario.members {
            let mut member = Member::new(&format!("m{n}"), &builds.ours, &cluster.path("settings"))?;
            (member.dir, member.log_file) =
                (cluster.dir.path().to_owned(), cluster.path(&format!("m{n}.log")));
            member.data_dir = Path::new(forms::DIR).join(&member.name);
            (member.client_url.scheme, member.peer_url.scheme) = (scheme(""), scheme("peer-"));
            cluster.members.push(member);
            cluster.starts.push(Start::default());
        }
        for n in 0..scenario.members {
            cluster.members[n].initial_cluster = Some(cluster::initial(&cluster.members));
            cluster.add_flags(n, &extra)?;
            cluster.run_theirs(n)?;
        }
        for n in 0..scenario.members {
            cluster.retry(n, &["put", KEY, VALUE])?;
        }
        Ok(cluster)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Changes a member's files. The change takes effect at its next start.
    pub fn add_flags(&mut self, n: usize, flags: &str) -> Outcome {
        self.members[n].flags.extend(flags.split_whitespace().map(str::to_owned));
        let command = self.members[n].command();
        let flags: Vec<String> = command.get_args().map(|flag| flag.display().to_string()).collect();
        self.starts[n] =
            self.scenario.form.write(self.dir.path(), &self.path(&format!("settings/m{n}")), &flags)?;
        Ok(())
    }

    pub fn run_theirs(&mut self, n: usize) -> Outcome {
        self.run(n, &self.builds.theirs(self.scenario.release))
    }

    pub fn run(&mut self, n: usize, programs: &Programs) -> Outcome {
        let (member, start) = (&mut self.members[n], &self.starts[n]);
        member.programs = programs.clone();
        member.start_with(member.command_without_flags().args(&start.arguments).envs(&start.variables))
    }

    pub fn stop(&mut self, n: usize) -> Outcome {
        if self.members[n].pid().is_some() { self.members[n].terminate().map(drop) } else { Ok(()) }
    }

    /// Returns a command for Go's etcdctl, with access to member `n`.
    pub fn etcdctl(&self, n: usize) -> Command {
        let member = &self.members[n];
        let mut command = member.command_of(&self.builds.theirs("3.6").etcdctl);
        command.args(["--command-timeout=3s", "--endpoints", &member.client_url.to_string()]);
        if member.client_url.scheme == "https" {
            command.args(["--insecure-skip-tls-verify", "--cert=pki/root.crt", "--key=pki/root.key"]);
        }
        command
    }

    /// Calls the first member's v2 API with the etcdctl of 3.5.
    pub fn call_v2(&self, arguments: &[&str]) -> Outcome<String> {
        let member = &self.members[0];
        let mut command = member.command_of(&self.builds.theirs("3.5").etcdctl);
        command.env("ETCDCTL_API", "2").args(["--no-sync", "--timeout=30s", "--total-timeout=30s"]);
        output(command.args(["--endpoints", &member.client_url.to_string()]).args(arguments))
    }

    /// Repeats a call of etcdctl until it succeeds.
    pub fn retry(&mut self, n: usize, arguments: &[&str]) -> Outcome<String> {
        self.retry_unless(n, arguments, |_| false)
    }

    /// Repeats a call until it succeeds, the member exits, or `is_final` accepts the error with the member's log.
    pub fn retry_unless(
        &mut self,
        n: usize,
        arguments: &[&str],
        is_final: impl Fn(&str) -> bool,
    ) -> Outcome<String> {
        let mut last = String::new();
        let result: Outcome<String> = WAIT.until(&arguments.join(" "), || {
            let error = match output(self.etcdctl(n).args(arguments)) {
                Ok(stdout) => return Ok(Some(stdout)),
                Err(error) => error,
            };
            let Ok(process) = self.members[n].process() else { return Err(error) };
            let has_ended = process.exit_status()?.is_some();
            last = format!("{error}{}", process.log.current_run());
            if has_ended || is_final(&last) { fail(format!("m{n} does not serve")) } else { Ok(None) }
        });
        result.during(last)
    }
}
