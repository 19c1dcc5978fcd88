//! Runs `etcdctl`, `etcdutl` or a shell to its end, and checks what it printed.

use std::process::{Command, Stdio};

use serde_json::Value;
use support::failure::{During, Outcome, ensure};

pub struct Ran {
    command: String,
    pub is_ok: bool,
    pub stdout: String,
    /// Stdout followed by stderr.
    pub text: String,
}

pub fn run(command: &mut Command) -> Outcome<Ran> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let line = words.map(|word| word.display().to_string()).collect::<Vec<_>>().join(" ");
    let output = command.stdin(Stdio::null()).output().during(&line)?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let text = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.code().is_some() && !text.contains("panicked"), "`{line}` crashed:\n{text}");
    Ok(Ran { command: line, is_ok: output.status.success(), stdout, text })
}

impl Ran {
    pub fn succeeded(self) -> Outcome<Ran> {
        ensure!(self.is_ok, "`{}` failed:\n{}", self.command, self.text);
        Ok(self)
    }

    pub fn failed(self) -> Outcome<Ran> {
        ensure!(!self.is_ok, "`{}` succeeded, but must fail:\n{}", self.command, self.text);
        Ok(self)
    }

    /// Fails unless the output contains `words`.
    pub fn says(self, words: &str) -> Outcome<Ran> {
        ensure!(self.text.contains(words), "`{}` does not say {words:?}:\n{}", self.command, self.text);
        Ok(self)
    }

    /// Fails if the output contains `words`.
    pub fn omits(self, words: &str) -> Outcome<Ran> {
        ensure!(!self.text.contains(words), "`{}` says {words:?}:\n{}", self.command, self.text);
        Ok(self)
    }

    /// Returns the stdout of a command that must succeed.
    pub fn json(self) -> Outcome<Value> {
        let ran = self.succeeded()?;
        serde_json::from_str(&ran.stdout).during(format!("`{}` printed {:?}", ran.command, ran.stdout))
    }
}
