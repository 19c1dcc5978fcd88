//! The user, the capabilities and the view of the file system that a unit gives its process. Source:
//! systemd.exec(5).

use std::path::{Path, PathBuf};

use super::{Launch, Unit, read_text, syntax, syscall_filter};

/// The default of `LimitMEMLOCK`.
const LOCKED_BYTES_DEFAULT: u64 = 8 << 20;

/// An entry of `/etc/passwd`.
pub struct Account {
    pub name: String,
    pub home: String,
    pub shell: String,
    uid: String,
}

impl Unit {
    /// Returns the account of `User`, or of root if there is none. Returns `None` if `/etc/passwd` lacks it.
    pub(super) fn account(&self) -> Option<Account> {
        let user = match self.last("User") {
            "" if self.is_on("DynamicUser") => return None,
            "" => "0".to_owned(),
            user => self.expand(user).ok()?,
        };
        read_text(Path::new("/etc/passwd")).ok()?.lines().find_map(|line| {
            let [name, _, uid, _, _, home, shell] = line.split(':').collect::<Vec<_>>()[..] else {
                return None;
            };
            let account =
                Account { name: name.into(), home: home.into(), shell: shell.into(), uid: uid.into() };
            (name == user || uid == user).then_some(account)
        })
    }

    pub(super) fn locked_bytes_max(&self) -> u64 {
        match self.may_lock_memory() {
            true => u64::MAX,
            false => self.limit_bytes("LimitMEMLOCK").unwrap_or(LOCKED_BYTES_DEFAULT),
        }
    }

    /// Returns the unit's limit, or else the manager's default.
    pub(super) fn limit_bytes(&self, key: &str) -> Option<u64> {
        syntax::limit_bytes(self.last(key))
            .or_else(|| syntax::limit_bytes(self.last(&format!("Default{key}"))))
    }

    /// Returns whether the process has `CAP_IPC_LOCK` outside a user namespace, which lifts `LimitMEMLOCK`.
    fn may_lock_memory(&self) -> bool {
        if self.prefixes().contains('+') {
            return true;
        }
        // `!` skips the change of the user. `!!` does so only on kernels without ambient capabilities.
        let is_root =
            self.prefixes().matches('!').count() == 1 || self.account().is_some_and(|it| it.uid == "0");
        let has_root_rights =
            is_root && !self.words("SecureBits").unwrap_or_default().contains(&"noroot".into());
        (has_root_rights || self.has_ipc_lock("AmbientCapabilities").unwrap_or(false))
            && self.has_ipc_lock("CapabilityBoundingSet").unwrap_or(true)
            && !self.is_on("PrivateUsers")
    }

    /// Returns whether a set of capabilities contains `CAP_IPC_LOCK`, or `None` if the unit does not assign the set.
    fn has_ipc_lock(&self, key: &str) -> Option<bool> {
        self.values(key).fold(None, |so_far, value| {
            let is_inverted = value.starts_with('~');
            let names: Vec<&str> = value.trim_start_matches('~').split_whitespace().collect();
            let is_named = names.iter().any(|name| name.eq_ignore_ascii_case("CAP_IPC_LOCK"));
            // The first line and an empty list replace the set. An empty ambient set counts as not assigned.
            let so_far = so_far.filter(|_| !names.is_empty() && !is_named);
            Some(so_far.unwrap_or(is_named != is_inverted))
                .filter(|_| !(value.is_empty() && key == "AmbientCapabilities"))
        })
    }

    /// Sets the mounts that `RootDirectory`, `RootImage` and `BindPaths` make.
    pub(super) fn mount(&self, launch: &mut Launch) -> Result<(), String> {
        let root = Path::new("/").join(self.expand(self.last("RootDirectory"))?);
        launch.mounts.insert("/".into(), self.last("RootImage").is_empty().then_some(root));
        for (_, dirs) in self.directories()? {
            launch.mounts.extend(dirs.into_iter().map(|dir| (PathBuf::from(&dir), Some(dir.into()))));
        }
        for bind in [self.words("BindPaths")?, self.words("BindReadOnlyPaths")?].concat() {
            let mut parts = bind.trim_start_matches('-').split(':');
            let source = parts.next().unwrap_or_default();
            if !bind.starts_with('-') || Path::new(source).exists() {
                launch.mounts.insert(parts.next().unwrap_or(source).into(), Some(source.into()));
            }
        }
        Ok(())
    }

    /// Reports the restrictions under which Go's etcd runs, but Kelson does not.
    pub(super) fn check_restrictions(&self, launch: &mut Launch) -> Result<(), String> {
        if self.prefixes().contains('+') {
            return Ok(());
        }
        let calls = syscall_filter::forbidden_calls(&self.list("SystemCallFilter")).join(" ");
        if !calls.is_empty() {
            launch.failures.push(format!(
                "SystemCallFilter forbids system calls that Kelson needs: add the line `SystemCallFilter={calls}`"
            ));
        }
        // Go's etcd is linked statically, so it runs without libraries.
        let covers_libraries = |key| {
            let covers =
                |path: &String| Path::new("/usr/lib").starts_with(path.trim_start_matches(['-', '+']));
            self.words(key).map(|paths| paths.iter().any(covers))
        };
        if covers_libraries("NoExecPaths")? && !covers_libraries("ExecPaths")? {
            let text =
                "NoExecPaths covers the libraries that Kelson loads: add `ExecPaths=/usr/lib -/usr/lib64`";
            launch.failures.push(text.to_owned());
        }
        for key in ["RootDirectory", "RootImage"].into_iter().filter(|key| !self.last(key).is_empty()) {
            launch
                .warnings
                .push(format!("{key} not checked: unlike etcd, Kelson needs glibc and libgcc in it"));
        }
        Ok(())
    }
}
