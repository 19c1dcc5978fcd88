//! Removes Kelson's additions from the tools' output, so that the rest can be compared with etcd's exactly.
//! `shells::mistakes` checks the hints themselves.

use serde_json::{Deserializer, Value};

/// Removes the hints from the stderr of a failed command.
pub fn without_hints(stderr: &str) -> String {
    let lines = stderr.split_inclusive('\n').filter(|line| !line.starts_with("Hint: "));
    lines
        .map(|line| line.split_once("; hint: ").map_or(line.to_owned(), |(error, _)| format!("{error}\n")))
        .collect()
}

/// Removes `switch` from the subcommands in the help of `etcdctl check`.
pub fn without_check_switch(help: &str) -> String {
    help.split_inclusive('\n').filter(|line| !line.starts_with("  switch  ")).collect()
}

/// Removes `ls`, `prune` and the flags of stored snapshots from the help of `etcdctl snapshot` and of its `save`.
pub fn without_stored_snapshots(help: &str) -> String {
    let is_added = |line: &str| {
        ["  ls  ", "  prune  ", "      --s3", "      --archive-", "      --snapshot-"]
            .iter()
            .any(|it| line.starts_with(it))
    };
    // The longest flag sets the width of the column.
    let narrowed =
        |line| if str::ends_with(line, " help for save\n") { "  -h, --help   help for save\n" } else { line };
    help.split_inclusive('\n').filter(|line| !is_added(line)).map(narrowed).collect()
}

/// Removes the format `yaml` and its flag `--show-secrets` from help, usage and completions.
pub fn without_yaml(output: &str) -> String {
    let lines = output.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("--show-secrets"));
    lines.collect::<String>().replace("simple, table, yaml)", "simple, table)")
}

/// Removes the commands that only Kelson has from the tools' help, and from their suggestions.
pub fn without_own_commands(output: &str) -> String {
    let is_own = |line: &str| {
        ["archive", "recover", "top", "ui", "verify"]
            .iter()
            .any(|name| line.starts_with(&format!("  {name}  ")) || line == format!("\t{name}\n"))
    };
    output.split_inclusive('\n').filter(|line| !is_own(line)).collect()
}

/// Removes the conditions and the last scrub from the stderr of `endpoint status`. Both can appear at any time.
pub fn without_condition_lines(stderr: &str) -> String {
    let is_added = |line: &str| line.starts_with("Condition of ") || line.starts_with("Last scrub of ");
    stderr.split_inclusive('\n').filter(|line| !is_added(line)).collect()
}

/// Removes the conditions and the last scrub from the stdout of `endpoint status -w json`, and keeps all other bytes.
pub fn without_condition_fields(stdout: &str) -> String {
    without_field(&without_field(stdout, ",\"Conditions\":"), ",\"LastScrub\":")
}

fn without_field(json: &str, start: &str) -> String {
    let Some((before, rest)) = json.split_once(start) else { return json.to_owned() };
    let mut values = Deserializer::from_str(rest).into_iter::<Value>();
    match values.next() {
        Some(Ok(_)) => before.to_owned() + &without_field(&rest[values.byte_offset()..], start),
        _ => json.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_additions_are_removed() {
        assert_eq!(without_hints("a Hint: b\nError: c; d; hint: e\nHint: f\n"), "a Hint: b\nError: c; d\n");
        assert_eq!(without_condition_lines("Failed\nCondition of a:1: slow disk\n"), "Failed\n");
        assert_eq!(
            without_yaml("  --show-secrets  a\n  -w (simple, table, yaml)\n"),
            "  -w (simple, table)\n"
        );
        let json = r#"[{"b":1,"Conditions":[{"help":"]}"}],"a": 2},{"b":3,"Conditions":[],"LastScrub":"x"}]"#;
        assert_eq!(without_condition_fields(json), r#"[{"b":1,"a": 2},{"b":3}]"#);
    }
}
