//! Each variable and configuration key that the release reads is still read.
//!
//! A server ignores names that it does not know. So each name is added to a start that fails anyway, in a form that a
//! server must reject first if it knows the name.

use std::fs;
use std::path::Path;

use support::failure::{Outcome, fail};
use support::member::{Member, Programs};

use crate::Builds;

/// Keys of the configuration file that no flag is named after.
const SECTIONS: [&str; 2] = ["client-transport-security", "peer-transport-security"];

pub fn check(builds: &Builds, root: &Path) -> Outcome<String> {
    let member = |programs: &Programs| Member::new("a", programs, root);
    let (released, new) = (member(&builds.released)?, member(&builds.new)?);
    let help = run(&released, &["--help"], None)?;
    let flags: Vec<(&str, &str)> = help.lines().filter_map(flag_and_default).collect();
    if reads_key(&new, "no-such-key")? {
        return fail("a configuration file with an unknown key is refused");
    }
    let (mut variables, mut keys) = (0, 0);
    for &(flag, default) in &flags {
        if reads_variable(&released, flag, default)? {
            variables += 1;
            if !reads_variable(&new, flag, default)? {
                return fail(format!("the variable of --{flag} is no longer read"));
            }
        }
    }
    for key in flags.iter().map(|(flag, _)| *flag).chain(SECTIONS) {
        if reads_key(&released, key)? {
            keys += 1;
            if !reads_key(&new, key)? {
                return fail(format!("the configuration key {key} is no longer read"));
            }
        }
    }
    if variables.min(keys) < flags.len().max(100) / 2 {
        return fail(format!("found only {variables} variables and {keys} keys for {} flags", flags.len()));
    }
    Ok(format!("{variables} variables and {keys} configuration keys are still read"))
}

/// Parses a line of the help such as `  --name 'default'`.
fn flag_and_default(line: &str) -> Option<(&str, &str)> {
    let (flag, default) = line.strip_prefix("  --")?.split_once(' ')?;
    Some((flag, default.trim_matches('\'')))
}

/// A server refuses a variable beside its flag. Otherwise it refuses the election timeout.
fn reads_variable(member: &Member, flag: &str, default: &str) -> Outcome<bool> {
    let variable = format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
    let error = run(member, &[&format!("--{flag}={default}"), "--election-timeout=1"], Some(&variable))?;
    Ok(error.contains("shadowed by corresponding command-line flag"))
}

/// A server refuses a nested list as the value of any key. Otherwise it refuses the election timeout.
fn reads_key(member: &Member, key: &str) -> Outcome<bool> {
    fs::write(member.dir.join("config.yaml"), format!("{key}: [[1]]\nelection-timeout: 1\n"))?;
    Ok(!run(member, &["--config-file=config.yaml"], None)?.contains("should be at least"))
}

/// Runs `etcd` to its end, and returns all its output.
fn run(member: &Member, flags: &[&str], variable: Option<&str>) -> Outcome<String> {
    let output =
        member.command_without_flags().args(flags).envs(variable.map(|name| (name, "1"))).output()?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}
