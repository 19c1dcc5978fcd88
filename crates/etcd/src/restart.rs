//! Restarts the member in the same process, for a step of a repair.
//!
//! The program replaces itself (`execve`). Its process id stays, so supervisors notice nothing, and the new start reads
//! the data directory exactly as it would after a crash.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use golang::system_error;

use crate::log;
use crate::logging::{self, Level};

/// Passes the Unix time of the last restart for damage on to the new program.
const LAST_RESTART_FOR_DAMAGE: &str = "KELSON_LAST_RESTART_FOR_DAMAGE";
/// Damage that stops the member again within this time was not found by the start, so another restart would not help.
const DAMAGE_INTERVAL_MIN: Duration = Duration::from_secs(60);

pub fn now() -> ! {
    replace_program(None)
}

/// Restarts after a write has met damage, so that the start finds and repairs it. Returns if that has just been tried.
pub fn for_damage() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let last = std::env::var(LAST_RESTART_FOR_DAMAGE).ok().and_then(|secs| secs.parse::<u64>().ok());
    if last.is_none_or(|last| last.abs_diff(now) >= DAMAGE_INTERVAL_MIN.as_secs()) {
        replace_program(Some(now));
    }
}

fn replace_program(for_damage_at: Option<u64>) -> ! {
    log!(Level::Warn, "restarting in the same process, to repair this member");
    logging::flush();
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let arguments: Vec<_> = arguments.collect();
    // The real path keeps the name that `ps` shows. The link also works after an upgrade has replaced the file.
    let programs = std::env::current_exe().into_iter().chain([PathBuf::from("/proc/self/exe")]);
    let errors = programs.map(|program| {
        let mut command = Command::new(program);
        command.arg0(&name).args(&arguments).env_remove(LAST_RESTART_FOR_DAMAGE);
        command.envs(for_damage_at.map(|secs| (LAST_RESTART_FOR_DAMAGE, secs.to_string()))).exec()
    });
    let error = errors.map(|error| system_error::reason(&error)).collect::<Vec<_>>().join("; ");
    logging::fatal_error("failed to restart", &error, "start the member again: its repair then continues")
}
