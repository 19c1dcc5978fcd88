//! The command tree. Each command, or family of commands, has a file that reads its flags and prints its
//! result.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use cobra::{Command, Errors, Exit, Flag, Flags, HelpText, Outcome, RootFlags, Style};
use golang::system_error;

use crate::open::LockWait;
use crate::output::Format;

mod archive;
mod completion;
mod defrag;
mod hashkv;
mod help;
mod migrate;
mod recover;
mod snapshot;
mod top;
mod verify;
mod version;

/// The root command, `etcdutl`.
pub static ROOT: Command = Command {
    name: "etcdutl",
    usage: "etcdutl",
    short: "An administrative command line tool for etcd3.",
    persistent_flags: &[
        Flag::duration(
            "timeout",
            10,
            "time to wait to obtain a file lock on db file, 0 to block indefinitely",
        ),
        Flag::text("write-out", "simple", "set the output format (fields, json, protobuf, simple, table)")
            .short('w'),
    ],
    style: Style {
        help: HelpText::UsageOnly,
        root_flags: RootFlags::Shown,
        errors: Errors::Twice,
        groups: &[],
    },
    // "Did you mean" suggestions use this order; help sorts by name.
    subcommands: &[
        &defrag::DEFRAG,
        &snapshot::SNAPSHOT,
        &hashkv::HASHKV,
        &version::VERSION,
        &completion::COMPLETION,
        &migrate::MIGRATE,
        &verify::VERIFY,
        &recover::RECOVER,
        &top::TOP,
        &archive::ARCHIVE,
        &help::HELP,
    ],
    ..Command::EMPTY
};

fn format(flags: &Flags) -> Result<Format, Exit> {
    Format::parse(&flags.text("write-out"))
}

/// Prints hints after a successful command. Skips formats for programs, which may read stderr together with stdout.
fn print_hints(flags: &Flags, hints: impl IntoIterator<Item = String>) {
    if matches!(format(flags), Ok(Format::Simple | Format::Table)) {
        hints.into_iter().for_each(cobra::hint::print);
    }
}

/// Asks on the terminal. `unshown` is the report, if it is not on stdout.
fn confirm(unshown: Option<impl Display>) -> Outcome {
    if !io::stdin().is_terminal() {
        let hint = "read the report with --dry-run, and then pass --yes".to_owned();
        return Err(Exit::error("nothing was changed: there is no terminal to ask on").with_hint(Some(hint)));
    }
    let report = unshown.map(|report| format!("{report}\n")).unwrap_or_default();
    let mut answer = String::new();
    let asked =
        write!(io::stderr(), "{report}  Continue? [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
    match asked.map(|_| answer.trim().to_lowercase()).as_deref() {
        Ok("y" | "yes") => Ok(()),
        _ => Err(Exit::error("nothing was changed")),
    }
}

fn lock_wait(flags: &Flags) -> LockWait {
    LockWait::from_flag(flags.duration("timeout"))
}

fn path(bytes: &[u8]) -> PathBuf {
    PathBuf::from(OsString::from_vec(bytes.to_vec()))
}

/// Returns whether the path names a pipe or socket, which can be read only once.
fn is_pipe(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|it| it.file_type().is_fifo() || it.file_type().is_socket())
}

/// Checks that a database file exists, with Go's error text, and that it is not a pipe.
fn must_exist(path: &Path) -> Result<(), String> {
    if is_pipe(path) {
        return Err(format!("{} is a pipe; this command needs a regular file", path.display()));
    }
    std::fs::metadata(path).map(|_| ()).map_err(|error| system_error::on_path("stat", path, &error))
}

/// Returns the path of the database file in a data directory.
fn db_path(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join("snap").join("db")
}
