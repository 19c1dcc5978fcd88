//! Evaluates a unit's `SystemCallFilter`. Source: systemd.exec(5), and `systemd-analyze syscall-filter`.

/// The system calls that Kelson needs and Go's etcd does not make, by systemd's innermost group. The running etcd
/// shows that the filter allows the other calls. Source: docs/hardening.md.
const CALLS: [(&str, &str); 7] = [
    ("@default", "brk clock_nanosleep exit mprotect rseq set_robust_list set_tid_address"),
    ("@basic-io", "writev"),
    ("@file-system", "access fchmod fstatfs getcwd mkdir open readlink rename rmdir statx unlink"),
    ("@io-event", "epoll_wait poll"),
    ("@network-io", "recvmsg sendmmsg shutdown socketpair"),
    ("@process", "clone3"),
    ("@system-service", "fadvise64 ioctl mremap"),
];

/// The groups that contain all of `CALLS`.
const GROUPS_OF_ALL: [&str; 2] = ["@known", "@system-service"];

/// Returns the calls that Kelson needs and the filter forbids. `lines` are the values of `SystemCallFilter`.
pub fn forbidden_calls(lines: &[&str]) -> Vec<&'static str> {
    calls().filter(|(call, group)| !allows(lines, call, group)).map(|(call, _)| call).collect()
}

/// Returns each of `CALLS` with its group.
fn calls() -> impl Iterator<Item = (&'static str, &'static str)> {
    CALLS.into_iter().flat_map(|(group, calls)| calls.split(' ').map(move |call| (call, group)))
}

/// The first line chooses between a list of allowed and a list of forbidden calls. The last line that names the
/// call decides.
fn allows(lines: &[&str], call: &str, group: &str) -> bool {
    let names_call = |line: &&&str| {
        let mut names = line.trim_start_matches('~').split_whitespace().filter_map(|it| it.split(':').next());
        names.any(|name| name == call || name == group || GROUPS_OF_ALL.contains(&name))
    };
    match lines.iter().rfind(names_call) {
        Some(line) => !line.starts_with('~'),
        None => group == "@default" || lines.first().is_none_or(|line| line.starts_with('~')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_filters_allow_every_call() {
        for lines in [
            &[][..],
            &["@system-service"],
            &["@system-service", "~@privileged @resources"],
            &["~@clock @debug @module @mount @obsolete @raw-io @reboot @swap"],
        ] {
            assert_eq!(forbidden_calls(lines), [""; 0], "{lines:?}");
        }
    }

    #[test]
    fn later_lines_override_earlier_ones() {
        assert_eq!(forbidden_calls(&["@system-service", "~fadvise64:EPERM"]), ["fadvise64"]);
        assert_eq!(forbidden_calls(&["~fadvise64", "fadvise64"]), [""; 0]);
        let forbidden = forbidden_calls(&["@basic-io @file-system"]);
        assert!(
            forbidden.contains(&"clone3") && !forbidden.contains(&"statx") && !forbidden.contains(&"brk")
        );
    }

    #[test]
    fn the_manual_lists_every_call() {
        let manual = include_str!("../../../../../../../../docs/hardening.md");
        for (call, _) in calls() {
            assert!(manual.contains(&format!("`{call}`")), "{call}");
        }
    }
}
