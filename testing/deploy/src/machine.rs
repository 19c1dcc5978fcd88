//! A test machine: a `systemd-nspawn` container that runs systemd as process 1.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use support::failure::{During, Failure, OrFail, Outcome, ensure, fail};
use tempfile::TempDir;

use crate::cgroup::Cgroup;
use crate::shell::{Output, run, wait_until};

/// The time limit for systemd to start all units.
const BOOT_LIMIT: Duration = Duration::from_secs(120);
const POWEROFF_LIMIT: Duration = Duration::from_secs(60);

/// The uid and gid of `etcd` inside the container.
pub const ETCD_ID: u32 = 990;
pub const NAME: &str = "controller-0";
/// One address per member.
pub const ADDRESSES: [&str; 3] = ["10.99.0.11", "10.99.0.12", "10.99.0.13"];
pub const ADDRESS: &str = ADDRESSES[0];

/// The exit code of nspawn when the container reboots. The caller must then start it again.
const REBOOT_CODE: i32 = 133;

pub struct Machine {
    nspawn: Child,
    root: TempDir,
    /// Mounted as `/usr/local/bin` over the host's `/usr`. `None` if the root has its own `/usr`.
    programs: Option<PathBuf>,
    cgroup: Cgroup,
}

impl Machine {
    /// Creates a root directory, lets `install_files` add files, and boots it with `programs` as `/usr/local/bin`.
    pub fn boot(programs: &Path, install_files: impl FnOnce(&Path) -> Outcome) -> Outcome<Machine> {
        if run(Command::new("id").arg("-u"))?.line() != "0" {
            return fail("needs root, to boot a machine with systemd-nspawn");
        }
        let root = TempDir::new()?;
        lay_out(root.path()).during("lay out a root folder")?;
        install_files(root.path())?;
        Machine::start(root, Some(programs))
    }

    /// Boots a root directory that holds a complete system.
    pub fn boot_system(root: TempDir) -> Outcome<Machine> {
        Machine::start(root, None)
    }

    fn start(root: TempDir, programs: Option<&Path>) -> Outcome<Machine> {
        let cgroup = Cgroup::create()?;
        let nspawn = power_on(root.path(), programs, &cgroup)?;
        let machine = Machine { nspawn, root, programs: programs.map(Path::to_owned), cgroup };
        machine.wait_until_up().map_err(|error| Failure(format!("{error}\n{}", machine.console())))?;
        Ok(machine)
    }

    /// Runs a program inside the container.
    pub fn run(&self, words: &[&str]) -> Outcome<Output> {
        let leader = self.leader().or_fail("the machine is down")?;
        let leader = leader.to_string();
        run(Command::new("nsenter").args(["--target", &leader, "--all", "--"]).args(words))
    }

    /// Runs `systemctl`, which must succeed.
    pub fn systemctl(&self, words: &[&str]) -> Outcome {
        let ran = self.run(&[&["systemctl"], words].concat())?;
        ensure!(ran.is_ok(), "systemctl {words:?} ended with {}: {}", ran.code, ran.text);
        Ok(())
    }

    /// Returns `error` with the name of the side and the end of the journal.
    pub fn with_journal(&self, side: &str, error: Failure) -> Failure {
        let journal = self.run(&["journalctl", "--no-pager", "-o", "cat", "-n", "40"]);
        Failure(format!("{side}: {error}\n{}", journal.map_or_else(String::from, |ran| ran.text)))
    }

    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// Runs `systemctl reboot` and waits until the machine is up again.
    pub fn reboot(&mut self) -> Outcome {
        // The exit code is ignored, because the shutdown may cut systemctl's connection.
        self.run(&["systemctl", "reboot", "--no-block"])?;
        let status = wait_until("the machine goes down", POWEROFF_LIMIT, || Ok(self.nspawn.try_wait()?))?;
        if status.code() != Some(REBOOT_CODE) {
            return fail(format!("the machine ended with {status} instead of a reboot\n{}", self.console()));
        }
        self.nspawn = power_on(self.root.path(), self.programs.as_deref(), &self.cgroup)?;
        self.wait_until_up()
    }

    fn wait_until_up(&self) -> Outcome {
        wait_until("the machine boots", BOOT_LIMIT, || {
            if self.leader().is_none() {
                return Ok(None);
            }
            let state = self.run(&["systemctl", "is-system-running"])?.line();
            Ok(matches!(state.as_str(), "running" | "degraded").then_some(()))
        })
    }

