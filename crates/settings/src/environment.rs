//! Reads the `ETCD_*` environment variables. Every flag has one; setting both the flag and its variable is an
//! error.

use std::collections::{BTreeMap, BTreeSet};

use golang::quote::quote;
use transport::redact;

use crate::command_line::Target;
use crate::flag_table;
use crate::load::LoadError;
use crate::note::{Log, note};
use crate::retired;
use crate::settings::Settings;

pub use archive::options::variable;

/// Reads the variables into `settings`, which the command line has filled already.
///
/// Fails if both a flag and its variable are set, even to the same value. One of the two is a mistake, and
/// guessing which could start a member with the wrong identity.
pub fn read(
    variables: &BTreeMap<String, String>,
    settings: &mut Settings,
    log: Log,
) -> Result<(), LoadError> {
    if let Some(value) = variables.get("ETCD_VERSION").filter(|value| !value.is_empty()) {
        note!(log, Warn, "cannot set special environment variable", "key" => "ETCD_VERSION", "value" => value);
    }
    let given: BTreeSet<String> = settings.explicit.iter().map(|name| variable(name)).collect();
    let mut used = BTreeSet::new();
    let mut result = Ok(());
    for name in names() {
        let key = variable(name);
        let Some(value) = variables.get(&key).filter(|value| !value.is_empty()) else { continue };
        if given.contains(&key) || key == "ETCD_VERSION" {
            continue;
        }
        used.insert(key.clone());
        let target = Target::find(name).expect("the name comes from the tables");
        match target.set(name, value, settings) {
            Ok(()) => note!(
                log,
                Info,
                "recognized and used environment variable",
                "variable-name" => key,
                "variable-value" => redact::value(name, value)
            ),
            Err(why) => result = Err(format!("invalid value {} for {key}: {why}", quote(value)).into()),
        }
    }
    for (key, value) in variables.iter().filter(|(key, _)| key.starts_with("ETCD_") && !used.contains(*key)) {
        if given.contains(key) {
            return Err(LoadError::Shadowed(key.clone()));
        }
        if key != "ETCD_VERSION" || value.is_empty() {
            let entry = format!("{key}={}", redact::value(key, value));
            note!(log, Warn, "unrecognized environment variable", "environment-variable" => entry);
            settings.unused_variables.push(key.clone());
        }
    }
    result
}

/// Returns the names of all flags that have a variable, sorted.
fn names() -> BTreeSet<&'static str> {
    flag_table::all().map(|flag| flag.name).chain(retired::names()).chain(retired::IGNORED).collect()
}

/// Returns the environment variables that are valid UTF-8.
pub fn of_process() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_pairs(pairs: &[(&str, &str)]) -> (Settings, Result<(), LoadError>) {
        let variables = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mut settings = Settings::default();
        let result = read(&variables, &mut settings, drop);
        (settings, result)
    }

    #[test]
    fn variables_set_flags_that_were_not_given() {
        let (settings, result) = read_pairs(&[
            ("ETCD_NAME", "a"),
            ("ETCD_DATA_DIR", ""),
            ("ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT", "7"),
            ("ETCD_WHAT", "ever"),
            ("ETCD_VERSION", "true"),
        ]);
        assert_eq!(result, Ok(()));
        assert_eq!((settings.name.as_str(), settings.compaction_batch_limit), ("a", 7));
        assert!(settings.is_explicit("name") && !settings.is_explicit("data-dir"));
        assert!(!settings.version);
    }

    #[test]
    fn a_bad_value_names_the_variable() {
        let (_, result) = read_pairs(&[("ETCD_PRE_VOTE", "zz")]);
        assert_eq!(result, Err("invalid value \"zz\" for ETCD_PRE_VOTE: parse error".to_owned().into()));
    }
}
