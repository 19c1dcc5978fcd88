//! Isolates a run in its own network, mount and PID namespaces.
//!
//! The program re-executes itself inside them, so the addresses and names of concurrent runs cannot collide.
//! When the inner program exits for any reason, the kernel kills all members and cleans up. The inner program
//! stops when its pipe from the outer one closes, which also happens if the outer one is killed.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use support::failure::{During, Outcome, fail};
use tokio::sync::watch;

/// The first argument of the inner program.
pub const INSIDE: &str = "--inside";
/// Time limit for the inner program's graceful shutdown.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// Interval for polling the inner program's exit.
const POLL: Duration = Duration::from_millis(50);

/// Re-executes this program in the sandbox and returns its exit code.
pub fn enter(arguments: &[String]) -> Outcome<ExitCode> {
    if !rustix::process::geteuid().is_root() {
        return fail("needs root: members live in network namespaces of their own");
    }
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted)).during("listen for signals")?;
    }
    let mut command = support::namespaces::this_program()?;
    command.arg(INSIDE).args(arguments).stdin(Stdio::piped());
    // With its own process group, the inner program does not get Ctrl-C and can stop gracefully.
    command.process_group(0);
    let mut child = command.spawn().during("start unshare")?;
    let mut pipe = child.stdin.take();
    loop {
        if let Some(status) = child.try_wait().during("wait for the inner program")? {
            let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
            return Ok(ExitCode::from(code));
        }
        if interrupted.load(Ordering::Relaxed) && pipe.take().is_some() {
            eprintln!("chaos: interrupted, stopping");
        }
        std::thread::sleep(POLL);
    }
}

/// Returns a flag that is set when the outer program closes the pipe or exits.
pub fn stop_signal() -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    std::thread::spawn(move || {
        let mut rest = Vec::new();
        // Nothing is ever written to the pipe. EOF or an error means stop.
        let _ended = std::io::stdin().read_to_end(&mut rest);
        sender.send_replace(true);
        std::thread::sleep(STOP_LIMIT);
        // Exiting kills every process in the sandbox.
        std::process::exit(1);
    });
    receiver
}
