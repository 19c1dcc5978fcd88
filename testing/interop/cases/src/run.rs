//! Runs one invocation and normalises its output for comparison.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use support::failure::{During, Outcome, fail};

use crate::case::Case;
use crate::end::{End, Method, Trigger, send};
use crate::pty::{self, Pty};
use crate::transcript::Transcript;
use crate::{additions, mask};

/// An invocation that takes longer is considered hung.
const TIMEOUT: Duration = Duration::from_secs(15);
const SLOW_TIMEOUT: Duration = Duration::from_secs(300);

/// The interval at which an invocation's progress is checked.
const POLL: Duration = Duration::from_millis(20);

/// Replaces every non-zero exit code of a `! fails` case.
const FAILED: i32 = 1;

/// How long a `! retry` case is repeated.
const PATIENCE: Duration = Duration::from_secs(60);

/// Normalises the log lines on stderr.
pub type Logs = fn(&str) -> String;

/// The kind of a program's stdin, stdout and stderr.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Streams {
    Pipes,
    Terminal,
}

/// A running program with its stdout and stderr.
type Started = (Child, Receiver<Vec<u8>>, Receiver<Vec<u8>>);

pub struct Runner {
    pub streams: Streams,
    program: PathBuf,
    folder: PathBuf,
    env: Vec<(String, String)>,
    logs: Logs,
    /// The values of `$NAME` variables. They are equal in all runs, so they are not masked.
    names: BTreeMap<String, String>,
    /// Ids that differ from run to run, by their names.
    captured: BTreeMap<String, String>,
}

/// A program's output and exit code before masking.
struct Raw {
    stdout: Vec<u8>,
    stderr: Vec<u8>,
    code: i32,
}

impl Runner {
    /// Creates a runner with `folder` as the program's working directory.
    pub fn new(program: &Path, folder: &Path, logs: Logs) -> Runner {
        let program = program.canonicalize().unwrap_or_else(|_| program.to_owned());
        let folder = folder.to_owned();
        Runner {
            streams: Streams::Pipes,
            program,
            folder,
            env: Vec::new(),
            logs,
            names: BTreeMap::new(),
            captured: BTreeMap::new(),
        }
    }

    pub fn env(&mut self, name: &str, value: &str) {
        self.env.push((name.to_owned(), value.to_owned()));
    }

    pub fn name(&mut self, name: &str, value: &str) {
        self.names.insert(name.to_owned(), value.to_owned());
    }

    pub fn run(&mut self, case: &Case) -> Outcome<Transcript> {
        let start = Instant::now();
        let raw = loop {
            let raw = self.once(case).during(&case.place)?;
            let again = case.retry.as_ref().is_some_and(|text| {
                let output = [&raw.stdout[..], &raw.stderr].concat();
                String::from_utf8_lossy(&output).contains(text) && start.elapsed() < PATIENCE
            });
            if !again {
                break raw;
            }
            std::thread::sleep(Duration::from_millis(100));
        };
        if let Some(name) = &case.capture {
            match mask::first_id(&raw.stdout) {
                Some(id) => drop(self.captured.insert(name.clone(), id)),
                None => {
                    let stderr = String::from_utf8_lossy(&raw.stderr);
                    return fail(format!("{}: no id to capture: {stderr}", case.place));
                }
            }
        }
        if case.code_only || case.fails {
            let code = if case.fails && raw.code != 0 { FAILED } else { raw.code };
            return Ok(Transcript { stdout: String::new(), stderr: String::new(), code });
        }
        let [mut stdout, mut stderr] =
            [&raw.stdout, &raw.stderr].map(|output| additions::without_yaml(&text(output)));
        if case.words.windows(2).any(|pair| pair == ["endpoint", "status"]) {
            stdout = additions::without_condition_fields(&stdout);
            stderr = additions::without_condition_lines(&stderr);
        }
        if stdout.contains("etcdctl check [command]") {
            stdout = additions::without_check_switch(&stdout);
        }
        let names_tool = |output: &&mut String| output.contains("etcdctl") || output.contains("etcdutl");
        for output in [&mut stdout, &mut stderr].into_iter().filter(names_tool) {
            *output = additions::without_own_commands(output);
            if output.contains("  etcdctl snapshot [command]") || output.contains(" help for save\n") {
                *output = additions::without_stored_snapshots(output);
            }
        }
        if raw.code != 0 {
            stderr = additions::without_hints(&stderr);
        }
        let stdout = self.mask(case, &stdout);
        let stderr = self.mask(case, &(self.logs)(&stderr));
        let code = if case.mask_verdict && raw.code == FAILED { 0 } else { raw.code };
        Ok(Transcript { stdout, stderr, code })
    }

    fn once(&self, case: &Case) -> Outcome<Raw> {
        let started = match self.streams {
            Streams::Pipes => self.start_with_pipes(case),
            Streams::Terminal => self.start_on_terminal(case),
        };
        let (mut child, stdout, stderr) = started.during(format!("start {}", self.program.display()))?;
        let stdout = self.read(&mut child, stdout, case)?;
        let code = wait(&mut child)?;
        Ok(Raw { stdout, stderr: stderr.iter().flatten().collect(), code })
    }

