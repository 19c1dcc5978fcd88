//! Records and prints the outcome of each check.

use support::failure::{Outcome, ensure};

pub struct Transcript {
    pub side: &'static str,
    outcomes: Vec<(String, String)>,
}

impl Transcript {
    pub fn new(side: &'static str) -> Transcript {
        println!("-- {side}");
        Transcript { side, outcomes: Vec::new() }
    }

    /// Records an outcome. Its text must be equal for servers that behave the same.
    pub fn note(&mut self, check: &str, outcome: impl Into<String>) {
        let outcome = outcome.into();
        println!("   {check}: {outcome}");
        self.outcomes.push((check.to_owned(), outcome));
    }

    /// Records an outcome and fails unless it equals `wanted`. This catches a failure that both servers
    /// share.
    pub fn expect(&mut self, check: &str, outcome: impl Into<String>, wanted: &str) -> Outcome {
        let outcome = outcome.into();
        self.note(check, outcome.clone());
        ensure!(outcome == wanted, "{check}: {outcome:?} instead of {wanted:?}");
        Ok(())
    }

    /// Prints a remark that is not compared.
    pub fn remark(&self, text: &str) {
        for line in text.lines() {
            println!("   ~ {line}");
        }
    }

    pub fn outcomes(&self) -> &[(String, String)] {
        &self.outcomes
    }
}
