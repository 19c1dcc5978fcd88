//! Describes the start of a member's process: its arguments, variables, limits and view of the file system.

mod command;
mod image;
pub mod manifest;
mod shell;
pub mod unit;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use golang::system_error;
use settings::yaml;

use command::{Command, UNKNOWN};

/// A larger file is probably a snapshot or a device that was named by mistake.
const TEXT_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Default)]
pub struct Launch {
    /// The file that describes the start.
    pub file: PathBuf,
    /// Excludes the program's name.
    pub arguments: Vec<String>,
    pub variables: BTreeMap<String, String>,
    /// The environment file of each variable that comes from one.
    pub variable_files: BTreeMap<String, PathBuf>,
    /// The limit of locked memory, or `None` if it is unknown. `u64::MAX` stands for no limit.
    pub locked_bytes_max: Option<u64>,
    pub address_space_bytes_max: Option<u64>,
    /// Remarks on parts of the file that have no effect, or that could not be evaluated.
    pub warnings: Vec<String>,
    /// The reasons why Kelson cannot start this way.
    pub failures: Vec<String>,
    pub is_pod: bool,
    working_dir: PathBuf,
    /// The host path of each mount point. An image, and a volume other than `hostPath`, have none.
    mounts: BTreeMap<PathBuf, Option<PathBuf>>,
}

impl Launch {
    pub fn of_config_file(file: &Path) -> Result<Launch, String> {
        // A pipe can be read only once, and the settings need it.
        let text = if file.is_file() { read_text(file)? } else { String::new() };
        if yaml::first_document(&text).is_ok_and(|document| document["kind"] == "Pod") {
            return Err(format!("{} describes a pod: pass it with --manifest", file.display()));
        }
        let is_assignment = |line: &str| {
            line.split_once('=').is_some_and(|(name, _)| name.starts_with("ETCD_") && !name.contains(':'))
        };
        if text.lines().any(|line| line.trim_end() == "[Service]" || is_assignment(line)) {
            return Err(format!(
                "{} is a file of systemd: pass the member's unit with --unit",
                file.display()
            ));
        }
        let arguments = vec![format!("--config-file={}", file.display())];
        Ok(Launch { file: file.to_owned(), arguments, ..Launch::default() })
    }

    /// Translates a path of the member's process into a path of this machine.
    pub fn locate(&self, path: impl AsRef<Path>) -> Result<PathBuf, String> {
        let path = self.working_dir.join(path);
        // A nested mount point sorts after its parent, and hides it.
        match self.mounts.iter().rev().find_map(|(point, host)| Some((host, path.strip_prefix(point).ok()?)))
        {
            Some((Some(host), rest)) => Ok(host.components().chain(rest.components()).collect()),
            _ if self.is_pod => Err(format!("no hostPath volume of the pod holds {}", path.display())),
            Some((None, _)) => Err(format!("{} is inside RootImage, and cannot be checked", path.display())),
            None => Ok(path),
        }
    }

    /// Returns the commands that a command line runs. `words` must not be empty.
    fn follow(&self, words: Vec<String>) -> Result<Vec<Command>, String> {
        Command { words, variables: self.variables.clone(), dir: self.working_dir.clone() }.follow(self)
    }

    /// Takes the arguments, the variables and the directory of etcd from a command line, which may start it through
    /// wrappers and `sh -c`. Returns all commands that the line runs.
    fn set_command(&mut self, words: Vec<String>) -> Result<Vec<Command>, String> {
        let unchecked = |why: &str| {
            let remedy = "check a copy that has etcd's own command line, with the paths of this machine";
            format!("{} {why}: {remedy}", self.file.display())
        };
        let commands = self
            .follow(words)
            .map_err(|part| unchecked(&format!("has a script with {part}, which cannot be checked")))?;
        let is_program =
            |it: &&Command| it.is_etcd() && !self.locate(&it.words[0]).is_ok_and(|path| is_script(&path));
        let [etcd] = commands.iter().filter(is_program).collect::<Vec<_>>()[..] else {
            return Err(unchecked(
                "does not run etcd directly, and script files and containers cannot be checked",
            ));
        };
        let settings = etcd.variables.iter().filter(|(name, _)| name.starts_with("ETCD_"));
        if etcd.words.iter().chain(settings.map(|(_, value)| value)).any(|text| text.contains(UNKNOWN)) {
            return Err(unchecked("computes a setting of etcd in a script"));
        }
        self.variable_files.retain(|name, _| self.variables.get(name) == etcd.variables.get(name));
        self.arguments = etcd.words[1..].to_vec();
        self.variables = etcd.variables.clone();
        self.working_dir = etcd.dir.clone();
        Ok(commands)
    }
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

pub fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned()
}

fn is_script(program: &Path) -> bool {
    let mut start = [0; 2];
    let read = |mut file: std::fs::File| file.read_exact(&mut start);
    program.is_file() && std::fs::File::open(program).and_then(read).is_ok() && start == *b"#!"
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| system_error::on_path("read", path, &error))?;
    if bytes.len() as u64 == TEXT_BYTES_MAX {
        return Err(format!("{} is too large for a file of settings", path.display()));
    }
    Ok(bytes)
}

fn read_text(path: &Path) -> Result<String, String> {
    yaml::decode_text(&read_bytes(path)?).map_err(|why| format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_line_that_reaches_etcd_unchanged_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("etcd");
        std::fs::write(&script, "#!/bin/sh\nexec etcd.real --enable-v2 \"$@\"").unwrap();
        // `~` stands for a blank inside a word.
        for (command, is_accepted) in [
            ("/opt/etcd-3.6.17 --name=a", true),
            ("/usr/bin/ionice -c2 env A=1 etcd --name=a", true),
            ("/bin/bash -c GOMAXPROCS=$(nproc)~/usr/bin/etcd~--name=a", true),
            ("nice sh -e -c mkdir~-p~/var/lib/etcd;N=a;exec~taskset~1~etcd~--name=$N", true),
            ("bash -ec etcd~--name=$(cat~name)", false),
            ("bash -ec ETCD_NAME=$(cat~name)~etcd", false),
            ("bash -c docker~run~image~etcd~--name=a", false),
            ("bash start.sh etcd --name=a", false),
            ("/usr/bin/podman start -a etcd", false),
            ("docker run --name etcd image /usr/local/bin/etcd --name=a", false),
            (&format!("{} --name=a", script.display()), false),
        ] {
            let mut launch = Launch::default();
            let result = launch.set_command(command.split(' ').map(|word| word.replace('~', " ")).collect());
            let arguments = result.ok().map(|_| launch.arguments.join(" "));
            assert_eq!(arguments.as_deref(), is_accepted.then_some("--name=a"), "{command}");
        }
    }

    #[test]
    fn env_changes_the_variables() {
        for (command, expected) in
            [("env -u A C=3 etcd", "BC"), ("env -i C=3 etcd", "C"), ("nice etcd", "AB")]
        {
            let variables = ["A", "B"].map(|name| (name.to_owned(), String::new())).into();
            let mut launch = Launch { variables, ..Launch::default() };
            launch.set_command(command.split(' ').map(String::from).collect()).unwrap();
            assert_eq!(launch.variables.into_keys().collect::<String>(), expected);
        }
    }

    #[test]
    fn a_file_of_another_kind_names_its_option() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, option) in
            [("kind: Pod", "--manifest"), ("ETCD_NAME=a", "--unit"), ("[Service]\r\n", "--unit")]
        {
            std::fs::write(&file, text).unwrap();
            assert!(Launch::of_config_file(file.path()).unwrap_err().contains(option), "{text}");
        }
    }
}
