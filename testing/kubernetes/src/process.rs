//! Starts and stops child processes, and runs short commands with a timeout.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use support::failure::{During, Outcome, ensure, fail};
use support::log::Capture;
use support::process::{Process, Signal};

use crate::wait;

/// Time limit for a process to exit after SIGTERM, and for [`must`].
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Starts a long-running program and appends its output to `<logs>/<name>.log`.
pub fn start(name: &str, logs: &Path, command: &mut Command) -> Outcome<Process> {
    // In its own process group the program does not receive ctrl-C, so we can stop the programs in order.
    command.process_group(0);
    Process::start(name, command, &logs.join(format!("{name}.log")), Capture::AppendAll)
}

/// Returns the exit status as text, or an error while the process runs.
pub fn exit_text(process: &mut Process) -> Result<String, String> {
    let status = process.exit_status()?.ok_or_else(|| format!("{} is still running", process.name))?;
    Ok(status.to_string())
}

/// Sends SIGTERM and returns the exit status as text. Ctrl-C interrupts the wait.
pub fn stop(process: &mut Process) -> Outcome<String> {
    process.signal(Signal::TERM)?;
    wait::until(&format!("{} exits", process.name), STOP_LIMIT, || exit_text(process))
}

/// The output and result of a finished command.
pub struct Ran {
    pub success: bool,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl Ran {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Returns stdout, or an error with stderr if the command failed.
    pub fn must(self, what: &str) -> Outcome<Vec<u8>> {
        ensure!(self.success, "{what}: {}", self.stderr.trim());
        Ok(self.stdout)
    }
}

/// Runs a command with `input` on stdin. Kills it and fails after `limit`.
pub fn run(command: &mut Command, input: Option<&[u8]>, limit: Duration) -> Outcome<Ran> {
    command.stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() });
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let program = command.get_program().to_string_lossy().into_owned();
    let mut child = command.spawn().during(format!("start {program}"))?;
    let stdin = child.stdin.take();
    let (mut out, mut err) = (child.stdout.take(), child.stderr.take());
    std::thread::scope(|scope| {
        let reader = scope.spawn(move || read_all(out.as_mut()));
        let error_reader = scope.spawn(move || read_all(err.as_mut()));
        if let (Some(mut stdin), Some(input)) = (stdin, input) {
            // The write fails if the program exits early; its exit status reports the cause.
            let _ = stdin.write_all(input);
        }
        let started = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait().during(&program)? {
                break status;
            }
            if wait::interrupted() || started.elapsed() > limit {
                let _ = child.kill();
                let _ = child.wait();
                ensure!(!wait::interrupted(), "interrupted");
                return fail(format!("{program}: not done within {} s", limit.as_secs()));
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        let stdout = reader.join().unwrap_or_default();
        let stderr = String::from_utf8_lossy(&error_reader.join().unwrap_or_default()).into_owned();
        Ok(Ran { success: status.success(), stdout, stderr })
    })
}

/// Runs a program that must succeed.
pub fn must(program: &str, arguments: &[&str]) -> Outcome {
    run(Command::new(program).args(arguments), None, STOP_LIMIT)?.must(program).map(drop)
}

fn read_all(source: Option<&mut impl std::io::Read>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(source) = source {
        let _ = source.read_to_end(&mut bytes);
    }
    bytes
}
