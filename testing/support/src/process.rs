//! Starts a long-running program such as `etcd`, waits until it is ready, and stops it. Also runs short commands.

use std::fmt::Display;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::failure::{During, Failure, Outcome, fail};
use crate::log::{Capture, Log};
use crate::wait::Wait;

/// The number of log lines that an error quotes.
const TAIL_LINES: usize = 30;

/// A child process and its log. Dropping it kills the process.
pub struct Process {
    /// Identifies the process in error messages.
    pub name: String,
    pub log: Log,
    child: Child,
    /// Set once the child is reaped. Its pid may then belong to another process.
    status: Option<ExitStatus>,
}

impl Process {
    /// Starts `command` without waiting for it to be ready.
    pub fn start(
        name: impl Display,
        command: &mut Command,
        log: &Path,
        capture: Capture,
    ) -> Outcome<Process> {
        let log = Log::attach(command, log, capture).during(log.display())?;
        let child = command.spawn().during(format!("start {}", command.get_program().display()))?;
        Ok(Process { name: name.to_string(), log, child, status: None })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Polls until `holds` returns true. Fails with the end of the log if the process exits first or time runs out.
    pub fn wait_until(&mut self, goal: &str, wait: Wait, mut holds: impl FnMut(&Log) -> bool) -> Outcome {
        wait.until(goal, || match self.exit_status()? {
            Some(status) => fail(format!("ended with {status}")),
            None => Ok(holds(&self.log).then_some(())),
        })
        .map_err(|error| self.failure(error))
    }

    /// Returns `None` while the process runs. Does not block.
    pub fn exit_status(&mut self) -> Outcome<Option<ExitStatus>> {
        self.status = self.child.try_wait().during(&self.name)?;
        Ok(self.status)
    }

    /// Returns an error if the process has exited.
    pub fn ensure_running(&mut self) -> Result<(), String> {
        self.exit_status()?.map_or(Ok(()), |status| Err(format!("{} ended with {status}", self.name)))
    }

    pub fn wait_for_exit(&mut self, wait: Wait) -> Outcome<ExitStatus> {
        wait.until("exit", || self.exit_status()).map_err(|error| self.failure(error))
    }

    /// Sends `signal`. Does nothing if the process is known to have exited.
    pub fn signal(&self, signal: Signal) -> Outcome {
        if self.status.is_some() {
            return Ok(());
        }
        kill_process(Pid::from_child(&self.child), signal).during(format!("signal {}", self.name))
    }

    /// Sends `signal` and waits for the exit, without a time limit.
    pub fn stop(&mut self, signal: Signal) -> Outcome<ExitStatus> {
        self.signal(signal)?;
        let status = self.child.wait().during(format!("wait for {}", self.name))?;
        Ok(*self.status.insert(status))
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) -> Outcome {
        self.stop(Signal::KILL).map(drop)
    }

    /// Returns an error with the name of the process, `problem` and the end of the log.
    pub fn failure(&self, problem: impl Display) -> Failure {
        Failure(format!("{}: {problem}; its log:\n{}", self.name, self.log.tail(TAIL_LINES)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// Runs a command to its end. Returns its stdout, or fails with its stderr.
pub fn output(command: &mut Command) -> Outcome<String> {
    let output = command.output().during(format!("start {}", command.get_program().display()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => fail(String::from_utf8_lossy(&output.stderr)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const WAIT: Wait = Wait::up_to(Duration::from_secs(60));

    fn shell(dir: &Path, script: &str) -> Process {
        Process::start("sh", Command::new("sh").args(["-c", script]), &dir.join("log"), Capture::AppendStderr)
            .unwrap()
    }

    #[test]
    fn an_early_exit_is_reported_with_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = shell(dir.path(), "echo broken >&2; exit 3");
        let Failure(error) = process.wait_until("ready", WAIT, |_| false).unwrap_err();
        assert_eq!(error, "sh: ended with exit status: 3; its log:\nbroken");
        assert_eq!(process.stop(Signal::TERM).unwrap().code(), Some(3));
    }

    #[test]
    fn output_of_an_earlier_run_does_not_count_as_ready() {
        let dir = tempfile::tempdir().unwrap();
        let is_ready = |log: &Log| log.current_run().contains("ready");
        shell(dir.path(), "echo ready >&2; exec sleep 100").wait_until("ready", WAIT, is_ready).unwrap();
        let mut second = shell(dir.path(), "exec sleep 100");
        let Failure(error) = second.wait_until("ready", Wait::up_to(Duration::ZERO), is_ready).unwrap_err();
        assert!(error.contains("timed out"), "{error}");
    }
}
