//! Entry points for fuzzing the settings parsers from `testing/fuzz`. Compiled only with the feature
//! `fuzzing`.

use std::collections::BTreeMap;
use std::sync::Once;

use settings::log_options::{Level, LogOptions};
use settings::{Settings, command_line, config_file, environment, retired, validation};

use crate::member_config::{self, MemberData};
use crate::{edge_config, logging};

/// Parses and validates a config file, without starting a member.
pub fn config_file(text: &str) {
    silence_logging();
    if let Ok(settings) = config_file::parse(text) {
        validate_and_build(settings);
    }
}

/// Parses and validates arguments and variables, without starting a member.
pub fn invocation(arguments: &[String], variables: &BTreeMap<String, String>) {
    silence_logging();
    let mut settings = Settings::default();
    let Ok(rest) = command_line::parse(arguments, &mut settings) else { return };
    assert!(rest.len() <= arguments.len(), "the parser returned more arguments than it received");
    if environment::read(variables, &mut settings, drop).is_ok() {
        validate_and_build(settings);
    }
}

fn validate_and_build(mut settings: Settings) {
    if retired::apply(&mut settings).is_err() || validation::check(&settings, drop).is_err() {
        return;
    }
    settings.data_dir = "default.etcd".to_owned();
    let _ = settings.backups();
    let _ = edge_config::client(&settings);
    let _ = edge_config::peer(&settings);
    for data in [MemberData::Absent, MemberData::Present] {
        let _ = member_config::build(&settings, data);
    }
}

/// Suppresses all log records below `fatal`.
fn silence_logging() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        assert!(logging::configure(LogOptions::at_level(Level::Fatal)).is_ok(), "the log is set up once");
    });
}