    /// Returns the host pid of the container's process 1.
    pub fn leader(&self) -> Option<u32> {
        let id = self.nspawn.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).ok()?;
        let is_systemd = |child: &u32| {
            fs::read_to_string(format!("/proc/{child}/comm")).is_ok_and(|name| name.trim() == "systemd")
        };
        children.split_whitespace().filter_map(|child| child.parse().ok()).find(is_systemd)
    }

    fn console(&self) -> String {
        let text = fs::read_to_string(self.root.path().join("console")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // SIGTERM makes nspawn shut the container down cleanly.
        let id = self.nspawn.id().to_string();
        let _signalled = run(Command::new("kill").args(["-TERM", &id]));
        let gone = wait_until("the machine ends", POWEROFF_LIMIT, || Ok(self.nspawn.try_wait()?.map(|_| ())));
        if gone.is_err() {
            let _killed = self.nspawn.kill();
            let _reaped = self.nspawn.wait();
        }
    }
}

fn power_on(root: &Path, programs: Option<&Path>, cgroup: &Cgroup) -> Outcome<Child> {
    let console = fs::File::create(root.join("console"))?;
    cgroup
        .command("systemd-nspawn")
        .args(["--register=no", "--keep-unit", "--private-network", "--console=pipe", "--quiet"])
        .arg(format!("--machine={}", cgroup.name()))
        .arg(format!("--hostname={NAME}"))
        .arg("--directory")
        .arg(root)
        .args(programs.map(|_| "--bind-ro=/usr"))
        .args(programs.map(|programs| format!("--bind-ro={}:/usr/local/bin", programs.display())))
        .arg("--boot")
        .stdin(Stdio::null())
        .stdout(console.try_clone()?)
        .stderr(console)
        .spawn()
        .during("start systemd-nspawn")
}

/// Creates the files and directories that systemd needs to boot.
fn lay_out(root: &Path) -> std::io::Result<()> {
    for folder in
        ["etc/systemd/system", "var/log/journal", "var/lib", "run", "tmp", "usr", "proc", "sys", "dev"]
    {
        fs::create_dir_all(root.join(folder))?;
    }
    for folder in ["bin", "sbin", "lib", "lib64"] {
        symlink(format!("usr/{folder}"), root.join(folder))?;
    }
    let etc = |name: &str| -> PathBuf { root.join("etc").join(name) };
    fs::write(etc("os-release"), "ID=test\n")?;
    fs::write(etc("hostname"), format!("{NAME}\n"))?;
    fs::write(etc("hosts"), format!("127.0.0.1 localhost\n{ADDRESS} {NAME}\n"))?;
    fs::write(etc("nsswitch.conf"), "passwd: files\ngroup: files\nhosts: files\n")?;
    fs::write(etc("machine-id"), "")?;
    let users = [("root", 0), ("messagebus", 100), ("etcd", ETCD_ID), ("nobody", 65534)];
    let lines = users.map(|(name, id)| format!("{name}:x:{id}:{id}::/:/bin/false\n"));
    fs::write(etc("passwd"), lines.concat())?;
    fs::write(etc("group"), users.map(|(name, id)| format!("{name}:x:{id}:\n")).concat())?;
    symlink("/usr/lib/systemd/system/multi-user.target", etc("systemd/system/default.target"))?;
    // Private networks have nothing but the loopback device.
    let add = |address| format!("ExecStart=/usr/sbin/ip address add {address}/32 dev lo\n");
    let address = format!(
        "[Unit]\nBefore=etcd.service network-online.target\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         {}[Install]\nWantedBy=multi-user.target\n",
        ADDRESSES.map(add).concat()
    );
    fs::write(etc("systemd/system/address.service"), address)?;
    fs::create_dir_all(etc("systemd/system/multi-user.target.wants"))?;
    symlink("../address.service", etc("systemd/system/multi-user.target.wants/address.service"))
}

/// Makes the user `etcd` the owner of a directory and its files, and sets the files to mode 0600.
pub fn chown_to_etcd(folder: &Path) -> Outcome {
    let all = || -> std::io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            chown(&path, Some(ETCD_ID), Some(ETCD_ID))?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        }
        chown(folder, Some(ETCD_ID), Some(ETCD_ID))
    };
    all().during(folder.display())
}
