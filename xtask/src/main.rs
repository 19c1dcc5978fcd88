//! `cargo xtask <command>`: development tasks. Each command has one module and one line in [`COMMANDS`].

mod archive;
mod bench;
mod chaos;
mod ci;
mod dependencies;
mod deploy;
mod fuzz;
mod help;
mod image;
mod install;
mod interop;
mod kubernetes;
mod kubernetes_schema;
mod lockstep;
mod mutants;
mod outages;
mod pgo;
mod power;
mod programs;
mod release;
mod released;
mod shell;
mod tidy;
mod ui;
mod upstream;

use std::process::ExitCode;

pub struct Command {
    pub name: &'static str,
    /// One line for the list that `cargo xtask` prints.
    pub about: &'static str,
    pub run: fn(&[String]) -> Result<(), Failure>,
}

/// The error message of a failed command.
#[derive(Debug)]
pub struct Failure(pub String);

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure(error.to_string())
    }
}

const COMMANDS: &[Command] = &[
    ci::COMMAND,
    tidy::COMMAND,
    dependencies::COMMAND,
    release::COMMAND,
    upstream::COMMAND,
    fuzz::COMMAND,
    interop::COMMAND,
    kubernetes::COMMAND,
    kubernetes_schema::COMMAND,
    ui::COMMAND,
    deploy::COMMAND,
    outages::COMMAND,
    archive::COMMAND,
    released::COMMAND,
    lockstep::COMMAND,
    chaos::COMMAND,
    power::COMMAND,
    mutants::COMMAND,
    bench::COMMAND,
    image::COMMAND,
    install::COMMAND,
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((name, rest)) = arguments.split_first() else {
        eprint!("{}", list());
        return ExitCode::from(2);
    };
    let Some(command) = COMMANDS.iter().find(|command| command.name == name) else {
        eprint!("no command {name:?}\n{}", list());
        return ExitCode::from(2);
    };
    match (command.run)(rest) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(text)) => {
            eprintln!("xtask {name}: {text}");
            ExitCode::FAILURE
        }
    }
}

fn list() -> String {
    let lines = COMMANDS.iter().map(|command| format!("  {:<17} {}\n", command.name, command.about));
    format!("cargo xtask <command>\n\n{}", lines.collect::<String>())
}
