//! Finds out whether a system call filter (seccomp) allows `setpriority`. A filter may kill the process for a
//! forbidden call, and a process cannot read its own filter.

use std::fs;

use rustix::process::{Pid, WaitOptions, waitpid};

/// Returns whether a filter applies to this process. Returns true if that is unknown.
pub fn is_present() -> bool {
    fs::read("/proc/self/status").ok().is_none_or(|status| shows_filter(&String::from_utf8_lossy(&status)))
}

fn shows_filter(status: &str) -> bool {
    status.lines().filter_map(|line| line.strip_prefix("Seccomp:")).any(|mode| mode.trim() != "0")
}

/// Calls `setpriority` in a child process, and returns whether it succeeded. Returns false if no child can be
/// started. A killed child leaves no core dump, but the kernel may write an audit record.
///
/// Call this early: a fork copies the page tables.
pub fn allows_setpriority(niceness: i32) -> bool {
    // SAFETY: `setpriority` takes no pointers, and is a bare system call.
    succeeds_in_child(|| unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, niceness) } == 0)
}

/// `call` must be async-signal-safe, because the child lacks the other threads and may inherit their locks.
fn succeeds_in_child(call: impl FnOnce() -> bool) -> bool {
    // SAFETY: the child makes only async-signal-safe calls, and never returns.
    let child = unsafe {
        match libc::fork() {
            0 => {
                let is_undumpable = libc::prctl(libc::PR_SET_DUMPABLE, 0 as libc::c_ulong) == 0;
                libc::_exit(if is_undumpable && call() { 0 } else { 1 })
            }
            ..0 => return false,
            child => Pid::from_raw(child),
        }
    };
    let end = rustix::io::retry_on_intr(|| waitpid(child, WaitOptions::empty()));
    matches!(end, Ok(Some((_, status))) if status.exit_status() == Some(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mode_shows_a_filter() {
        let statuses =
            ["Seccomp:\t2\nSeccomp_filters:\t1", "Seccomp:\t0\nSeccomp_filters:\t0", "Name:\tetcd"];
        assert_eq!(statuses.map(shows_filter), [true, false, false]);
    }

    #[test]
    fn the_death_of_the_child_is_a_refusal() {
        assert!(succeeds_in_child(|| true));
        assert!(!succeeds_in_child(|| false));
        // SAFETY: `raise` is async-signal-safe.
        assert!(!succeeds_in_child(|| unsafe { libc::raise(libc::SIGSYS) } == 0));
    }
}
