//! etcd's offline tool. It checks and restores snapshots, and defragments, hashes and migrates the files of a
//! stopped member.
//!
//! The crate `cobra` parses the command line. `commands` reads flags and prints results. The operations are
//! in [`status`], [`verify`], [`hashkv`], [`usage`], [`defrag`], [`migrate`] and [`restore`].

mod archived_state;
pub mod commands;
pub mod defrag;
pub mod hashkv;
mod hints;
pub mod history;
mod log;
pub mod migrate;
mod open;
mod output;
mod owner;
mod progress;
pub mod restore;
pub mod status;
pub mod usage;
pub mod verify;

/// Runs a command line and returns the exit code. `args` excludes the program's name.
pub fn run(args: Vec<Vec<u8>>) -> u8 {
    disk::on_unreadable_page(|page| {
        let hint = format!("{}. Repeat the command with an intact copy or a snapshot", page.advice());
        cobra::print_diagnostic(format!("Error: {}", cobra::hint::append(page, Some(hint))));
    });
    cobra::execute(&commands::ROOT, &args)
}
