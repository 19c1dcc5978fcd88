//! Reads a systemd service with its drop-ins and environment files. Source: systemd.unit(5).

mod sandbox;
mod syntax;
mod syscall_filter;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use golang::system_error;

use super::{Launch, file_name, host_name, read_bytes};

/// The directories of system units, highest priority first.
const SEARCH_PATH: [&str; 8] = [
    "/etc/systemd/system.control",
    "/run/systemd/system.control",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The settings that create directories, each with its variable and the parent of its directories.
const DIRECTORIES: [(&str, &str, &str); 5] = [
    ("CacheDirectory", "CACHE_DIRECTORY", "/var/cache"),
    ("ConfigurationDirectory", "CONFIGURATION_DIRECTORY", "/etc"),
    ("LogsDirectory", "LOGS_DIRECTORY", "/var/log"),
    ("RuntimeDirectory", "RUNTIME_DIRECTORY", "/run"),
    ("StateDirectory", "STATE_DIRECTORY", "/var/lib"),
];
const CREDENTIALS: [&str; 5] = [
    "ImportCredential",
    "LoadCredential",
    "LoadCredentialEncrypted",
    "SetCredential",
    "SetCredentialEncrypted",
];

/// The characters before the program in `ExecStart` that change how it runs.
const PREFIXES: [char; 5] = ['@', '-', ':', '+', '!'];

/// Reads the unit at `file`, or the installed unit of that name.
pub fn read(file: &Path) -> Result<Launch, String> {
    Unit::find(file, &SEARCH_PATH.map(PathBuf::from))?.launch()
}

struct Unit {
    file: PathBuf,
    /// The name without `.service`: `etcd` or `etcd@instance`.
    stem: String,
    /// The manager's defaults, followed by the assignments of the unit file and of its drop-ins.
    assignments: Vec<(String, String)>,
}

impl Unit {
    /// Collects the unit's files. A unit outside `search_path` has only the drop-ins next to it.
    fn find(given: &Path, search_path: &[PathBuf]) -> Result<Unit, String> {
        let name = file_name(given);
        let stem = name.strip_suffix(".service").unwrap_or(&name);
        let parent = [disk::parent_of(given).to_owned()];
        let is_name = given == Path::new(&name) && !(given.is_file() && given.extension().is_some());
        let is_installed = is_name || parent[0].canonicalize().is_ok_and(|dir| search_path.contains(&dir));
        let dirs = if is_installed { search_path } else { &parent };

        let mut names = vec![format!("{stem}.service")];
        names.extend(stem.split_once('@').map(|(prefix, _)| format!("{prefix}@.service")));
        let mut candidates = names.iter().flat_map(|name| dirs.iter().map(move |dir| dir.join(name)));
        let file = candidates.find(|file| file.exists()).unwrap_or_else(|| given.to_owned());
        let mut assignments = if is_installed { manager_defaults(search_path)? } else { Vec::new() };
        assignments.extend(syntax::section(&read_text(&file)?, "[Service]"));

        names.extend(stem.rmatch_indices('-').map(|(at, _)| format!("{}-.service", &stem[..at])));
        names.push("service".to_owned());
        let mut drop_ins = BTreeMap::new();
        for dir in dirs {
            for name in &names {
                for path in matching(&dir.join(format!("{name}.d/*.conf")))? {
                    drop_ins.entry(file_name(&path)).or_insert(path);
                }
            }
        }
        for path in drop_ins.values() {
            assignments.extend(syntax::section(&read_text(path)?, "[Service]"));
        }
        Ok(Unit { file, stem: stem.to_owned(), assignments })
    }

    fn launch(&self) -> Result<Launch, String> {
        let working_dir = match self.last("WorkingDirectory").trim_start_matches('-') {
            "~" => self.account().map(|account| account.home).unwrap_or_default(),
            dir => self.expand(dir)?,
        };
        let mut launch = Launch {
            file: self.file.clone(),
            locked_bytes_max: Some(self.locked_bytes_max()),
            address_space_bytes_max: self.limit_bytes("LimitAS"),
            working_dir: Path::new("/").join(working_dir),
            ..Launch::default()
        };
        self.mount(&mut launch)?;
        self.check_restrictions(&mut launch)?;
        self.set_manager_variables(&mut launch)?;
        self.read_variables(&mut launch)?;
        launch.set_command(self.command(&launch.variables)?)?;
        Ok(launch)
    }

    /// Sets the variables that come from systemd itself, and warns of those that no file shows.
    fn set_manager_variables(&self, launch: &mut Launch) -> Result<(), String> {
        let mut set = |name: &str, value: &str| launch.variables.insert(name.to_owned(), value.to_owned());
        for (name, value) in self.words("DefaultEnvironment")?.iter().filter_map(|word| word.split_once('='))
        {
            set(name, value);
        }
        if let Some(account) = self.account().filter(|_| !self.last("User").is_empty()) {
            set("USER", &account.name);
            set("LOGNAME", &account.name);
            set("HOME", &account.home);
            set("SHELL", &account.shell);
        }
        for (name, dirs) in self.directories()? {
            set(name, &dirs.join(":"));
        }
        if CREDENTIALS.iter().any(|key| !self.last(key).is_empty()) {
            set("CREDENTIALS_DIRECTORY", &self.specifier('d')?);
        }
        let sets_variables = self.list("ExecStartPre").iter().any(|line| line.contains("set-environment"));
        let unseen = ["PassEnvironment", "PAMName"].into_iter().filter(|key| !self.last(key).is_empty());
        for source in unseen.chain(sets_variables.then_some("systemctl set-environment")) {
            launch.warnings.push(format!("variables of {source} not checked: check a copy that lists them"));
        }
        Ok(())
    }

    /// Returns the directories that systemd creates for the unit, by the variable that lists them.
    fn directories(&self) -> Result<Vec<(&'static str, Vec<String>)>, String> {
        let mut all = Vec::new();
        for (key, variable, parent) in DIRECTORIES {
            // The part after a colon names a symbolic link.
            let path = |word: &String| format!("{parent}/{}", word.split(':').next().unwrap_or_default());
            let dirs: Vec<String> = self.words(key)?.iter().map(path).collect();
            all.extend((!dirs.is_empty()).then_some((variable, dirs)));
        }
        Ok(all)
    }

    /// Sets the unit's variables. Environment files override `Environment`, wherever the unit names them.
    fn read_variables(&self, launch: &mut Launch) -> Result<(), String> {
        for word in self.words("Environment")? {
            launch.variables.extend(word.split_once('=').map(|(name, value)| (name.into(), value.into())));
        }
        for value in self.list("EnvironmentFile") {
            for path in matching(Path::new(&self.expand(value.trim_start_matches('-'))?))? {
                // An optional file that is unreadable is an error here, because systemd reads it as root.
                if !value.starts_with('-') || path.try_exists().unwrap_or(true) {
                    read_environment_file(&path, launch)?;
                }
            }
        }
        let unset = self.words("UnsetEnvironment")?;
        launch
            .variables
            .retain(|name, value| !unset.contains(name) && !unset.contains(&format!("{name}={value}")));
        Ok(())
    }

    fn command(&self, variables: &BTreeMap<String, String>) -> Result<Vec<String>, String> {
        let words = self.words("ExecStart")?;
        let Some((first, arguments)) = words.split_first().filter(|_| self.list("ExecStart").len() == 1)
        else {
            return Err(self.invalid("[Service] needs exactly one ExecStart; to replace it, a drop-in begins with an empty `ExecStart=`"));
        };
        let prefixes = self.prefixes();
        let mut command = vec![first.trim_start_matches(PREFIXES).to_owned()];
        // With `@`, the first argument is the name of the process. `:` turns substitution off.
        for word in arguments.iter().skip(usize::from(prefixes.contains('@'))) {
            match prefixes.contains(':') {
                true => command.push(word.clone()),
                false => {
                    command.extend(syntax::substitute(word, variables).map_err(|why| self.invalid(&why))?)
                }
            }
        }
        Ok(command)
    }

    fn prefixes(&self) -> String {
        let command = self.last("ExecStart").trim_start_matches(['"', '\'']);
        command.chars().take_while(|c| PREFIXES.contains(c)).collect()
    }

    fn values(&self, key: &str) -> impl DoubleEndedIterator<Item = &str> {
        self.assignments.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Returns the values of `key` after its last empty assignment, which resets the list.
    fn list(&self, key: &str) -> Vec<&str> {
        let mut list: Vec<&str> = self.values(key).rev().take_while(|value| !value.is_empty()).collect();
        list.reverse();
        list
    }

    /// Returns whether a switch is on. Values other than booleans select a mode, as in `PrivateUsers=self`.
    fn is_on(&self, key: &str) -> bool {
        !matches!(self.last(key).to_lowercase().as_str(), "" | "0" | "no" | "n" | "false" | "f" | "off")
    }

    fn last(&self, key: &str) -> &str {
        self.list(key).pop().unwrap_or_default()
    }

    fn words(&self, key: &str) -> Result<Vec<String>, String> {
        let words =
            syntax::words(&self.list(key).join(" ")).map_err(|why| self.invalid(&format!("{key}: {why}")))?;
        words.iter().map(|word| self.expand(word)).collect()
    }

    /// Replaces specifiers such as `%H`.
    fn expand(&self, text: &str) -> Result<String, String> {
        let (mut expanded, mut chars) = (String::new(), text.chars().peekable());
        while let Some(c) = chars.next() {
            match chars.next_if(|next| c == '%' && (*next == '%' || next.is_ascii_alphanumeric())) {
                Some(letter) => expanded += &self.specifier(letter)?,
                None => expanded.push(c),
            }
        }
        Ok(expanded)
    }

    fn specifier(&self, letter: char) -> Result<String, String> {
        let (prefix, instance) = self.stem.split_once('@').unwrap_or((&self.stem, ""));
        let host = host_name();
        Ok(match letter {
            '%' => "%".into(),
            'H' => host,
            'l' => host.split('.').next().unwrap_or_default().into(),
            'm' => read_text(Path::new("/etc/machine-id"))?.trim().into(),
            'n' => format!("{}.service", self.stem),
            'N' => self.stem.clone(),
            'p' => prefix.into(),
            'P' => prefix.replace('-', "/"),
            'i' => instance.into(),
            'I' => instance.replace('-', "/"),
            'j' => prefix.rsplit('-').next().unwrap_or_default().into(),
            'd' => format!("/run/credentials/{}.service", self.stem),
            'u' | 'g' => "root".into(),
            'h' => "/root".into(),
            'C' => "/var/cache".into(),
            'E' => "/etc".into(),
            'L' => "/var/log".into(),
            'S' => "/var/lib".into(),
            't' => "/run".into(),
            'T' => "/tmp".into(),
            _ => return Err(self.invalid(&format!("cannot resolve %{letter}: check a copy with its value"))),
        })
    }

    fn invalid(&self, why: &str) -> String {
        format!("{}: {why}", self.file.display())
    }
}

/// Returns the settings such as `DefaultEnvironment` from `system.conf` and its drop-ins. Source:
/// systemd-system.conf(5).
fn manager_defaults(search_path: &[PathBuf]) -> Result<Vec<(String, String)>, String> {
    let files = search_path.iter().map(|dir| dir.with_file_name("system.conf"));
    let mut drop_ins = BTreeMap::new();
    for file in files.clone() {
        for path in matching(&file.with_extension("conf.d").join("*.conf"))? {
            drop_ins.entry(file_name(&path)).or_insert(path);
        }
    }
    let mut assignments = Vec::new();
    for path in files.filter(|file| file.exists()).take(1).chain(drop_ins.into_values()) {
        assignments.extend(syntax::section(&read_text(&path)?, "[Manager]"));
    }
    assignments.retain(|(key, _)| key.starts_with("Default"));
    Ok(assignments)
}

fn read_environment_file(path: &Path, launch: &mut Launch) -> Result<(), String> {
    for (name, value) in syntax::environment_file(&read_text(path)?) {
        if let Some(name) = name.strip_prefix("export ").or(name.strip_prefix('\u{feff}')) {
            let text = format!(
                "systemd ignores {name} in {}: `export` or a byte order mark precedes it",
                path.display()
            );
            launch.warnings.extend(name.starts_with(char::is_alphabetic).then_some(text));
        } else {
            launch.variable_files.insert(name.clone(), path.to_owned());
            launch.variables.insert(name, value);
        }
    }
    Ok(())
}

/// Reads a file for systemd, which accepts any encoding in comments, but no UTF-16.
fn read_text(path: &Path) -> Result<String, String> {
    let bytes = read_bytes(path)?;
    if bytes.contains(&0) {
        return Err(format!("{}: systemd cannot read it; save the file as UTF-8", path.display()));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Expands a `*` in the file name of `pattern`, in sorted order. Returns a path without one as it is.
fn matching(pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let (dir, name) = (disk::parent_of(pattern), file_name(pattern));
    let Some((start, end)) = name.split_once('*') else { return Ok(vec![pattern.to_owned()]) };
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| system_error::on_path("open", dir, &error))?,
    };
    let matches = |name: String| {
        !name.starts_with('.') && name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| matches(file_name(path)));
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_ins_and_environment_files_override_the_unit() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for (name, text) in [
            (
                "lib/etcd@.service",
                "EnvironmentFile=ROOT/%p.e*\nEnvironment=A=unit B=%i\nExecStart=/bin/false",
            ),
            ("lib/etcd@.service.d/1.conf", "Environment=HIDDEN=1"),
            ("etc/etcd@.service.d/1.conf", "Environment=C=1\nEnvironmentFile=-ROOT/absent"),
            ("lib/etcd@x.service.d/2.conf", "Environment=C=2\nExecStart=\nExecStart=-/bin/nice /bin/etcd $A"),
            ("etc/etcd@x.service.d/3.conf.old", "Environment=C=3"),
            ("etcd.env", "A=--name n\nexport D=1"),
        ] {
            let (path, text) = (root.join(name), text.replace("ROOT", root.to_str().unwrap()));
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("[Service]\n{text}")).unwrap();
        }
        for given in [root.join("lib/etcd@x.service"), "etcd@x".into()] {
            let launch = Unit::find(&given, &[root.join("etc"), root.join("lib")]).unwrap().launch().unwrap();
            assert_eq!(launch.arguments, ["--name", "n"]);
            assert_eq!(launch.variables.values().collect::<Vec<_>>(), ["--name n", "x", "2"]);
            assert_eq!(launch.variable_files, BTreeMap::from([("A".to_owned(), root.join("etcd.env"))]));
            assert!(launch.warnings[0].starts_with("systemd ignores D"));
        }
    }

    /// Returns the start of a unit with `lines`, which are separated by `;;`. `ExecStart` defaults to etcd.
    fn launch_of(lines: &str) -> Launch {
        let command = if lines.contains("ExecStart=") { "" } else { "ExecStart=/bin/etcd" };
        let text = format!("[Service]\n{command}\n{}", lines.replace(";;", "\n"));
        let assignments = syntax::section(&text, "[Service]");
        Unit { file: "etcd.service".into(), stem: "etcd".into(), assignments }.launch().unwrap()
    }

    #[test]
    fn the_unit_of_rpm_systems_starts_etcd_through_bash() {
        let launch = launch_of(
            r#"Environment="A=a b" B=c;;ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd --name=\"${A}\" $B""#,
        );
        assert_eq!(launch.arguments, ["--name=a b", "c"]);
    }

    #[test]
    fn systemd_defines_variables_for_the_user_and_the_directories() {
        let launch = launch_of(
            "User=0;;WorkingDirectory=~;;StateDirectory=a b:link;;RuntimeDirectory=%p;;LoadCredential=key:/key;;\
             ExecStart=etcd $USER ${STATE_DIRECTORY} ${RUNTIME_DIRECTORY} ${CREDENTIALS_DIRECTORY}/key",
        );
        let expected = ["root", "/var/lib/a:/var/lib/b", "/run/etcd", "/run/credentials/etcd.service/key"];
        assert_eq!(launch.arguments, expected);
        assert_eq!(launch.locate("data").unwrap(), Path::new("/root/data"));
        assert!(launch_of("PassEnvironment=ETCD_NAME").warnings[0].contains("PassEnvironment"));
    }

    #[test]
    fn the_manager_supplies_defaults_to_installed_units() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("system/etcd.service", "[Service]\nUser=nobody\nEnvironment=B=unit\nExecStart=etcd $A $B"),
            ("system.conf", "[Manager]\nDefaultEnvironment=A=1 B=2\nDefaultLimitMEMLOCK=1M"),
            ("system.conf.d/more.conf", "[Manager]\nDefaultLimitMEMLOCK=2M"),
        ] {
            std::fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let launch = Unit::find(Path::new("etcd"), &[dir.path().join("system")]).unwrap().launch().unwrap();
        assert_eq!((launch.arguments.join(" "), launch.locked_bytes_max), ("1 unit".into(), Some(2 << 20)));
    }

    #[test]
    fn only_an_effective_capability_lifts_the_limit_of_locked_memory() {
        for (lines, is_lifted) in [
            ("", true),
            ("User=nobody", false),
            ("DynamicUser=yes", false),
            ("PrivateUsers=true", false),
            ("SecureBits=noroot", false),
            ("CapabilityBoundingSet=", false),
            ("CapabilityBoundingSet=CAP_CHOWN", false),
            ("CapabilityBoundingSet=~CAP_CHOWN", true),
            ("CapabilityBoundingSet=cap_ipc_lock;;CapabilityBoundingSet=CAP_CHOWN", true),
            ("CapabilityBoundingSet=CAP_IPC_LOCK;;CapabilityBoundingSet=~CAP_IPC_LOCK", false),
            ("CapabilityBoundingSet=;;CapabilityBoundingSet=~", true),
            ("User=nobody;;AmbientCapabilities=CAP_IPC_LOCK", true),
            ("User=nobody;;AmbientCapabilities=~CAP_IPC_LOCK", false),
            ("User=nobody;;AmbientCapabilities=CAP_IPC_LOCK;;AmbientCapabilities=", false),
            ("User=nobody;;ExecStart=!/bin/etcd", true),
            ("User=nobody;;ExecStart=!!/bin/etcd", false),
            ("User=nobody;;CapabilityBoundingSet=;;ExecStart=+/bin/etcd", true),
        ] {
            assert_eq!(launch_of(lines).locked_bytes_max == Some(u64::MAX), is_lifted, "{lines}");
        }
    }

    #[test]
    fn paths_follow_the_mounts_of_the_unit() {
        let launch =
            launch_of("RootDirectory=/jail;;BindPaths=/disk:/data -/absent:/pki;;StateDirectory=etcd");
        let located = ["/data/a", "/pki/a", "/var/lib/etcd/a"].map(|path| launch.locate(path).unwrap());
        assert_eq!(located, ["/disk/a", "/jail/pki/a", "/var/lib/etcd/a"].map(PathBuf::from));
        assert!(launch_of("RootImage=/etcd.raw").locate("/data").is_err());
    }

    #[test]
    fn restrictions_that_only_etcd_survives_are_failures() {
        for (lines, failures) in [
            ("SystemCallFilter=~statx", 1),
            ("SystemCallFilter=~statx;;SystemCallFilter=", 0),
            ("SystemCallFilter=~statx;;ExecStart=+/bin/etcd", 0),
            ("NoExecPaths=/;;ExecPaths=/bin/etcd", 1),
            ("NoExecPaths=/;;ExecPaths=/bin/etcd /usr/lib", 0),
        ] {
            assert_eq!(launch_of(lines).failures.len(), failures, "{lines}");
        }
    }
}
