//! Loads the settings of this process. On failure, prints the same message and returns the same exit code as
//! Go's etcd.

use std::io::Write;

use golang::quote::quote;
use settings::command_line::Stop;
use settings::{Host, LoadError, Settings, environment, validation};
use transport::redact;

use crate::advice::Advice;
use crate::logging::{self, Level};
use crate::{help, log, version};

/// The exit code after `--help`, `--version` or invalid settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit(pub u8);

/// Reads and validates the settings, and configures logging. `arguments` starts with the program's name.
pub fn load_settings(arguments: &[String]) -> Result<Settings, Exit> {
    let host =
        Host { log: logging::note, locate: &|path| Ok(path.to_owned()), start_logging: &logging::configure };
    let flags = arguments.get(1..).unwrap_or_default();
    let result = match settings::load(flags, &environment::of_process(), &host) {
        Ok(settings) => Ok(settings),
        Err(error) => Err(text_to_log(error)?),
    };
    log!(Level::Info, "Running: ", "args" => redact::arguments(arguments));
    result.map_err(|error| {
        log!(Level::Warn, "failed to verify flags", "error" => error);
        if error == validation::ADVERTISE_REQUIRED {
            log!(Level::Warn, "advertise client URLs are not set", "error" => error);
        }
        Exit(1)
    })
}

/// Returns the text of an error that etcd logs as an invalid flag. Prints any other, and returns its exit code.
fn text_to_log(error: LoadError) -> Result<String, Exit> {
    match error {
        LoadError::Invalid(text) => Ok(text),
        LoadError::Stray(argument) => Ok(format!("{} is not a valid flag", quote(&argument))),
        LoadError::CommandLine(Stop::Help) => {
            eprintln!("{}", help::USAGE);
            print(&help::flags());
            Err(Exit(0))
        }
        LoadError::CommandLine(Stop::BadFlag(text)) => {
            eprintln!("{}\n{}", redact::pem(&text), help::USAGE);
            Err(Exit(2))
        }
        LoadError::Version => {
            print(&version::text());
            Err(Exit(0))
        }
        LoadError::Shadowed(variable) => logging::fatal(
            Advice::new(
                "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))",
                format!("unset {variable}, or remove its flag; under systemd, systemctl cat etcd shows both"),
            ),
            &[("environment-variable", variable.into())],
        ),
        LoadError::BadUrl(text) => {
            eprintln!("{text}");
            Err(Exit(1))
        }
        LoadError::UnknownLevel(level) => {
            eprintln!("panic: unrecognized level: {}", quote(&level));
            Err(Exit(2))
        }
    }
}

/// Writes to stdout, ignoring errors such as a closed pipe.
fn print(text: &str) {
    let mut stdout = std::io::stdout().lock();
    let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
}
