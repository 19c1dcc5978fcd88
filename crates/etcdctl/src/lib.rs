//! etcd's command line client.
//!
//! The crate `cobra` parses the command line, `commands` has one file per command, and `output` renders
//! responses in six formats. To add a command, create a file in `commands` and list it in
//! [`commands::ROOT`].

pub mod commands;
pub mod connection;
mod credentials;
mod discovery;
pub mod environment;
mod hints;
mod interrupt;
pub mod log;
pub mod output;
mod process;
mod ui;
mod unfinished;
mod usage;

use cobra::Exit;

/// Runs a command line and returns the exit code. `args` excludes the program's name.
pub fn run(args: Vec<Vec<u8>>) -> u8 {
    cobra::execute(&commands::ROOT, &args)
}

/// Runs a command to completion on a new runtime.
fn wait<T>(command: impl Future<Output = Result<T, Exit>>) -> Result<T, Exit> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Exit::error)?;
    let outcome = runtime.block_on(command);
    // Do not wait for threads that are still blocked reading stdin.
    runtime.shutdown_background();
    outcome.map_err(hints::explain)
}
