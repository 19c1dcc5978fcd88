//! A container with a root shell, in which exported variables persist between scripts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::failure::{Failure, OrFail, Outcome, ensure, fail};

use crate::machine::Machine;
use crate::options::Options;
use crate::shell::{Output, succeed, wait_until};

const WAIT_LIMIT: Duration = Duration::from_secs(90);

/// Runs the script `$1`. Its output goes through a file, because a background process would keep a pipe open.
const SHELL: &str = r#"cd /root
output=$(mktemp)
timeout 180 bash -euo pipefail -c '. ./.variables; eval "$0"; export -p > /root/.variables' "$1" > $output 2>&1
code=$?
cat $output
exit $code"#;

pub struct Host {
    pub name: &'static str,
    machine: Machine,
}

impl Host {
    /// Boots a machine that has our programs and a copy of `deploy/`, but no user `etcd`.
    pub fn boot(options: &Options, name: &'static str) -> Outcome<Host> {
        let machine = Machine::boot(&options.ours, |root| {
            fs::create_dir(root.join("root"))
                .and_then(|()| fs::write(root.join("root/.variables"), ""))
                .map_err(Failure::from)
        })?;
        let host = Host { name, machine };
        host.receive(&options.root.join("deploy"), "deploy")?;
        host.run("sed -i /^etcd:/d /etc/passwd /etc/group")?;
        Ok(host)
    }

    /// Returns the path, outside the container, of a file in the shell's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.machine.root().join("root").join(name)
    }

    /// Copies a file or folder into the shell's directory.
    pub fn receive(&self, source: &Path, name: &str) -> Outcome {
        succeed(Command::new("cp").arg("-rLT").arg(source).arg(self.path(name))).map(drop)
    }

    /// Links this host's `eth0` to the bridge `lan` of `hub`.
    pub fn connect(&self, hub: &Host, address: &str) -> Outcome {
        let pid =
            |host: &Host| host.machine.leader().map(|pid| pid.to_string()).or_fail("the machine is down");
        let link = ["link", "add", self.name, "type", "veth", "peer", "name", "eth0", "netns", &pid(self)?];
        succeed(Command::new("nsenter").args(["--net", "--target", &pid(hub)?, "ip"]).args(link))?;
        hub.run(&format!("ip link set {} master lan up", self.name))?;
        self.run(&format!("ip address add {address}/24 dev eth0; ip link set eth0 up"))
    }

    /// Runs a script that must succeed.
    pub fn run(&self, script: &str) -> Outcome {
        self.output(script).map(drop)
    }

    /// Runs a script that must succeed, and returns its stdout and stderr.
    pub fn output(&self, script: &str) -> Outcome<String> {
        self.require(script, "success", Output::is_ok)
    }

    /// Runs a script that must succeed and print `text`.
    pub fn prints(&self, script: &str, text: &str) -> Outcome {
        self.require(script, text, |ran| ran.is_ok() && ran.text.contains(text)).map(drop)
    }

    /// Runs a script that must fail and print `error`.
    pub fn fails(&self, script: &str, error: &str) -> Outcome {
        self.require(script, error, |ran| !ran.is_ok() && ran.text.contains(error)).map(drop)
    }

    /// Repeats a script until it succeeds.
    pub fn wait_for(&self, script: &str) -> Outcome {
        self.retry_on(script, &[""])
    }

    /// Repeats a script until it succeeds. Fails at once on output that contains none of `errors`.
    pub fn retry_on(&self, script: &str, errors: &[&str]) -> Outcome {
        let mut last = String::new();
        let outcome = wait_until("success", WAIT_LIMIT, || {
            let ran = self.execute(script)?;
            last.clone_from(&ran.text);
            ensure!(ran.is_ok() || errors.iter().any(|error| last.contains(error)), "unexpected error");
            Ok(ran.is_ok().then_some(()))
        });
        outcome.map_err(|error| Failure(self.report(script, &error.0, &last)))
    }

    fn require(&self, script: &str, wanted: &str, is_good: impl Fn(&Output) -> bool) -> Outcome<String> {
        let ran = self.execute(script)?;
        match is_good(&ran) {
            true => Ok(ran.text),
            false => {
                fail(self.report(script, &format!("exit code {}, wanted {wanted:?}", ran.code), &ran.text))
            }
        }
    }

    fn execute(&self, script: &str) -> Outcome<Output> {
        self.machine.run(&[
            "env",
            "-i",
            "PATH=/usr/local/bin:/usr/sbin:/usr/bin",
            "sh",
            "-c",
            SHELL,
            "sh",
            script,
        ])
    }

    fn report(&self, script: &str, problem: &str, output: &str) -> String {
        let journal = self.machine.run(&["journalctl", "--no-pager", "-o", "cat", "-n", "10", "-u", "etcd"]);
        let journal = journal.map_or_else(String::from, |ran| ran.text);
        format!("{}: {problem}\n{script}\n-- output\n{output}-- journal\n{journal}", self.name)
    }
}
