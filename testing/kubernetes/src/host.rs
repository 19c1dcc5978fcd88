//! A host: the local machine, or a network namespace that simulates one.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;

use support::failure::{During, Outcome};
use support::namespaces::Machine;
use support::ports;

/// A place to run programs, and its address.
#[derive(Clone)]
pub struct Host {
    /// Node name of kubeadm: in certificates, as etcd's `--name`, in the names of logs.
    pub name: String,
    pub address: IpAddr,
    /// The command line that executes a program on this host. Empty for our own network.
    pub launcher: Vec<String>,
}

/// Bind-mounts the first argument on the second, then executes the other arguments.
const MOUNT_AND_RUN: &str = r#"mount --bind "$0" "$1" && shift && exec "$@""#;

impl Host {
    /// Returns the local machine with its loopback address.
    pub fn loopback(name: &str) -> Host {
        Host { name: name.to_owned(), address: Ipv4Addr::LOCALHOST.into(), launcher: Vec::new() }
    }

    pub fn on(machine: &Machine) -> Host {
        Host { name: machine.name.clone(), address: machine.address.into(), launcher: machine.launcher() }
    }

    /// Mounts `folder` at `path` for programs started later. `path` must exist.
    pub fn mount(&mut self, folder: &Path, path: &str) {
        let folder = folder.to_string_lossy();
        let words = ["unshare", "--mount", "--", "sh", "-c", MOUNT_AND_RUN, &folder, path];
        self.launcher.extend(words.map(str::to_owned));
    }

    /// Returns whether the host shares our network and its ports.
    pub fn is_loopback(&self) -> bool {
        self.address.is_loopback()
    }

    /// Builds a command that runs on this host. The launcher executes the program, so the child's pid is the program's.
    pub fn command(&self, program: &Path) -> Command {
        let [launcher, arguments @ ..] = &self.launcher[..] else { return Command::new(program) };
        let mut command = Command::new(launcher);
        command.args(arguments).arg(program);
        command
    }

    /// Returns `usual` if the host has its own network, and free ports otherwise.
    pub fn ports<const N: usize>(&self, usual: [u16; N]) -> Outcome<[u16; N]> {
        if self.is_loopback() { ports::free_array().during("find free ports") } else { Ok(usual) }
    }
}
