//! A control group for one container. Two systemds that share a group would stop each other's services.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use support::failure::{During, Outcome};

/// The hierarchies in which systemd tracks processes: the controller list in `/proc/self/cgroup`, and the
/// mount point.
const HIERARCHIES: [(&str, &str); 3] =
    [("", "/sys/fs/cgroup"), ("", "/sys/fs/cgroup/unified"), ("name=systemd", "/sys/fs/cgroup/systemd")];

pub struct Cgroup {
    name: String,
    folders: Vec<PathBuf>,
}

impl Cgroup {
    /// Creates a child of this process's group, so that the parent's limits still apply.
    pub fn create() -> Outcome<Cgroup> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let name = format!("kelson-{}-{}", std::process::id(), CREATED.fetch_add(1, Ordering::Relaxed));
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let mut cgroup = Cgroup { name, folders: Vec::new() };
        for (controllers, path) in own.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
            for (_, mount) in HIERARCHIES.iter().filter(|(known, _)| *known == controllers) {
                let parent = Path::new(mount).join(path);
                if parent.join("cgroup.procs").exists() {
                    let folder = parent.join(&cgroup.name);
                    fs::create_dir_all(&folder).during(folder.display())?;
                    cgroup.folders.push(folder);
                }
            }
        }
        Ok(cgroup)
    }

    /// Returns a name that is unique among the running tests.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a command that joins the group and then executes `program`.
    pub fn command(&self, program: &str) -> Command {
        let join = r#"while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs"; shift; done; shift; exec "$@""#;
        let mut command = Command::new("sh");
        command.args(["-ec", join, "sh"]).args(&self.folders).args(["--", program]);
        command
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        for folder in &self.folders {
            let _removed = Command::new("find").arg(folder).args(["-type", "d", "-delete"]).status();
        }
    }
}
