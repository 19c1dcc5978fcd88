//! Tests the container image: alone under runc, and as kubeadm's static pod under containerd.

mod control_plane;
mod kubelet;
mod runtime;
mod switch;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::failure::{During, Outcome, ensure, fail};
use support::wait::Wait;
use tempfile::TempDir;

use crate::namespaces;
use crate::options::Options;
use crate::shell::succeed;

pub const INSIDE: &str = "--image-inside-namespaces";

const NAME: &str = "localhost/kelson/etcd:3.7.5-0";
/// Files in the suite's working directory.
const ARCHIVE: &str = "kelson-image.tar";
const LAYOUT: &str = "layout";

const WAIT: Wait = Wait::up_to(Duration::from_secs(180)).every(Duration::from_millis(500));

pub fn run(options: &Options) -> Outcome {
    build_and_enter(options)
}

fn build_and_enter(options: &Options) -> Outcome {
    let folder = TempDir::new()?;
    let ours = options.ours.canonicalize()?;
    if build(&ours, folder.path(), "022")? != build(&ours, &folder.path().join("second build"), "077")? {
        return fail("two builds of the image differ");
    }
    println!("   two builds, in different folders and with different umasks: one archive");

    let upstream = options.upstream.canonicalize()?;
    let path = format!("{}:{}/kubernetes:/usr/sbin:/usr/bin:/sbin:/bin", ours.display(), upstream.display());
    let mut inside = support::namespaces::this_program()?;
    inside
        .stdin(std::process::Stdio::null())
        .arg(INSIDE)
        .arg(upstream.join("etcd-3.6/etcd"))
        .current_dir(&folder);
    // The user's variables could point the tools at a proxy or at a real cluster.
    let status = inside.env_clear().env("PATH", path).env("HOME", folder.path()).status()?;
    remove_cgroups(&container_name(folder.path()))?;
    if status.success() { Ok(()) } else { fail(format!("the node ended with {status}")) }
}

/// Runs `xtask image` and returns the archive's content.
fn build(programs: &Path, out: &Path, umask: &str) -> Outcome<Vec<u8>> {
    let xtask = std::env::current_exe()?.with_file_name("xtask");
    let script = format!(r#"umask {umask}; "$0" image --programs "$1" --out "$2""#);
    succeed(Command::new("sh").args(["-c", &script]).args([&xtask, programs, out]))?;
    Ok(fs::read(out.join(ARCHIVE))?)
}

/// Runs the checks. This is the entry point inside the namespaces.
pub fn inside(arguments: &[String]) -> Outcome {
    let [old_etcd] = arguments else {
        return fail("this option is for internal use only");
    };
    let scratch = std::env::current_dir()?;
    namespaces::set_up(&scratch)?;
    // Hide the sockets and files of any containerd or Kubernetes on the host.
    for folder in ["/run", "/etc/kubernetes", "/var/lib/etcd"] {
        sh(&format!("mkdir -p {folder}; mount -t tmpfs -o mode=700 tmpfs {folder}"))?;
    }
    sh(&format!("skopeo copy oci-archive:{ARCHIVE}:{NAME} oci:{LAYOUT}:ours"))?;
    let container = container_name(&scratch);
    runtime::check(&container)?;
    switch::check(&container, old_etcd)
}

/// Runs a script that stops at its first error, and returns its standard output.
fn sh(script: &str) -> Outcome<String> {
    let output = crate::shell::run(Command::new("timeout").args(["180", "sh", "-ec", script]))?;
    ensure!(output.is_ok(), "{script}\nended with {}: {}", output.code, output.text);
    Ok(output.stdout.trim().to_owned())
}

fn write(path: &str, content: &str) -> Outcome {
    fs::write(path, content).during(path)
}

/// Returns a name for the containers and their cgroup. Cgroups are shared with the host, so it is derived from the
/// suite's temporary folder.
fn container_name(folder: &Path) -> String {
    format!("kelson{}", folder.file_name().unwrap_or_default().display())
}

/// Removes the cgroups of version 1 or 2 that remain if a container was running when the node ended.
fn remove_cgroups(name: &str) -> Outcome {
    let root = Path::new("/sys/fs/cgroup");
    for hierarchy in fs::read_dir(root)?.flatten().map(|entry| entry.path()).chain([root.to_owned()]) {
        let _ = fs::remove_dir(hierarchy.join(name));
    }
    Ok(())
}
