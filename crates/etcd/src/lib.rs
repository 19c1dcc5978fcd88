//! The `etcd` server binary. It turns flags into configuration for the other crates, and their outcome into
//! an exit code.
//!
//! At start-up, [`invocation`] loads the [`settings`]. [`start`] then binds the sockets, starts a
//! [`server::Member`] and serves it until a signal arrives.

mod advice;
mod backups;
mod banner;
mod certificates;
mod commands;
mod data_dir;
mod data_dir_watch;
mod default_host;
mod discovery;
mod earlier_peers;
mod edge_config;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod grpc_proxy;
mod help;
mod invocation;
mod logging;
mod member_config;
mod notify;
mod restart;
mod signals;
mod start;
mod tcp_gateway;
mod unreadable_page;
mod unsynced_disk;
mod version;

use std::process::ExitCode;

use golang::url;
use logging::Level;

/// Architectures that etcd itself is tested on. Others require `ETCD_UNSUPPORTED_ARCH`.
const SUPPORTED_ARCHITECTURES: [&str; 4] = ["amd64", "arm64", "ppc64le", "s390x"];

/// Runs the server, or a subcommand, with the arguments of this process.
pub fn run() -> ExitCode {
    logging::install_panic_hook();
    let code = run_arguments();
    logging::flush();
    code
}

fn run_arguments() -> ExitCode {
    if !is_architecture_allowed() {
        return ExitCode::FAILURE;
    }
    let arguments: Vec<String> =
        std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
    if let Some(code) = commands::run(&arguments) {
        return code;
    }
    match invocation::load_settings(&arguments) {
        Ok(settings) => start::run(settings),
        Err(invocation::Exit(code)) => ExitCode::from(code),
    }
}

fn is_architecture_allowed() -> bool {
    let arch = version::go_arch();
    if SUPPORTED_ARCHITECTURES.contains(&arch) {
        return true;
    }
    if std::env::var("ETCD_UNSUPPORTED_ARCH").is_ok_and(|allowed| allowed == arch) {
        log!(Level::Info, "running etcd on unsupported architecture since ETCD_UNSUPPORTED_ARCH is set", "arch" => arch);
        return true;
    }
    log!(Level::Error, "Refusing to run etcd on unsupported architecture since ETCD_UNSUPPORTED_ARCH is not set", "arch" => arch);
    false
}
