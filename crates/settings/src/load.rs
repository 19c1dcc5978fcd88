//! Builds validated settings from the command line and either the environment or the config file.

use std::collections::BTreeMap;

use golang::duration::GoDuration;

use crate::command_line::{self, Stop};
use crate::config_file::{self, FileError};
use crate::log_options::LogOptions;
use crate::note::{Log, note};
use crate::{Settings, environment, retired, validation};

/// With a shorter timeout, peer connections would time out during normal idle periods.
const RAFT_TIMEOUT_MIN: GoDuration = GoDuration::from_secs(5);

/// The effects of [`load`], which differ between a start and its prediction.
pub struct Host<'a> {
    pub log: Log,
    /// Translates the config file's path into the path that this process must open.
    pub locate: &'a dyn Fn(&str) -> Result<String, String>,
    /// Called once the logging flags are known, before the other flags are validated.
    pub start_logging: &'a dyn Fn(LogOptions) -> Result<(), String>,
}

/// The reason why no member starts. etcd reports each kind differently. The texts may contain secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadError {
    CommandLine(Stop),
    Version,
    /// An argument after the last flag.
    Stray(String),
    /// This variable is set together with its flag.
    Shadowed(String),
    /// A malformed URL in the config file.
    BadUrl(String),
    UnknownLevel(String),
    Invalid(String),
}

impl From<String> for LoadError {
    fn from(text: String) -> LoadError {
        LoadError::Invalid(text)
    }
}

/// The variables that would turn backups on.
const BACKUP_PLACES: [&str; 3] = ["ETCD_S3_BUCKET", "ETCD_ARCHIVE_DIR", "ETCD_SNAPSHOT_DIR"];

/// Reads and validates the settings. `arguments` excludes the program's name.
pub fn load(
    arguments: &[String],
    variables: &BTreeMap<String, String>,
    host: &Host<'_>,
) -> Result<Settings, LoadError> {
    let log = host.log;
    let mut settings = Settings::default();
    let rest = command_line::parse(arguments, &mut settings).map_err(LoadError::CommandLine)?;
    if let Some(stray) = rest.into_iter().next() {
        return Err(LoadError::Stray(stray));
    }
    // Only flags have been read so far. Go's etcd would not start with them either.
    settings.backup_values.check().map_err(|bad| LoadError::CommandLine(Stop::BadFlag(bad.to_string())))?;
    if settings.version {
        return Err(LoadError::Version);
    }
    let mut file = settings.config_file.clone();
    if file.is_empty() {
        file = variables.get("ETCD_CONFIG_FILE").cloned().unwrap_or_default();
    }
    if !file.is_empty() {
        let result = from_file(&file, host);
        if result.is_ok() {
            note!(
                log,
                Info,
                "loaded server configuration, other configuration command line flags and environment variables will be ignored if provided",
                "path" => file
            );
        }
        if result.as_ref().is_ok_and(|settings| {
            settings.backups().snapshots.is_none() && settings.backups().place.is_none()
        }) {
            for name in BACKUP_PLACES
                .into_iter()
                .filter(|name| variables.get(*name).is_some_and(|value| !value.is_empty()))
            {
                let help = "if this member should make backups, put the option into the configuration file";
                note!(log, Warn, "backups are off, because the configuration file voids this variable", "variable" => name, "help" => help);
            }
        }
        return result;
    }
    environment::read(variables, &mut settings, log)?;
    raise_raft_timeouts(&mut settings, log);
    // Compat: setting `--listen-client-urls` makes `--advertise-client-urls` mandatory.
    if settings.is_explicit("listen-client-urls") && !settings.is_explicit("advertise-client-urls") {
        settings.advertise_client_urls.clear();
    }
    let discovers = !settings.discovery_srv.is_empty()
        || !settings.discovery_srv_name.is_empty()
        || !settings.discovery_endpoints.is_empty();
    if discovers && !settings.is_explicit("initial-cluster") {
        settings.initial_cluster.clear();
    }
    if settings.discovery_fallback == "proxy" {
        let text = "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"";
        return Err(LoadError::Invalid(text.to_owned()));
    }
    check(settings, host)
}

fn from_file(path: &str, host: &Host<'_>) -> Result<Settings, LoadError> {
    match config_file::read(&(host.locate)(path)?) {
        Ok(settings) => check(Settings { config_file: path.to_owned(), ..settings }, host),
        Err(FileError::Invalid(text)) => Err(LoadError::Invalid(text)),
        Err(error @ FileError::BadUrl { .. }) => Err(LoadError::BadUrl(error.to_string())),
    }
}

fn raise_raft_timeouts(settings: &mut Settings, log: Log) {
    let places = [
        ("raft-read-timeout", &mut settings.raft_read_timeout),
        ("raft-write-timeout", &mut settings.raft_write_timeout),
    ];
    for (name, timeout) in places {
        if *timeout < RAFT_TIMEOUT_MIN {
            *timeout = RAFT_TIMEOUT_MIN;
            note!(log, Info, format!("{name} increased to minimum value: {RAFT_TIMEOUT_MIN}"));
        }
    }
}

fn check(mut settings: Settings, host: &Host<'_>) -> Result<Settings, LoadError> {
    let log = host.log;
    let warnings = retired::apply(&mut settings)?;
    (host.start_logging)(LogOptions::read(&settings)?)?;
    for key in &settings.unknown_keys {
        // Compat: unknown keys are not an error; etcd ignores them silently.
        note!(log, Warn, "ignored an unknown key of the configuration file", "key" => key);
    }
    let result = validation::check(&settings, log);
    for warning in warnings {
        note!(log, Warn, warning);
    }
    result?;
    // Compat: zero selects the default, whether it comes from a flag, a variable or the file.
    if settings.warning_unary_request_duration == GoDuration::ZERO {
        settings.warning_unary_request_duration = Settings::default().warning_unary_request_duration;
    }
    Ok(settings)
}
