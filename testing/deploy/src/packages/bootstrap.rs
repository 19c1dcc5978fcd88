//! Creates a minimal Debian root with `debootstrap`, from the archive that this machine's apt uses.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::failure::{During, OrFail, Outcome};

use crate::shell::succeed;

/// Returns a root under `cache`, and creates it on first use. Debian's etcd packages are in its apt cache, so
/// they can be installed without a network. `KELSON_DEBIAN` selects a release other than Debian 12.
pub fn root(cache: &Path) -> Outcome<PathBuf> {
    let codename = std::env::var("KELSON_DEBIAN").unwrap_or_else(|_| "bookworm".to_owned());
    let root = cache.join(&codename);
    if root.exists() {
        return Ok(root);
    }
    println!("-- debootstrap {codename}");
    let partial = root.with_extension("part");
    succeed(Command::new("rm").args(["-rf", "--one-file-system"]).arg(&partial))?;
    succeed(Command::new("mkdir").arg("-p").arg(&partial))?;
    // In its own namespace, an interrupted debootstrap leaves no mounts.
    let mut debootstrap = Command::new("unshare");
    debootstrap.args(["--mount", "debootstrap", "--variant=minbase"]);
    debootstrap.arg("--include=systemd-sysv,etcd-server,etcd-client");
    succeed(debootstrap.arg(codename).arg(&partial).arg(archive()?))?;
    // Without its init script, the purge cannot signal a process of the host.
    let purge = "rm /etc/init.d/etcd && dpkg --purge etcd-server etcd-client";
    succeed(Command::new("chroot").arg(&partial).args(["sh", "-c", purge]))?;
    fs::rename(&partial, &root).during(root.display())?;
    Ok(root)
}

fn archive() -> Outcome<String> {
    let query = ["indextargets", "--format", "$(REPO_URI)", "Label: Debian"];
    let archives = succeed(Command::new("apt-get").args(query))?;
    Ok(archives.lines().next().or_fail("apt knows no Debian archive: run `apt-get update`")?.to_owned())
}
