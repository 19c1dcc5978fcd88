//! Evaluates a script of `sh -c` without running it. Supports a plain sequence of commands, with quotes, variables
//! and sourced files. Source: "Shell Command Language" in POSIX.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;

use super::command::{Command, UNKNOWN};
use super::{Launch, host_name, read_text};

/// Words that make the effect of a script depend on conditions or on input.
const UNSUPPORTED: [&str; 14] = [
    "!", "[", "[[", "{", "case", "declare", "eval", "for", "function", "if", "read", "test", "until", "while",
];
/// Built-in commands that change neither variables nor the directory.
const HARMLESS: [&str; 9] = [":", "echo", "exit", "printf", "pwd", "trap", "true", "ulimit", "umask"];
/// Stops files that source each other.
const SOURCED_FILES_MAX: usize = 16;

/// Returns the programs that `script` runs, in order. `shell` is the command that runs the script. An error names
/// the part that cannot be evaluated.
pub fn commands(script: &str, shell: &Command, launch: &Launch) -> Result<Vec<Command>, String> {
    let mut state = Shell {
        launch,
        input: script.chars().collect(),
        variables: shell.variables.clone(),
        exported: shell.variables.keys().cloned().collect(),
        exports_all: false,
        dir: shell.dir.clone(),
        sourced_files: 0,
        commands: Vec::new(),
    };
    // bash and container runtimes set this variable.
    if launch.is_pod || shell.words[0].ends_with("bash") {
        state.variables.entry("HOSTNAME".to_owned()).or_insert_with(host_name);
    }
    state.run_all()?;
    Ok(state.commands)
}

#[derive(Clone)]
struct Shell<'a> {
    launch: &'a Launch,
    input: VecDeque<char>,
    variables: BTreeMap<String, String>,
    exported: BTreeSet<String>,
    /// Whether `set -a` is in effect.
    exports_all: bool,
    dir: PathBuf,
    sourced_files: usize,
    commands: Vec<Command>,
}

type Assignments = Vec<(String, String)>;

