//! Reads commands and flags from the programs' `--help`, for man pages, completions and the comparison with releases.

use std::path::Path;
use std::process::Command;

use crate::Failure;
use crate::shell::output;

/// The help of a program or of one subcommand.
#[derive(Debug, Default)]
pub struct Topic {
    /// The full command, such as `etcdctl lease grant`.
    pub name: String,
    pub description: String,
    pub usage: Vec<String>,
    pub examples: Vec<String>,
    /// Each subcommand's name and summary.
    pub subcommands: Vec<(String, String)>,
    pub flags: Vec<Flag>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Flag {
    /// The heading under which the server's help lists the flag. Empty for the tools.
    pub group: String,
    /// The names with the value's type or default, such as `-w, --write-out string`.
    pub head: String,
    pub text: String,
}

impl Flag {
    fn new(group: &str, head: &str, text: &str) -> Flag {
        Flag { group: group.to_owned(), head: head.trim().to_owned(), text: text.trim().to_owned() }
    }

    pub fn long_name(&self) -> &str {
        self.head.split(' ').find(|word| word.starts_with("--")).unwrap_or(&self.head)
    }
}

/// Runs one of our programs without the caller's variables, and returns its standard output.
pub fn run(programs: &Path, words: &[&str]) -> Result<String, Failure> {
    output(Command::new(programs.join(words[0])).args(&words[1..]).env_clear())
}

/// Returns the help of a program, followed by that of all its subcommands.
pub fn topics(programs: &Path, program: &str) -> Result<Vec<Topic>, Failure> {
    let text = run(programs, &[program, "--help"])?;
    let mut root = if program == "etcd" { parse_server(&text) } else { parse_tool(program, &text)? };
    if program == "etcdctl" {
        let options = run(programs, &[program, "options"])?;
        options.lines().skip(1).for_each(|line| push_flag_line(&mut root.flags, line));
    }
    let (mut topics, mut pending) = (Vec::new(), vec![root]);
    while let Some(parent) = pending.pop() {
        for (word, summary) in parent.subcommands.iter().rev() {
            let name = format!("{} {word}", parent.name);
            let words: Vec<&str> = name.split(' ').chain(["--help"]).collect();
            let mut topic = parse_tool(&name, &run(programs, &words)?)?;
            if topic.description.is_empty() {
                topic.description.clone_from(summary);
            }
            pending.push(topic);
        }
        topics.push(parent);
    }
    Ok(topics)
}

/// Parses the server's list of flags, and adds the flags and subcommands that the list omits.
fn parse_server(text: &str) -> Topic {
    let mut group = "General";
    let mut flags = vec![
        Flag::new(
            group,
            "--config-file path",
            "Read a YAML or JSON file, and ignore other flags and variables.",
        ),
        Flag::new(group, "--version", "Show the version."),
        Flag::new(group, "-h, --help", "List all flags."),
    ];
    for line in text.lines() {
        if let (Some(more), Some(flag)) = (line.strip_prefix("    "), flags.last_mut()) {
            flag.text += &format!("{more}\n");
        } else if line.starts_with("  --") {
            flags.push(Flag::new(group, line, ""));
        } else if let Some(heading) = line.strip_suffix(':') {
            group = heading;
        }
    }
    Topic {
        name: "etcd".to_owned(),
        usage: vec!["etcd [flags]".to_owned(), "etcd [command]".to_owned()],
        subcommands: ["gateway", "grpc-proxy"].map(|name| (name.to_owned(), String::new())).into(),
        flags,
        ..Topic::default()
    }
}

/// Parses a help text in cobra's format.
fn parse_tool(name: &str, text: &str) -> Result<Topic, Failure> {
    let (description, rest) =
        text.rsplit_once("Usage:\n").ok_or_else(|| Failure(format!("`{name} --help` has no usage")))?;
    let mut topic =
        Topic { name: name.to_owned(), description: description.trim().to_owned(), ..Topic::default() };
    let mut heading = "Usage:";
    for line in rest.lines().take_while(|line| !line.starts_with("Use \"")) {
        let is_heading =
            ["Examples:", "Flags:", "Commands:", " commands"].iter().any(|end| line.ends_with(end));
        match heading {
            _ if is_heading && line.starts_with(char::is_uppercase) => heading = line,
            "Examples:" => topic.examples.push(line.to_owned()),
            "Flags:" | "Global Flags:" => push_flag_line(&mut topic.flags, line),
            _ if line.is_empty() => {}
            "Usage:" => topic.usage.push(line.trim().to_owned()),
            _ => {
                let (word, summary) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
                topic.subcommands.push((word.to_owned(), summary.trim().to_owned()));
            }
        }
    }
    Ok(topic)
}

/// Adds a row of cobra's flag table, or continues the text of the previous row.
fn push_flag_line(flags: &mut Vec<Flag>, line: &str) {
    let line = line.trim();
    match (line.split_once("   "), flags.last_mut()) {
        (Some((head, text)), _) if head.starts_with('-') => flags.push(Flag::new("", head, text)),
        (_, Some(flag)) if !line.is_empty() => flag.text += &format!("\n{line}"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_a_help_text_is_found() {
        let text = "Copies\n\nUsage:\n  t copy [command]\n\nExamples:\nt copy all\n\nUtility commands\n  \
                    all   Copies all commands\n\nFlags:\n  -n, --count int   how many\nat most\nUse \"t options\"\n";
        let topic = parse_tool("t copy", text).unwrap();
        assert_eq!(topic.description, "Copies");
        assert_eq!(topic.usage, ["t copy [command]"]);
        assert_eq!(topic.examples, ["t copy all", ""]);
        assert_eq!(topic.subcommands, [("all".to_owned(), "Copies all commands".to_owned())]);
        assert_eq!(topic.flags, [Flag::new("", "-n, --count int", "how many\nat most")]);
        assert_eq!(topic.flags[0].long_name(), "--count");
    }
}
