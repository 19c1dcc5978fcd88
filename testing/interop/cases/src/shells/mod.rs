//! Our tools as people use them from a shell. Needs bash, zsh, fish, gzip and setsid.

mod completion;
mod mistakes;
mod pipelines;

use std::io;
use std::path::Path;

use support::failure::{During, Outcome};
use tempfile::TempDir;

use crate::Options;
use crate::pty::Pty;
use crate::run::{read_in_background, wait};
use crate::transcript::Tally;

pub fn run(options: &Options) -> Outcome<Tally> {
    let mut total = completion::check(options).during("completion")?;
    total += pipelines::check(options).during("pipelines")?;
    total += mistakes::check(options).during("mistakes")?;
    Ok(total)
}

/// A temporary home directory. Shells that start in it have our tools in their `PATH`.
struct Home {
    folder: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Home {
    fn new(options: &Options) -> io::Result<Home> {
        let folder = TempDir::new()?;
        let programs = std::path::absolute(options.ours.etcdctl.with_file_name(""))?;
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        let variables =
            vec![("PATH", path), ("HOME", folder.path().display().to_string()), ("TERM", "dumb".into())];
        Ok(Home { folder, variables })
    }

    /// Runs a shell on a terminal and types `keys`. Returns the exit code and the terminal's output.
    fn run(&self, shell: &str, arguments: &[&str], keys: &str) -> io::Result<(i32, String)> {
        let mut terminal = Pty::open()?;
        terminal.type_ahead(keys.as_bytes())?;
        let mut child = terminal
            .command(Path::new(shell))?
            .args(arguments)
            .env_clear()
            .envs(self.variables.clone())
            .current_dir(&self.folder)
            .spawn()?;
        let screen = read_in_background(Some(terminal.into_screen()));
        let code =
            wait(&mut child).map_err(|error| io::Error::other(format!("{shell} {arguments:?} {error}")))?;
        Ok((code, String::from_utf8_lossy(&screen.iter().flatten().collect::<Vec<u8>>()).into_owned()))
    }
}

/// Counts one check, and prints `details` if it failed.
fn count(has_passed: bool, details: String) -> Tally {
    if !has_passed {
        println!("--- {details}");
    }
    Tally { compared: 1, differing: usize::from(!has_passed) }
}
