//! Runs short commands and polls for conditions.

use std::process::{Command, Stdio};
use std::time::Duration;

use support::failure::{During, Outcome, ensure};
use support::wait::Wait;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct Output {
    /// The exit code, or -1 if a signal killed the process.
    pub code: i32,
    pub stdout: String,
    /// Stdout followed by stderr.
    pub text: String,
}

impl Output {
    pub fn is_ok(&self) -> bool {
        self.code == 0
    }

    /// Returns a text such as `exit code 0`.
    pub fn exit(&self) -> String {
        format!("exit code {}", self.code)
    }

    /// Returns the last line of stdout.
    pub fn line(&self) -> String {
        self.stdout.trim().lines().last().unwrap_or_default().to_owned()
    }
}

pub fn run(command: &mut Command) -> Outcome<Output> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.during(format!("start {}", command.get_program().display()))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let text = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    Ok(Output { code: output.status.code().unwrap_or(-1), stdout, text })
}

/// Runs a command and returns its output. Fails unless the exit code is 0.
pub fn succeed(command: &mut Command) -> Outcome<String> {
    let ran = run(command)?;
    ensure!(ran.is_ok(), "{command:?} ended with {}: {}", ran.code, ran.text);
    Ok(ran.text)
}

/// Polls until `check` returns a value or an error. Use a generous `limit`: the machine may be busy.
pub fn wait_until<T>(goal: &str, limit: Duration, check: impl FnMut() -> Outcome<Option<T>>) -> Outcome<T> {
    Wait::up_to(limit).every(POLL_INTERVAL).until(goal, check)
}
