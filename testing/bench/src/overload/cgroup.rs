//! A memory cgroup for one server.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use support::failure::{During, OrFail, Outcome};

const ROOT: &str = "/sys/fs/cgroup";

/// Dropping it removes the cgroup, so its processes must have ended by then.
pub struct Cgroup {
    folder: PathBuf,
    /// The file that counts OOM kills.
    events: &'static str,
}

impl Cgroup {
    /// Creates a cgroup without swap, as close below this process's own as the kernel allows.
    pub fn create(limit_bytes: u64) -> Outcome<Cgroup> {
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = |controller| groups.lines().find_map(|line| Some(line.split_once(controller)?.1));
        let (parent, [limit, swap, events]) = match own(":memory:/") {
            Some(group) => (
                nearest(&Path::new(ROOT).join("memory").join(group), |folder| folder.join("tasks").exists()),
                ["memory.limit_in_bytes", "memory.swappiness", "memory.oom_control"],
            ),
            None => (
                nearest(&Path::new(ROOT).join(own("::/").unwrap_or_default()), delegates_memory),
                ["memory.max", "memory.swap.max", "memory.events"],
            ),
        };
        let parent = parent.or_fail(format!("no memory controller is available in {ROOT}"))?;
        let folder = parent.join(format!("etcd-bench-{}", std::process::id()));
        fs::create_dir(&folder).during(format!("create {}, which needs root", folder.display()))?;
        let cgroup = Cgroup { folder, events };
        fs::write(cgroup.folder.join(limit), limit_bytes.to_string()).during(limit)?;
        if cgroup.folder.join(swap).exists() {
            fs::write(cgroup.folder.join(swap), "0").during(swap)?;
        }
        Ok(cgroup)
    }

    /// Writes a script that runs `program` inside the cgroup, so that the program sees the limit at its start.
    pub fn launcher(&self, program: &Path, home: &Path) -> Outcome<PathBuf> {
        let quote = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
        let (processes, program) =
            (quote(&self.folder.join("cgroup.procs")), quote(&std::path::absolute(program)?));
        let script = home.join("launcher");
        fs::write(&script, format!("#!/bin/sh\necho $$ > {processes} && exec {program} \"$@\"\n"))?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        Ok(script)
    }

    pub fn has_killed(&self) -> Outcome<bool> {
        let events = fs::read_to_string(self.folder.join(self.events))?;
        Ok(events.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count != "0"))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.folder) {
            eprintln!("bench: remove {}: {error}", self.folder.display());
        }
    }
}

fn nearest(folder: &Path, is_usable: fn(&Path) -> bool) -> Option<PathBuf> {
    folder.ancestors().find(|folder| is_usable(folder)).map(Path::to_owned)
}

/// Returns whether the children of a cgroup v2 can have memory limits.
fn delegates_memory(folder: &Path) -> bool {
    fs::read_to_string(folder.join("cgroup.subtree_control")).is_ok_and(|names| names.contains("memory"))
}