    fn start_with_pipes(&self, case: &Case) -> io::Result<Started> {
        let mut command = self.configure(Command::new(&self.program), case);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A program that does not read its input is fine.
            let _unread = stdin.write_all(&case.stdin);
            if case.end.is_some() && !case.stdin.is_empty() {
                std::mem::forget(stdin);
            }
        }
        let stdout = read_in_background(child.stdout.take());
        let stderr = read_in_background(child.stderr.take());
        Ok((child, stdout, stderr))
    }

    /// Stderr gets a terminal of its own, so that the two streams can be compared separately.
    fn start_on_terminal(&self, case: &Case) -> io::Result<Started> {
        let (mut terminal, errors) = (Pty::open()?, Pty::open()?);
        match (case.prompted, &case.end) {
            (true, _) => terminal.answer_prompts(&case.stdin)?,
            (false, Some(_)) => terminal.type_ahead(&case.stdin)?,
            (false, None) => terminal.type_ahead(&[&case.stdin, pty::END_OF_INPUT].concat())?,
        }
        let child =
            self.configure(terminal.command(&self.program)?, case).stderr(errors.stream()?).spawn()?;
        Ok((
            child,
            read_in_background(Some(terminal.into_screen())),
            read_in_background(Some(errors.into_screen())),
        ))
    }

    /// Collects stdout until it closes. Stops the program if the case has an end condition.
    fn read(&self, child: &mut Child, stdout: Receiver<Vec<u8>>, case: &Case) -> Outcome<Vec<u8>> {
        let start = Instant::now();
        let (end, timeout) = (case.end.as_ref(), if case.slow { SLOW_TIMEOUT } else { TIMEOUT });
        let mut out = Vec::new();
        if let Some(end) = end {
            while !self.has_triggered(&end.trigger, &out)? && start.elapsed() < timeout {
                match stdout.recv_timeout(POLL) {
                    Ok(piece) => out.extend(piece),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => break,
                }
            }
            match end.method {
                Method::Killed => child.kill()?,
                Method::Interrupted => send(child, Signal::INT).during("interrupt")?,
                // Dropping the receiver closes the pipe after the program's next write.
                Method::Unread => return Ok(out),
            }
        }
        while let Ok(piece) = stdout.recv_timeout(timeout.saturating_sub(start.elapsed())) {
            out.extend(piece);
        }
        if let Some(End { trigger: Trigger::Lines(lines), method: Method::Killed }) = end {
            out = out.split_inclusive(|&byte| byte == b'\n').take(*lines).flatten().copied().collect();
        }
        Ok(out)
    }

    fn has_triggered(&self, trigger: &Trigger, out: &[u8]) -> Outcome<bool> {
        let lines = |text: &[u8]| text.iter().filter(|&&byte| byte == b'\n').count();
        match trigger {
            Trigger::Lines(count) => Ok(lines(out) >= *count),
            Trigger::Keys { prefix, count } => {
                let words = ["get", "--prefix", "--keys-only", prefix].map(String::from).into();
                let keys = self.once(&Case { words, ..Case::default() })?;
                // Each key is followed by an empty line.
                Ok(lines(&keys.stdout) >= 2 * count)
            }
        }
    }

    fn configure(&self, mut command: Command, case: &Case) -> Command {
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        for (name, value) in &case.env {
            match value.as_str() {
                "-" => command.env_remove(name),
                value => command.env(name, self.substitute(value)),
            };
        }
        command.args(case.words.iter().map(|word| self.substitute(word)));
        command.current_dir(&self.folder);
        command
    }

    /// Expands `$NAME` variables. Longer names go first, so that `$M1` does not match inside `$M10`.
    pub fn substitute(&self, word: &str) -> String {
        let mut word = word.to_owned();
        for (name, value) in self.names.iter().chain(&self.captured).rev() {
            word = word.replace(&format!("${name}"), value);
        }
        word
    }

    fn mask(&self, case: &Case, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, id) in &self.captured {
            text = mask::id(&text, id, name);
        }
        if case.mask_ids {
            text = mask::ids(&text);
        }
        if case.mask_verdict {
            text = mask::verdict(&text);
        }
        text = mask::durations(&text);
        if case.mask_sizes {
            text = mask::sizes(&text);
        }
        if case.mask_numbers {
            text = mask::numbers(&text);
        }
        if case.mask_layout {
            text = mask::layout(&text);
        }
        if case.mask_order {
            text = mask::order(&text);
        }
        text
    }
}

fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.escape_ascii().to_string(),
    }
}

/// Reads `source` on a thread, so that the caller does not block on a program that keeps running.
pub fn read_in_background(source: Option<impl Read + Send + 'static>) -> Receiver<Vec<u8>> {
    let (send, receive) = channel();
    if let Some(mut source) = source {
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(read @ 1..) = source.read(&mut buffer) {
                if send.send(buffer[..read].to_vec()).is_err() {
                    return;
                }
            }
        });
    }
    receive
}

/// Waits for the exit code. As in shells, death by a signal gives 128 plus the signal number.
pub fn wait(child: &mut Child) -> Outcome<i32> {
    let start = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)));
        }
        if start.elapsed() > TIMEOUT {
            child.kill()?;
            child.wait()?;
            return fail(format!("does not end within {TIMEOUT:?}"));
        }
        std::thread::sleep(POLL / 10);
    }
}
