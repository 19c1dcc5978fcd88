//! A booted Debian with a private network. Scripts run as root, in a directory with the release files.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::failure::{During, Outcome, ensure, fail};
use tempfile::TempDir;

use crate::machine::Machine;
use crate::shell::{Output, succeed, wait_until};

pub const INSTALL_OURS: &str = "apt-get install -y ./etcd-server_*.deb ./etcd-client_*.deb";
pub const INSTALL_DEBIANS: &str = "apt-get install -y etcd-server etcd-client";

const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// The scenarios restart the service more often than systemd allows by default, and need no durable dpkg.
const SET_UP: &str = "
    echo 127.0.0.1 localhost > etc/hosts
    echo DefaultStartLimitIntervalSec=0 >> etc/systemd/system.conf
    echo force-unsafe-io > etc/dpkg/dpkg.cfg.d/unsafe-io
    rm -f etc/systemd/system/timers.target.wants/*";

pub struct Debian(Machine);

impl Debian {
    /// Boots a copy of the root `system`.
    pub fn boot(system: &Path, release: &Path, upstream: &Path) -> Outcome<Debian> {
        let root = TempDir::new()?;
        let copy = |from: &Path, to: &str| {
            succeed(Command::new("cp").arg("-a").arg(from.join(".")).arg(root.path().join(to)))
        };
        copy(system, "")?;
        copy(release, "srv")?;
        for name in ["etcd-3.5", "etcd-3.6"] {
            copy(&upstream.join(name), &format!("srv/{name}"))?;
        }
        succeed(Command::new("sh").args(["-ec", SET_UP]).current_dir(&root))?;
        Machine::boot_system(root).map(Debian)
    }

    fn attempt(&self, script: &str) -> Outcome<Output> {
        let path = "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        self.0.run(&["timeout", "300", "env", "-i", "--chdir=/srv", path, "bash", "-ec", script])
    }

    /// Runs a script and returns its output. Fails if the script fails.
    pub fn run(&self, script: &str) -> Outcome<String> {
        let output = self.attempt(script)?;
        if output.is_ok() {
            return Ok(output.text);
        }
        let journal = self.attempt("journalctl --unit=etcd --lines=10 --output=cat")?.text;
        fail(format!("`{script}` ended with {}:\n{}\n{journal}", output.code, output.text))
    }

    /// Runs a script, and fails unless its output contains `wanted`.
    pub fn expect(&self, check: &str, script: &str, wanted: &str) -> Outcome {
        let text = self.run(script).during(check)?;
        ensure!(text.contains(wanted), "{check}: `{script}` did not print {wanted:?}:\n{text}");
        println!("   {check}");
        Ok(())
    }

    /// Checks that the service runs the program at `path`, and that its `--version` contains `wanted`.
    pub fn expect_running(&self, path: &str, wanted: &str) -> Outcome {
        let script = format!("test /proc/$(systemctl show -P MainPID etcd)/exe -ef {path}; {path} --version");
        self.expect(&format!("the service runs {path} ({wanted})"), &script, wanted)
    }

    pub fn expect_greeting(&self, check: &str, value: &str) -> Outcome {
        self.expect(check, "etcdctl get greeting", &format!("greeting\n{value}\n"))
    }

    /// Repeats a script until its output contains `wanted`.
    pub fn wait_for(&self, script: &str, wanted: &str) -> Outcome {
        wait_until(&format!("`{script}` prints {wanted}"), WAIT_LIMIT, || {
            Ok(self.attempt(script)?.stdout.contains(wanted).then_some(()))
        })
    }

    /// Waits until the cluster version begins with `prefix` and is in the database file.
    pub fn wait_for_cluster_version(&self, prefix: &str) -> Outcome {
        let get = r"exec 3<>/dev/tcp/127.0.0.1/2379; printf 'GET /version HTTP/1.0\r\n\r\n' >&3; cat <&3";
        self.wait_for(get, &format!("\"etcdcluster\":\"{prefix}"))?;
        // A snapshot makes the member commit its pending writes.
        self.run("etcdctl snapshot save /tmp/flush.db").map(drop)
    }

    /// Deletes the packages, settings and data of a scenario.
    pub fn reset(&self) -> Outcome {
        self.run(
            "dpkg --purge etcd-server etcd-client; rm -rf /var/lib/etcd/* /etc/systemd/system/etcd.service.d",
        )
        .map(drop)
    }
}