impl Shell<'_> {
    fn run_all(&mut self) -> Result<(), String> {
        while !self.input.is_empty() {
            let (assignments, words) = self.read_command()?;
            self.run(assignments, words)?;
        }
        Ok(())
    }

    fn run(&mut self, assignments: Assignments, mut words: Vec<String>) -> Result<(), String> {
        if words.first().is_some_and(|first| first == "exec") {
            words.remove(0);
        }
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [] => assignments.into_iter().for_each(|(name, value)| self.assign(name, value)),
            ["export", ref names @ ..] => names.iter().for_each(|word| self.export(word)),
            ["unset", ref names @ ..] => self.variables.retain(|name, _| !names.contains(&name.as_str())),
            ["set", ref options @ ..] => options.iter().for_each(|option| self.set(option)),
            ["cd", dir] => self.dir.push(dir),
            ["." | "source", file] => self.source(file)?,
            [first, ..] if UNSUPPORTED.contains(&first) => return Err(format!("`{first}`")),
            [first, ..] if HARMLESS.contains(&first) => {}
            _ => self.record(assignments, words),
        }
        Ok(())
    }

    fn assign(&mut self, name: String, value: String) {
        self.exported.extend(self.exports_all.then(|| name.clone()));
        self.variables.insert(name, value);
    }

    fn export(&mut self, word: &str) {
        self.variables.extend(word.split_once('=').map(|(name, value)| (name.into(), value.into())));
        self.exported.extend(word.split('=').next().map(str::to_owned));
    }

    fn set(&mut self, option: &str) {
        if option == "allexport" || (option.starts_with(['-', '+']) && option.contains('a')) {
            self.exports_all = !option.starts_with('+');
        }
    }

    fn source(&mut self, file: &str) -> Result<(), String> {
        self.sourced_files += 1;
        let path = self.launch.locate(self.dir.join(file)).ok();
        let text =
            path.filter(|_| self.sourced_files <= SOURCED_FILES_MAX).and_then(|it| read_text(&it).ok());
        let text = text.ok_or_else(|| format!("the sourced file {file}"))?;
        self.input = text.chars().chain(['\n']).chain(self.input.drain(..)).collect();
        Ok(())
    }

    fn record(&mut self, assignments: Assignments, words: Vec<String>) {
        let mut variables = self.variables.clone();
        variables.retain(|name, _| self.exported.contains(name));
        variables.extend(assignments);
        self.commands.push(Command { words, variables, dir: self.dir.clone() });
    }

    /// Consumes one command and its separator. Assumes that the commands before `&&` succeed.
    fn read_command(&mut self) -> Result<(Assignments, Vec<String>), String> {
        let (mut assignments, mut words) = (Vec::new(), Vec::<String>::new());
        loop {
            self.take_while(|c| matches!(c, ' ' | '\t'));
            if self.skip("\\\n") || self.skip_redirection()? {
                continue;
            }
            if self.skip("||") {
                return Err("`||`".to_owned());
            }
            if self.input.is_empty() || ["&&", ";", "\n", "|"].iter().any(|separator| self.skip(separator)) {
                return Ok((assignments, words));
            }
            let name_len = self.input.iter().take_while(|c| is_name(**c)).count();
            let is_assignment = name_len > 0 && self.input.get(name_len) == Some(&'=');
            match self.input[0] {
                '#' => drop(self.take_while(|c| c != '\n')),
                c @ ('&' | '(' | ')') => return Err(format!("`{c}`")),
                _ if is_assignment && words.is_empty() => {
                    let name = self.take_while(is_name);
                    self.skip("=");
                    assignments.push((name, self.read_word(Splitting::Off)?.concat()));
                }
                _ if is_assignment && words[0] == "export" => words.extend(self.read_word(Splitting::Off)?),
                _ => words.extend(self.read_word(Splitting::AtBlanks)?),
            }
        }
    }

    /// Consumes a redirection such as `2>&1` or `>> file`, and returns whether there was one.
    fn skip_redirection(&mut self) -> Result<bool, String> {
        let prefix_len = self.input.iter().take_while(|c| c.is_ascii_digit() || **c == '&').count();
        if !matches!(self.input.get(prefix_len), Some('<' | '>')) {
            return Ok(false);
        }
        self.input.drain(..prefix_len);
        if self.take_while(|c| matches!(c, '<' | '>' | '&' | ' ')).starts_with("<<") {
            return Err("`<<`".to_owned());
        }
        self.read_word(Splitting::Off).map(|_| true)
    }

    /// Consumes one word, and returns the words that it expands to.
    fn read_word(&mut self, splitting: Splitting) -> Result<Vec<String>, String> {
        let (mut words, mut word, mut is_quoted) = (Vec::new(), None::<String>, false);
        while let Some(c) = self.input.pop_front_if(|c| is_quoted || !" \t\n;&|<>()".contains(*c)) {
            match c {
                '\\' if self.skip("\n") => {}
                '\\' => {
                    let escaped = self.input.pop_front_if(|next| !is_quoted || "$`\"\\".contains(*next));
                    word.get_or_insert_default().push(escaped.unwrap_or(c));
                }
                '"' => {
                    is_quoted = !is_quoted;
                    word.get_or_insert_default();
                }
                '\'' if !is_quoted => word.get_or_insert_default().push_str(&self.take_until('\'')?),
                '$' | '`' => {
                    for c in self.read_expansion(c)?.chars() {
                        match !is_quoted && splitting == Splitting::AtBlanks && " \t\n".contains(c) {
                            true => words.extend(word.take()),
                            false => word.get_or_insert_default().push(c),
                        }
                    }
                }
                _ => word.get_or_insert_default().push(c),
            }
        }
        words.extend(word);
        if is_quoted { Err("an unclosed `\"`".to_owned()) } else { Ok(words) }
    }

    /// Consumes the expansion that `opening` begins, and returns its value.
    fn read_expansion(&mut self, opening: char) -> Result<String, String> {
        if opening == '`' || self.skip("(") {
            let script = self.take_until(if opening == '`' { '`' } else { ')' })?;
            return self.output_of(&script);
        }
        let reference = match self.input.front() {
            Some('{') => self.take_until('}')?.split_off(1),
            Some(c) if "@*#?$!".contains(*c) => self.input.pop_front().into_iter().collect(),
            _ => self.take_while(is_name),
        };
        let (name, rest) = reference.split_at(reference.find(|c| !is_name(c)).unwrap_or(reference.len()));
        let value = self.variables.get(name).cloned().unwrap_or_default();
        Ok(match rest.strip_prefix(":-").filter(|default| !default.contains(['$', '`', '"', '\'', '\\'])) {
            _ if reference.is_empty() => "$".to_owned(),
            _ if name.starts_with(|c: char| c.is_ascii_digit()) => UNKNOWN.into(),
            Some(default) if value.is_empty() => default.to_owned(),
            None if !rest.is_empty() => UNKNOWN.into(),
            _ => value,
        })
    }

    /// Records the programs of a command substitution, and returns its output.
    fn output_of(&mut self, script: &str) -> Result<String, String> {
        if script.contains('(') {
            return Err("a nested `(`".to_owned());
        }
        let mut subshell = Shell {
            input: script.chars().collect(),
            commands: Vec::new(),
            // A sourced file could repeat the substitution without end.
            sourced_files: SOURCED_FILES_MAX,
            ..self.clone()
        };
        // The output is unknown anyway, so a part that cannot be evaluated is no obstacle.
        subshell.run_all().ok();
        self.commands.append(&mut subshell.commands);
        Ok(match script.trim() {
            "hostname" | "uname -n" => host_name(),
            "hostname -s" => host_name().split('.').next().unwrap_or_default().to_owned(),
            _ => UNKNOWN.into(),
        })
    }

    /// Consumes `text` if the input begins with it.
    fn skip(&mut self, text: &str) -> bool {
        let is_next = self.input.iter().copied().take(text.len()).eq(text.chars());
        self.input.drain(..if is_next { text.len() } else { 0 });
        is_next
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> String {
        std::iter::from_fn(|| self.input.pop_front_if(|c| accepts(*c))).collect()
    }

    /// Consumes the text up to `end`, and `end` itself.
    fn take_until(&mut self, end: char) -> Result<String, String> {
        let text = self.take_while(|c| c != end);
        self.input.pop_front().map(|_| text).ok_or_else(|| format!("a missing `{end}`"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Splitting {
    Off,
    AtBlanks,
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evaluate(script: &str) -> Result<Vec<Command>, String> {
        let variables = [("TWO".to_owned(), "a  b".to_owned())].into();
        commands(
            script,
            &Command { words: vec!["sh".into()], variables, dir: "/".into() },
            &Launch::default(),
        )
    }

    /// The real shell supplies the expected values.
    #[test]
    fn arguments_and_variables_equal_those_of_the_real_shell() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("env"), "# it's a comment\nX='from a file'\nexport Y=2").unwrap();
        for script in [
            r#"% $TWO "$TWO" x${TWO}y '$TWO' \$TWO "\$ \a \"" "" $NONE a#b $ # c"#,
            "X=$TWO % ${NONE:-c d} \"${TWO:-c}\" \\\n  e\\\nf 2>&1",
            "X=1; Y=$X$X; export Y; TWO=3\nexec % $X 2> /dev/null",
            "set -eu && export X=$TWO Y=\"it's\" && unset TWO && % a=b",
            "cd DIR; . ./env; % $X",
            "set -a; . DIR/env; set +a; Z=1; %",
        ] {
            let script = script.replace("DIR", dir.path().to_str().unwrap());
            let printer = r#"sh -c 'printf "%s|" "$@" "$TWO" "$X" "$Y" "$Z"' sh"#;
            let mut real = std::process::Command::new("/bin/sh");
            real.args(["-c", &script.replacen('%', printer, 1)]).env_clear().env("TWO", "a  b");
            let [command] = &evaluate(&script).unwrap()[..] else { panic!("{script}") };
            let values =
                ["TWO", "X", "Y", "Z"].map(|name| command.variables.get(name).cloned().unwrap_or_default());
            let ours: String = command.words[1..].iter().chain(&values).map(|it| format!("{it}|")).collect();
            assert_eq!(ours, String::from_utf8(real.output().unwrap().stdout).unwrap(), "{script}");
        }
    }

    #[test]
    fn substitutions_and_pipes_run_programs_too() {
        let commands = evaluate("N=$(nproc) etcd `hostname` $1 | tee log").unwrap();
        let programs: Vec<&str> = commands.iter().map(|command| command.words[0].as_str()).collect();
        assert_eq!(programs, ["nproc", "hostname", "etcd", "tee"]);
        assert_eq!(commands[2].words[1..], [host_name(), UNKNOWN.into()]);
        assert_eq!(commands[2].variables["N"], UNKNOWN.to_string());
    }

    #[test]
    fn conditions_and_broken_scripts_are_not_evaluated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let endless = format!(". {}", file.path().display());
        std::fs::write(&file, &endless).unwrap();
        for script in
            ["if a; then b; fi", "a || b", "[ -f a ] && b", "a &", "(a)", "a 'b", "a \"b", "a ${b", &endless]
        {
            assert!(evaluate(script).is_err(), "{script}");
        }
    }
}
