//! The file that captures the output of a child process.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Which output goes to the log, and whether the output of earlier runs is kept.
#[derive(Clone, Copy, Debug)]
pub enum Capture {
    /// Truncates the log and writes stderr to it.
    Stderr,
    /// Appends stderr.
    AppendStderr,
    /// Appends stdout and stderr.
    Append,
    /// Appends the command line, then stdout and stderr.
    AppendAll,
}

pub struct Log {
    path: PathBuf,
    /// The offset at which the output of the current run begins.
    run_start: usize,
}

impl Log {
    /// Redirects the output of `command` to `path`. Connects its other standard streams to `/dev/null`.
    pub fn attach(command: &mut Command, path: &Path, capture: Capture) -> io::Result<Log> {
        let append = || File::options().create(true).append(true).open(path);
        let (stdout, file) = match capture {
            Capture::Stderr => (Stdio::null(), File::create(path)?),
            Capture::AppendStderr => (Stdio::null(), append()?),
            Capture::Append => (append()?.into(), append()?),
            Capture::AppendAll => {
                let mut file = append()?;
                file.write_all(format!("---- {command:?}\n").as_bytes())?;
                (file.try_clone()?.into(), file)
            }
        };
        let run_start = file.metadata()?.len() as usize;
        command.stdin(Stdio::null()).stdout(stdout).stderr(file);
        Ok(Log { path: path.to_owned(), run_start })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the whole log, including earlier runs. An unreadable file counts as empty.
    pub fn text(&self) -> String {
        self.text_from(0)
    }

    /// Returns the output of the current run only.
    pub fn current_run(&self) -> String {
        self.text_from(self.run_start)
    }

    /// Returns the last `count` lines.
    pub fn tail(&self, count: usize) -> String {
        let text = self.text();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    fn text_from(&self, offset: usize) -> String {
        let bytes = fs::read(&self.path).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(offset..).unwrap_or_default()).into_owned()
    }
}
