//! The error type of the test programs: a message that explains why a run stopped.

use std::fmt;

#[derive(Debug, PartialEq)]
pub struct Failure(pub String);

pub type Outcome<T = ()> = Result<T, Failure>;

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure(error.to_string())
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        failure.0
    }
}

/// Returns an error with the message `text`.
pub fn fail<T>(text: impl Into<String>) -> Outcome<T> {
    Err(Failure(text.into()))
}

/// Returns early with the formatted message as an error, unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::failure::Failure(format!($($message)+)).into());
        }
    };
}
pub use ensure;

/// Prefixes an error with the action that failed.
pub trait During<T> {
    fn during(self, action: impl fmt::Display) -> Outcome<T>;
}

impl<T, E: fmt::Display> During<T> for Result<T, E> {
    fn during(self, action: impl fmt::Display) -> Outcome<T> {
        self.map_err(|error| Failure(format!("{action}: {error}")))
    }
}

/// Turns a missing value into an error.
pub trait OrFail<T> {
    fn or_fail(self, text: impl fmt::Display) -> Outcome<T>;
}

impl<T> OrFail<T> for Option<T> {
    fn or_fail(self, text: impl fmt::Display) -> Outcome<T> {
        self.ok_or_else(|| Failure(text.to_string()))
    }
}
