//! The environment variables that the AWS tools share.

use std::collections::BTreeMap;
use std::str::FromStr;

/// A copy of the environment, so that tests can supply their own. An empty variable counts as unset.
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    pub fn of_process() -> Variables {
        let texts = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            name.into_string().ok().zip(value.into_string().ok())
        };
        Variables(std::env::vars_os().filter_map(texts).collect())
    }

    #[cfg(test)]
    pub fn of(pairs: &[(&str, &str)]) -> Variables {
        Variables(pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// Parses the first of `names` that is set. The error does not repeat the value.
    pub fn parse<T: FromStr<Err = &'static str>>(&self, names: &[&str]) -> Result<Option<T>, String> {
        let found = names.iter().find_map(|name| Some((name, self.get(name)?)));
        found.map(|(name, value)| value.parse().map_err(|why| format!("invalid {name}: {why}"))).transpose()
    }
}
