//! Checks how a member reports a trouble: in its log, its metrics, `/readyz` and `etcdctl endpoint status`.

use std::fs;

use serde_json::Value;
use support::failure::{Outcome, fail};
use support::http;

use crate::gateway::Clients;
use crate::member::{Member, WAIT};

/// So many lines must be enough to find the cause and the next command.
const TAIL_LINES: usize = 20;
const INTERVALS_MAX: usize = 5;

/// Parts of the warnings that an overloaded test machine causes. They do not count as lines, unless the condition
/// under test can cause them too.
const OVERLOAD: &[&str] = &["took too long", "request stats"];

/// A condition's type and message.
#[derive(Clone, Copy)]
pub struct Condition(pub &'static str, pub &'static str);

pub const READ_ONLY: Condition = Condition("ReadOnly", "read-only");

impl Condition {
    /// Returns the start of its log line's message, up to the closing quote or to the figures.
    fn logged(self) -> String {
        let has_figures = matches!(self.0, "Reserve" | "HashMismatch" | "Repairing");
        format!(r#""msg":"{}{}"#, self.1, if has_figures { ": " } else { "\"" })
    }
}

pub fn expect_parts(text: &str, parts: &[&str]) -> Outcome {
    match parts.iter().find(|part| !text.contains(**part)) {
        Some(part) => fail(format!("expected {part:?} in:\n{text}")),
        None => Ok(()),
    }
}

/// Returns the numbers of the lines that contain all `parts`.
fn find(log: &str, parts: &[&str]) -> Vec<usize> {
    let lines = log.lines().enumerate();
    lines.filter(|(_, line)| parts.iter().all(|part| line.contains(part))).map(|(n, _)| n).collect()
}

/// Returns the advice in a log line.
pub fn help_of(line: &str) -> Outcome<String> {
    let line: Value = serde_json::from_str(line)?;
    Ok(line["help"].as_str().unwrap_or_default().to_owned())
}

impl Member {
    /// Waits for `count` lines that contain all `parts`, and returns their numbers.
    pub fn wait_for_lines(&mut self, count: usize, parts: &[&str]) -> Outcome<Vec<usize>> {
        let goal = format!("{count} lines with {parts:?}");
        self.process()?.wait_until(&goal, WAIT, |log| find(&log.current_run(), parts).len() >= count)?;
        Ok(find(&self.log(), parts))
    }

    /// Waits until the condition shows in all four places. Its log line must contain `facts`.
    pub fn shows(&mut self, condition: Condition, facts: &[&str]) -> Outcome {
        let Condition(kind, message) = condition;
        let printed = format!("{message} for ");
        self.wait_for_lines(1, &[&[&condition.logged(), kind, r#""since":"#], facts].concat())?;
        self.wait_for_metric(kind, 1)?;
        expect_parts(&self.readyz()?, &[&format!("[!]{kind} {printed}"), "; help: "])?;
        expect_parts(&self.run("etcdctl endpoint status")?.stderr, &[&printed, "; help: "])?;
        let json = self.run("etcdctl endpoint status -w json")?.stdout;
        expect_parts(&json, &[&format!(r#""type":"{kind}","message":"{message}","since":"#)])
    }

    /// Returns the help in the newest log line of the condition.
    pub fn last_help(&mut self, condition: Condition) -> Outcome<String> {
        let lines = self.wait_for_lines(1, &[&condition.logged()])?;
        help_of(self.log().lines().nth(lines[lines.len() - 1]).unwrap_or_default())
    }

    /// Checks that the condition shows and repeats while clients keep trying. Returns its help.
    pub fn suffers(&mut self, condition: Condition, facts: &[&str]) -> Outcome<String> {
        let _clients = Clients::start(self.client_url);
        self.shows(condition, facts)?;
        self.repeats(condition, facts)
    }

    /// Checks that the condition is still among the last lines just before its repetition. Returns its help.
    pub fn repeats(&mut self, condition: Condition, facts: &[&str]) -> Outcome<String> {
        let message = condition.logged();
        let parts = [&[message.as_str()], facts].concat();
        let resolved = format!("resolved: {}", condition.1);
        let ignored =
            if matches!(condition.0, "NoLeader" | "ReadOnly" | "SlowDisk") { &[] } else { OVERLOAD };
        // The lines of a start or an election may fill one interval, but not all.
        for interval in 1..=INTERVALS_MAX {
            let found = self.wait_for_lines(interval + 1, &parts)?;
            let log = self.log();
            let mut lines: Vec<&str> = log.lines().take(found[interval]).collect();
            let has_lasted = !lines[found[interval - 1]..].iter().any(|line| line.contains(&resolved));
            lines.retain(|line| !ignored.iter().any(|message| line.contains(message)));
            if has_lasted && let Some(help) = self.read_tail(&lines, &parts)? {
                return Ok(help);
            }
        }
        Err(self.failure(format!("{parts:?} did not stay among the last lines")))
    }

    /// Waits for the end of the condition, and for a successful write.
    pub fn recovers(&mut self, Condition(kind, message): Condition) -> Outcome {
        self.wait_for_lines(1, &[&format!("resolved: {message}"), r#""lasted":"#])?;
        self.wait_for_metric(kind, 0)?;
        let line = format!("[!]{kind}");
        WAIT.until_true("a clean /readyz", || Ok(!self.readyz()?.contains(&line)))?;
        self.wait_for_write()
    }

    /// Waits for the exit. One of the last lines must contain all `parts`; returns its help.
    pub fn exits(&mut self, parts: &[&str]) -> Outcome<String> {
        self.wait_for_exit()?;
        let log = self.log();
        let help = self.read_tail(&log.lines().collect::<Vec<_>>(), parts)?;
        help.ok_or_else(|| self.failure(format!("none of the last lines has {parts:?}")))
    }

    pub fn wait_for_metric(&mut self, kind: &str, value: u8) -> Outcome {
        let (url, line) = (self.client_url, format!("kelson_condition{{type=\"{kind}\"}} {value}"));
        let is_there = || http::get(format!("{url}/metrics")).is_ok_and(|page| page.text().contains(&line));
        self.process()?.wait_until(&line, WAIT, |_| is_there())
    }

    pub fn readyz(&self) -> Outcome<String> {
        self.page("/readyz?verbose")
    }

    /// Saves the end of `lines`, and returns the help of the last line there that contains all `parts`.
    fn read_tail(&self, lines: &[&str], parts: &[&str]) -> Outcome<Option<String>> {
        let lines = &lines[lines.len().saturating_sub(TAIL_LINES)..];
        let tail = lines.join("\n") + "\n";
        if let Some(out) = &self.site.out {
            fs::create_dir_all(out)?;
            fs::write(out.join(format!("{}-{}.log", self.site.name, self.name)), &tail)?;
        }
        find(&tail, parts).last().map(|line| help_of(lines[*line])).transpose()
    }
}
