//! Formats a program's help as a man page.

use super::{KELSON_VERSION, PROGRAMS};
use crate::help::{Flag, Topic};

/// Returns the page in roff. `topics` begins with the program itself.
pub fn page(program: &str, topics: &[Topic], date: &str) -> String {
    let (summary, description) = introduction(program);
    let root = &topics[0];
    // Hyphenation is off, because it would split the names of flags.
    let mut page =
        format!(".TH {} 1 {date} \"Kelson {KELSON_VERSION}\"\n.nh\n.ad l\n", program.to_uppercase());
    page += &format!(".SH NAME\n{program} \\- {summary}\n.SH SYNOPSIS\n{}", lines(&root.usage.join("\n")));
    page += &format!(".SH DESCRIPTION\n{}.SH OPTIONS\n", lines(description));
    for group in root.flags.chunk_by(|a, b| a.group == b.group) {
        if !group[0].group.is_empty() {
            page += &format!(".SS {}\n", group[0].group);
        }
        page.extend(group.iter().map(flag));
    }
    page += ".SH COMMANDS\n";
    page.extend(topics[1..].iter().map(|topic| subcommand(topic, root)));
    let others = PROGRAMS.iter().filter(|other| **other != program).map(|other| format!(".BR {other} (1)"));
    page + &format!(".SH SEE ALSO\n{}\n", others.collect::<Vec<_>>().join(",\n"))
}

/// Returns the texts of the sections NAME and DESCRIPTION.
fn introduction(program: &str) -> (&'static str, &'static str) {
    match program {
        "etcd" => (
            "distributed key-value store",
            "Runs one member of a cluster. This is Kelson, an implementation of etcd in Rust.\n\n\
             Each flag is shown with its default. It can also be given as a variable: --data-dir as \
             ETCD_DATA_DIR. Giving both is an error. The service of the Debian package reads variables from \
             /etc/default/etcd.",
        ),
        "etcdctl" => (
            "command line client for etcd",
            "Reads and writes keys, and manages a running cluster.\n\n\
             The options apply to all commands. They can also be given as variables: --endpoints as \
             ETCDCTL_ENDPOINTS.",
        ),
        _ => (
            "offline tool for etcd's files",
            "Works on snapshots, and on the data directory of a stopped member.",
        ),
    }
}

fn subcommand(topic: &Topic, root: &Topic) -> String {
    let mut out = format!(".SS {}\n{}", escape(&topic.name), lines(&topic.usage.join("\n")));
    out += &format!(".PP\n{}", lines(&topic.description));
    let is_specific = |flag: &&Flag| flag.long_name() != "--help" && !root.flags.contains(flag);
    out.extend(topic.flags.iter().filter(is_specific).map(flag));
    if !topic.examples.is_empty() {
        out += &format!(".PP\nExamples:\n.PP\n.EX\n{}.EE\n", lines(&topic.examples.join("\n")));
    }
    out
}

fn flag(flag: &Flag) -> String {
    format!(".TP\n\\fB{}\\fR\n{}", escape(&flag.head), lines(&flag.text))
}

/// Keeps the text's line breaks. `\&` prevents a leading dot from starting a request.
fn lines(text: &str) -> String {
    let lines = text.trim_end().lines().map(|line| format!("\\&{}\n", escape(line.trim_end())));
    lines.collect::<Vec<_>>().join(".br\n")
}

/// Escapes the characters that roff would interpret or replace with typographic ones.
fn escape(text: &str) -> String {
    let escape = |c| match c {
        '\\' => "\\e".to_owned(),
        '-' => "\\-".to_owned(),
        '\'' => "\\(aq".to_owned(),
        '`' => "\\(ga".to_owned(),
        '~' => "\\(ti".to_owned(),
        _ if c.is_ascii() => c.to_string(),
        _ => format!("\\[u{:04X}]", u32::from(c)),
    };
    text.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_never_taken_for_markup() {
        assert_eq!(lines(".snap\n'-\\n…"), "\\&.snap\n.br\n\\&\\(aq\\-\\en\\[u2026]\n");
    }
}
