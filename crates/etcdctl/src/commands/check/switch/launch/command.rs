//! Follows a command line through wrappers and shells to the programs that it runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{Launch, file_name, shell};

/// Stands for text that is known only at run time. No real argument or variable can contain this character.
pub const UNKNOWN: char = '\0';

/// Programs that run the rest of their command line, on the same files. Container runtimes do not.
const WRAPPERS: [&str; 12] = [
    "chrt",
    "dumb-init",
    "env",
    "go-runner",
    "ionice",
    "nice",
    "nohup",
    "numactl",
    "prlimit",
    "stdbuf",
    "taskset",
    "tini",
];
const SHELLS: [&str; 4] = ["ash", "bash", "dash", "sh"];
/// Limits the chain of wrappers and shells, because a script can start itself again.
const COMMANDS_MAX: usize = 256;

/// One run of a program.
#[derive(Clone)]
pub struct Command {
    /// The program, followed by its arguments. Never empty.
    pub words: Vec<String>,
    pub variables: BTreeMap<String, String>,
    pub dir: PathBuf,
}

impl Command {
    pub fn is_etcd(&self) -> bool {
        is_etcd(&self.words[0])
    }

    /// Returns this command and all that it starts. An error names the part of a script that cannot be evaluated.
    pub fn follow(self, launch: &Launch) -> Result<Vec<Command>, String> {
        let (mut all, mut next) = (vec![self], 0);
        while let Some(command) = all.get(next) {
            let started = match command.script() {
                Some(script) => shell::commands(script, command, launch)?,
                None => Vec::from_iter(command.wrapped()),
            };
            all.extend(started);
            next += 1;
            if all.len() > COMMANDS_MAX {
                return Err(format!("more than {COMMANDS_MAX} commands"));
            }
        }
        Ok(all)
    }

    /// Returns the script, if this command is a shell with the option `-c`.
    fn script(&self) -> Option<&str> {
        let arguments = is_one_of(&self.words[0], &SHELLS).then(|| &self.words[1..])?;
        let is_option = |word: &String| word.starts_with('-') || word == "pipefail";
        let (options, rest) = arguments.split_at(arguments.iter().position(|word| !is_option(word))?);
        options.iter().any(|option| !option.starts_with("--") && option.contains('c')).then_some(&rest[0])
    }

    /// Returns the command that a wrapper runs, if it is another wrapper, a shell or etcd.
    fn wrapped(&self) -> Option<Command> {
        let arguments = is_one_of(&self.words[0], &WRAPPERS).then(|| &self.words[1..])?;
        let is_program = |word: &String| {
            is_etcd(word) || [&WRAPPERS[..], &SHELLS].iter().any(|names| is_one_of(word, names))
        };
        let (options, words) = arguments.split_at(arguments.iter().position(is_program)?);
        let mut variables = self.variables.clone();
        if is_one_of(&self.words[0], &["env"]) {
            let mut options = options.iter();
            while let Some(option) = options.next() {
                match option.split_once('=').unwrap_or((option, "")) {
                    ("-" | "-i" | "--ignore-environment", _) => variables.clear(),
                    ("-u" | "--unset", "") => drop(variables.remove(options.next()?)),
                    ("--unset", name) => drop(variables.remove(name)),
                    (name, value) => drop(variables.insert(name.to_owned(), value.to_owned())),
                }
            }
        }
        Some(Command { words: words.to_vec(), variables, dir: self.dir.clone() })
    }
}

fn is_etcd(word: &str) -> bool {
    let name = file_name(Path::new(word));
    !word.contains([' ', '=']) && (name == "etcd" || name.starts_with("etcd-3"))
}

fn is_one_of(word: &str, names: &[&str]) -> bool {
    !word.contains('=') && names.contains(&file_name(Path::new(word)).as_str())
}
