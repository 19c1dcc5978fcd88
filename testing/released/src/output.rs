//! The commands and routes of `commands.txt` still print all that the release printed, and its metrics are still there.
//!
//! The release's tools must also work with the new server, and the new tools with the
//! release's server.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use support::failure::{Outcome, fail};
use support::member::{Member, Programs};

use crate::{Builds, shell};

const COMMANDS: &str = include_str!("../commands.txt");

struct Session {
    replies: Vec<Reply>,
    metrics: BTreeSet<String>,
}

#[derive(Debug)]
struct Reply {
    code: Option<i32>,
    /// Stdout, and the error message without its hint.
    text: String,
}

pub fn check(builds: &Builds, root: &Path) -> Outcome<String> {
    // One member serves all sessions, because its URLs determine the ids in the output.
    let mut member = Member::new("a", &builds.released, root)?;
    let before = run_session(&mut member, &builds.released, &builds.released)?;
    let mut faults = Vec::new();
    for (name, server, tools) in [
        ("new server and tools", &builds.new, &builds.new),
        ("new server, released tools", &builds.new, &builds.released),
        ("released server, new tools", &builds.released, &builds.new),
    ] {
        let after = run_session(&mut member, server, tools)?;
        for ((line, before), after) in commands().zip(&before.replies).zip(&after.replies) {
            // A command that the release does not have is no promise.
            let is_promised = before.code == Some(0) || !line.starts_with('?');
            if is_promised && !is_kept(before, after, line.starts_with(['~', '?'])) {
                faults.push(format!("{name}: {line}\n  before: {before:?}\n  after:  {after:?}"));
            }
        }
        faults
            .extend(before.metrics.difference(&after.metrics).map(|metric| format!("{name}: lost {metric}")));
    }
    match faults.is_empty() {
        true => Ok(format!(
            "{} commands and {} lines of metrics are kept",
            commands().count(),
            before.metrics.len()
        )),
        false => fail(faults.join("\n")),
    }
}

fn commands() -> impl Iterator<Item = &'static str> {
    COMMANDS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn run_session(member: &mut Member, server: &Programs, tools: &Programs) -> Outcome<Session> {
    fs::remove_dir_all(&member.dir)?;
    fs::create_dir(&member.dir)?;
    member.programs = Programs { etcd: server.etcd.clone(), ..tools.clone() };
    member.flags = vec!["--bcrypt-cost=4".to_owned(), "--metrics=extensive".to_owned()];
    member.start()?;
    member.wait_until_ready()?;
    member.wait_until("a storage version", |member| {
        member.http("GET", "/version", "").is_ok_and(|reply| reply.json()["storage"] == "3.7.0")
    })?;
    let replies = commands().map(|line| run_command(member, line)).collect::<Outcome<_>>()?;
    let metrics = member.http("GET", "/metrics", "")?.success()?.text().lines().filter_map(metric).collect();
    member.kill();
    Ok(Session { replies, metrics })
}

fn run_command(member: &Member, line: &str) -> Outcome<Reply> {
    let output = shell(member, line.trim_start_matches(['~', '?', '!']))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if !line.starts_with('?') && output.status.success() == line.starts_with('!') {
        return fail(format!("{:?}: {line}: unexpected {}\n{stderr}", member.programs, output.status));
    }
    let error =
        stderr.lines().find(|line| line.starts_with("Error:")).and_then(|line| line.split("; hint:").next());
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), error.unwrap_or_default());
    Ok(Reply { code: output.status.code(), text })
}

/// Returns whether both replies are equal. If `may_vary`, `after` needs only the words and punctuation of `before` that
/// have no digits, in the same order.
fn is_kept(before: &Reply, after: &Reply, may_vary: bool) -> bool {
    let mut rest = tokens(&after.text);
    let has_all_tokens = tokens(&before.text).all(|token| rest.any(|other| other == token));
    before.code == after.code && if may_vary { has_all_tokens } else { before.text == after.text }
}

/// Splits text into words and the punctuation of JSON and lists. Leaves out words with digits.
fn tokens(text: &str) -> impl Iterator<Item = &str> {
    let pieces = text.split_inclusive(|c: char| !c.is_alphanumeric());
    let pairs =
        pieces.map(|piece| piece.split_at(piece.trim_end_matches(|c: char| !c.is_alphanumeric()).len()));
    let words_and_marks =
        pairs.flat_map(|(word, mark)| [word, if "{}[]\":,".contains(mark) { mark } else { "" }]);
    words_and_marks.filter(|token| !token.is_empty() && !token.contains(char::is_numeric))
}

/// Reduces a line of `/metrics` to a metric's type, or to a series with the names of its labels. Most values of labels
/// depend on timing, but those of Kelson's own metrics, such as the types of conditions, are kept.
fn metric(line: &str) -> Option<String> {
    if line.starts_with('#') {
        return line.starts_with("# TYPE").then(|| line.to_owned());
    }
    let (series, _value) = line.rsplit_once(' ')?;
    Some(if series.starts_with("kelson_") {
        series.to_owned()
    } else {
        series.split('"').step_by(2).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_marked_output_may_grow_and_none_may_shrink() {
        let reply = |code, text: &str| Reply { code: Some(code), text: text.to_owned() };
        let before = reply(0, r#"{"revision":5,"count":1}"#);
        let grown = reply(0, r#"{"revision":6,"more":true,"count":1}"#);
        assert!(is_kept(&before, &grown, true) && !is_kept(&before, &grown, false));
        for after in [reply(1, &before.text), reply(0, r#"{"revision":5}"#), reply(0, "revision:5,count:1")] {
            assert!(!is_kept(&before, &after, true), "{after:?}");
        }
    }
}
