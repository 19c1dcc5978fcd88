//! Global flags from the environment: `ETCDCTL_ENDPOINTS` stands for `--endpoints`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use cobra::{Exit, Flag, Flags, Outcome, exit};

use crate::log;

const PREFIX: &str = "ETCDCTL_";
/// Selected the API version up to etcdctl 3.5. Many guides still set it to 3.
const API: &str = "ETCDCTL_API";

/// Returns the name of a flag's environment variable.
pub fn variable(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

/// Sets inherited flags from variables. Variables in `known` cause no warning.
///
/// Compat: pkg/flags (3.7.3). An empty variable sets nothing, and a malformed one is not fatal. Setting both
/// a flag and its variable is fatal. An unknown variable causes a warning.
pub fn apply(flags: &mut Flags, variables: &[(OsString, OsString)], known: &[&str]) -> Outcome {
    let inherited: Vec<_> = flags.inherited().map(|(flag, _, changed)| (flag.name, changed)).collect();
    for (name, value) in variables {
        let Some(text) = name.to_str().filter(|text| text.starts_with(PREFIX)) else { continue };
        match inherited.iter().find(|(flag, _)| variable(flag) == text) {
            Some((_, true)) => return Err(conflict(text)),
            Some((flag, false)) if !value.is_empty() => set(flags, flag, value.as_bytes()),
            None if known.contains(&text) || (text == API && value == "3") => {}
            Some(_) | None => warn_of(name, value),
        }
    }
    Ok(())
}

/// Sets a flag from its variable. A malformed value is logged, and leaves the default in place.
///
/// Compat: pflag turns a malformed boolean into `false`, so `ETCDCTL_INSECURE_TRANSPORT=no` enables TLS.
fn set(flags: &mut Flags, name: &str, value: &[u8]) {
    let Err(reason) = flags.set(name, value) else { return };
    let is_false = flags.long(name).is_some_and(Flag::is_bool) && flags.set(name, b"false").is_ok();
    let message =
        format!("invalid environment variable; using {}", if is_false { "false" } else { "the default" });
    log::line(
        "warn",
        None,
        "environment.rs",
        &message,
        &[("environment-variable", variable(name)), ("error", reason)],
    );
}

fn conflict(variable: &str) -> Exit {
    let message = "conflicting environment variable is shadowed by corresponding command-line flag \
                   (either unset environment variable or disable flag))";
    let fields = [("environment-variable", variable.to_owned())];
    log::line("fatal", None, "environment.rs", message, &fields);
    Exit::silent(exit::ERROR)
}

fn warn_of(name: &OsString, value: &OsString) {
    let name = name.to_string_lossy();
    let both = format!("{name}={}", transport::redact::value(&name, &value.to_string_lossy()));
    let mut fields = vec![("environment-variable", both)];
    if name == API {
        fields.push(("hint", format!("only the v3 API exists, and this command uses it: unset {API}")));
    }
    log::line("warn", None, "environment.rs", "unrecognized environment variable", &fields);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::ROOT;
    use cobra::parse::{Parsed, parse};

    fn apply_to(words: &[&str], variables: &[(&str, &str)]) -> Result<Flags, Exit> {
        let words: Vec<_> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        let Ok(Parsed::Run(mut invocation)) = parse(&ROOT, &words) else { panic!("not accepted") };
        let variables: Vec<_> = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
        apply(&mut invocation.flags, &variables, &[])?;
        Ok(invocation.flags)
    }

    #[test]
    fn variables_set_global_flags_only() {
        let set = [("ETCDCTL_WRITE_OUT", "json"), ("ETCDCTL_LIMIT", "3"), ("ETCDCTL_HEX", "maybe")];
        let flags = apply_to(&["get", "a"], &set).unwrap();
        assert_eq!(
            (flags.text("write-out"), flags.int("limit"), flags.bool("hex")),
            ("json".into(), 0, false)
        );
    }

    #[test]
    fn a_flag_and_its_variable_exclude_each_other() {
        let both = apply_to(&["get", "a", "--hex"], &[("ETCDCTL_HEX", "true")]);
        assert_eq!(both.unwrap_err(), Exit::silent(1));
        // Compat: even an empty variable conflicts with its flag.
        assert!(apply_to(&["get", "a", "--hex"], &[("ETCDCTL_HEX", "")]).is_err());
    }
}
