//! Hints: Kelson's additions to etcd's output, which name a cause and the next command. They go to stderr.
//!
//! Compat: scripts search the last line for etcd's error text. A hint about an error therefore continues that
//! line. Other hints get a line of their own, after the regular output.

use std::fmt::Display;

use crate::{Exit, print_diagnostic};

/// Returns an error message, followed by the hint if there is one.
pub fn append(message: impl Display, hint: Option<String>) -> String {
    match hint {
        Some(hint) => format!("{message}; hint: {hint}"),
        None => message.to_string(),
    }
}

/// Prints a hint on a line of its own.
pub fn print(hint: impl Display) {
    print_diagnostic(format!("Hint: {hint}"));
}

impl Exit {
    /// Appends the hint, if any, to the message. A silent exit stays silent.
    pub fn with_hint(self, hint: Option<String>) -> Exit {
        Exit { code: self.code, message: self.message.map(|message| append(message, hint)) }
    }
}
