//! Command line parsing that matches Go's cobra, which etcd's tools use. Help and error texts are identical,
//! because scripts compare them.
//!
//! A tool declares a static tree of [`Command`]s and passes it to [`execute`]. The root's [`Style`] selects
//! the formatting of help and errors.

pub mod command;
pub mod completion;
pub mod exit;
pub mod flags;
pub mod help;
pub mod hint;
mod output;
pub mod parse;

pub use command::{Args, Command, Errors, HelpText, Invocation, RootFlags, Style};
pub use exit::{Exit, Outcome};
pub use flags::{Flag, Flags};
pub use output::{print, print_diagnostic};

use parse::{Parsed, parse};

/// Runs a command line and returns the exit code. `words` excludes the program's name.
pub fn execute(root: &'static Command, words: &[Vec<u8>]) -> u8 {
    if completion::handle_request(root, words) {
        return 0;
    }
    let invocation = match parse(root, words) {
        Ok(Parsed::Run(invocation)) => invocation,
        Ok(Parsed::Help { path }) => {
            print(help::help(&path).as_bytes());
            return 0;
        }
        Err(failure) => {
            let text = failure.text(root.style.errors);
            print_diagnostic(text.strip_suffix('\n').unwrap_or(&text));
            if let Some(replacement) = parse::replacement(root, words) {
                hint::print(format!("use \"{replacement}\" instead"));
            }
            return failure.exit_code();
        }
    };
    match (invocation.run)(invocation) {
        Ok(()) => 0,
        Err(Exit { code, message }) => {
            if let Some(message) = message {
                print_diagnostic(format!("Error: {message}"));
            }
            code
        }
    }
}

#[cfg(test)]
mod tests;
