//! Starts and stops members, injects their faults, and runs the tools against them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use support::failure::{During, Outcome, fail};
use support::log::Capture;
use support::member::MemberFlags;
use support::ports;
use support::process::Process;
use support::wait::Wait;

use crate::{Site, http};

/// The slowest event, the end of "slow disk", takes a minute.
pub const WAIT: Wait = Wait::up_to(Duration::from_secs(180)).every(Duration::from_millis(500));

pub struct Member {
    pub site: Site,
    pub name: &'static str,
    /// Holds the data directory, the log and the files that switch faults on.
    pub dir: PathBuf,
    pub port: u16,
    pub peer_url: String,
    /// Flags for the next start. Later ones override earlier ones.
    pub flags: Vec<String>,
    /// If not empty, a command line that each start appends the program to.
    pub launcher: Vec<String>,
    process: Option<Process>,
}

pub struct Printed {
    pub stdout: String,
    pub stderr: String,
}

/// Returns the members of a new cluster, not yet started.
pub fn plan<const N: usize>(site: &Site, peer_scheme: &str) -> Outcome<[Member; N]> {
    let (client_ports, peer_ports) = (ports::free(N)?, ports::free(N)?);
    let mut members: [Member; N] = std::array::from_fn(|n| {
        let name = ["a", "b", "c"][n];
        let (dir, peer_url) = (site.dir.join(name), format!("{peer_scheme}://127.0.0.1:{}", peer_ports[n]));
        Member {
            site: site.clone(),
            name,
            dir,
            port: client_ports[n],
            peer_url,
            flags: vec![],
            launcher: vec![],
            process: None,
        }
    });
    let cluster = initial_cluster(&members);
    for member in &mut members {
        fs::create_dir_all(&member.dir)?;
        member.flag(&cluster);
    }
    Ok(members)
}

pub fn initial_cluster<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let entries = members.into_iter().map(|member| format!("{}={}", member.name, member.peer_url));
    format!("--initial-cluster={}", entries.collect::<Vec<_>>().join(","))
}

/// Starts the members, and waits until each accepts a write.
pub fn start_all(members: &mut [Member]) -> Outcome {
    members.iter_mut().try_for_each(Member::start)?;
    members.iter_mut().try_for_each(Member::wait_for_write)
}

/// Returns a running cluster, with `flags` on every member.
pub fn cluster<const N: usize>(site: &Site, flags: &[&str]) -> Outcome<[Member; N]> {
    let mut members = plan(site, "http")?;
    for member in &mut members {
        member.flags.extend(flags.iter().map(ToString::to_string));
    }
    start_all(&mut members)?;
    Ok(members)
}

impl Member {
    pub fn flag(&mut self, flag: impl Into<String>) -> &mut Member {
        self.flags.push(flag.into());
        self
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn client_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the member was started")
    }

    /// Kills the member if it runs, and starts it.
    pub fn start(&mut self) -> Outcome {
        self.kill();
        let (data_dir, client_url) = (&self.data_dir(), &self.client_url());
        let basic = MemberFlags { name: self.name, data_dir, client_url, peer_url: &self.peer_url };
        let mut command = self.etcd_command();
        command.args(basic.to_args()).args(&self.flags).current_dir(&self.dir).env_clear();
        command.env("LD_PRELOAD", &self.site.fault_library).env("OUTAGE_FAULTS", &self.dir);
        self.process =
            Some(Process::start(self.name, &mut command, &self.dir.join("log"), Capture::AppendStderr)?);
        Ok(())
    }

    fn etcd_command(&self) -> Command {
        let etcd = self.site.programs.join("etcd");
        let [launcher, arguments @ ..] = &self.launcher[..] else { return Command::new(etcd) };
        let mut command = Command::new(launcher);
        command.args(arguments).arg(etcd);
        command
    }

    /// Starts the member, and waits until it accepts a write.
    pub fn serve(&mut self) -> Outcome {
        self.start()?;
        self.wait_for_write()
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the member and deletes its data.
    pub fn wipe(&mut self) -> Outcome {
        self.kill();
        Ok(fs::remove_dir_all(self.data_dir())?)
    }

    pub fn wait_for_write(&mut self) -> Outcome {
        let port = self.port;
        self.process().wait_until("a write", WAIT, |_| http::can_write(port))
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
        let mut command = Command::new(self.site.programs.join(words.next().unwrap_or_default()));
        command.args(words).current_dir(&self.dir).env_clear().env("LD_PRELOAD", &self.site.fault_library);
        command.env("ETCDCTL_DIAL_TIMEOUT", "60s");
        // etcdctl rejects a variable beside its flag.
        if !line.contains("--command-timeout") {
            command.env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        }
        if !line.contains("--endpoints") {
            command.env("ETCDCTL_ENDPOINTS", self.client_url());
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
        match list.lines().find(|line| line.contains(&other.peer_url)).and_then(|line| line.split_once(',')) {
            Some((id, _)) => Ok(id.to_owned()),
            None => fail(format!("{} is not in {list}", other.name)),
        }
    }
}
