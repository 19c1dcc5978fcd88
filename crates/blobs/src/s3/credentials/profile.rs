//! Reads a profile from the files that the AWS tools share: `~/.aws/credentials` and `~/.aws/config`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use golang::system_error;
use object_store::aws::AwsCredential;

use crate::s3::options::{Region, Secret};
use crate::s3::variables::Variables;

/// Ignoring one of these would use another identity than the profile intends.
const UNSUPPORTED_KEYS: [&str; 4] = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

pub struct Profile {
    name: String,
    credentials_file: Option<PathBuf>,
    config_file: Option<PathBuf>,
}

impl Profile {
    pub fn of(variables: &Variables) -> Profile {
        let file = |variable: &str, name: &str| {
            let default = || variables.get("HOME").map(|home| Path::new(home).join(".aws").join(name));
            variables.get(variable).map(PathBuf::from).or_else(default)
        };
        Profile {
            name: variables.get("AWS_PROFILE").unwrap_or("default").to_owned(),
            credentials_file: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
            config_file: file("AWS_CONFIG_FILE", "config"),
        }
    }

    pub fn region(&self) -> Option<Region> {
        self.read().ok()?.get("region")?.parse().ok()
    }

    /// Returns `None` if the files or the profile's keys are missing.
    pub fn keys(&self) -> Result<Option<Arc<AwsCredential>>, String> {
        let values = self.read()?;
        if let Some(key) = UNSUPPORTED_KEYS.iter().find(|key| values.contains_key(**key)) {
            return Err(format!(
                "{self} uses {key}, which is not supported: give keys, or use a web identity"
            ));
        }
        let get = |key: &str| {
            let secret = values.get(key).map(|text| text.parse::<Secret>()).transpose();
            secret.map_err(|why| format!("invalid {key} in {self}: {why}"))
        };
        match (get("aws_access_key_id")?, get("aws_secret_access_key")?) {
            (Some(key), Some(secret)) => Ok(Some(super::credential(key, secret, get("aws_session_token")?))),
            (None, None) => Ok(None),
            _ => Err(format!("{self} needs both aws_access_key_id and aws_secret_access_key")),
        }
    }

    /// Returns the profile's values. Those of the credentials file win.
    fn read(&self) -> Result<BTreeMap<String, String>, String> {
        let mut values = BTreeMap::new();
        for path in [&self.config_file, &self.credentials_file].into_iter().flatten() {
            match fs::read(path) {
                Ok(file) => values.extend(section(&String::from_utf8_lossy(&file), &self.name)),
                // The file is missing, or lies in the `HOME` of another user.
                Err(_) if fs::metadata(path).is_err() => {}
                Err(error) => {
                    return Err(format!("open {}: {}", path.display(), system_error::reason(&error)));
                }
            }
        }
        Ok(values)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.credentials_file.as_deref().unwrap_or(Path::new("AWS_SHARED_CREDENTIALS_FILE"));
        write!(f, "profile {} of {}", self.name, file.display())
    }
}

/// Returns the values that are not empty below `[name]` or `[profile name]`.
fn section(file: &str, name: &str) -> Vec<(String, String)> {
    let mut is_inside = false;
    let mut values = Vec::new();
    for line in file.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = title.strip_prefix("profile ").unwrap_or(title).trim() == name;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_inside)
            && let Some(value) = value.split_whitespace().next()
        {
            values.push((key.trim().to_ascii_lowercase(), value.trim_matches('"').to_owned()));
        }
    }
    values
}
