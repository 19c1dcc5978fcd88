//! Completes command lines in real shells.

use std::{fs, io};

use super::{Home, count};
use crate::Options;
use crate::transcript::Tally;

/// A line, and its last word after completion.
const LINES: &[(&str, &str)] = &[
    ("etcdctl mem", "member"),
    ("etcdctl --cacert ca.crt member l", "list"),
    ("etcdctl --cacert=ca.crt member l", "list"),
    ("etcdctl --endpoints=https://a:1,https://b:2 --user root:x member l", "list"),
    ("etcdctl --password 'a b' --user= member l", "list"),
    ("etcdctl --user lease --debug member -w json r", "remove"),
    ("etcdctl --dial-timeout $TERM snapshot s", "save"),
    ("etcdctl get key --pref", "--prefix"),
    ("etcdctl member list --cac", "--cacert"),
    ("etcdctl --cacert c", "ca.crt"),
    ("etcdctl --cacert=c", "--cacert=ca.crt"),
    ("etcdctl completion z", "zsh"),
    ("etcdutl --timeout 1s snapshot st", "status"),
    ("etcdutl snapshot status c", "ca.crt"),
];

/// Shells in which Tab is typed, with their arguments and the commands that load the scripts.
const INTERACTIVE: [(&str, &str, &str); 3] = [
    ("bash", "--norc", "source <(etcdctl completion bash); source <(etcdutl completion bash)"),
    (
        "zsh",
        "-f",
        "autoload compinit; compinit -u -D; source <(etcdctl completion zsh); source <(etcdutl completion zsh)",
    ),
    (
        "zsh",
        "-f",
        "for t in etcdctl etcdutl; $t completion zsh > _$t\nfpath+=(~); autoload compinit; compinit -u -D",
    ),
];

pub fn check(options: &Options) -> io::Result<Tally> {
    let mut total = Tally::default();
    for (shell, argument, setup) in INTERACTIVE {
        // After Tab, Ctrl-A goes to the start of the line, so that it is recorded and not run.
        let typed: String = LINES.iter().map(|(line, _)| format!("{line}\t\x01echo >>results \n")).collect();
        total += check_shell(options, shell, &[argument], &format!("{setup}\n{typed}exit\n"))?;
    }
    let query = |(line, _): &(&str, &str)| {
        format!("echo (complete -C {line:?} | cut -f1 | string join +) >>results\n")
    };
    let queries: String = LINES.iter().map(query).collect();
    let script = format!("etcdctl completion fish | source; etcdutl completion fish | source\n{queries}");
    total += check_shell(options, "fish", &["--no-config", "-c", &script], "")?;
    Ok(total)
}

fn check_shell(options: &Options, shell: &str, arguments: &[&str], keys: &str) -> io::Result<Tally> {
    let home = Home::new(options)?;
    fs::write(home.folder.path().join("ca.crt"), "")?;
    let (_, screen) = home.run(shell, arguments, keys)?;
    let results = fs::read_to_string(home.folder.path().join("results")).unwrap_or_default();
    if results.lines().count() != LINES.len() {
        return Err(io::Error::other(format!("{shell} did not record all lines:\n{screen}")));
    }
    let mut total = Tally::default();
    for ((line, expected), result) in LINES.iter().zip(results.lines()) {
        let has_passed = result.rsplit(' ').next() == Some(expected);
        total += count(has_passed, format!("{shell}: {line:?} became {result:?}, expected {expected:?}"));
    }
    Ok(total)
}
