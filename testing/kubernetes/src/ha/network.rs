//! Simulates hosts with network namespaces.
//!
//! The whole run has its own network, mount and PID namespaces. They are invisible from outside, and the
//! kernel removes them when the last process exits. Each host has two links:
//!
//! - `eth0`, to a bridge that carries etcd's peer traffic. Faults cut this link.
//! - `ops`, to the harness, which can thus still reach an isolated host.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::failure::{During, Failure, Outcome, fail};

use crate::host::Host;
use crate::process::run;

/// First argument of a program that is already in its own namespaces.
pub const INSIDE: &str = "--in-own-namespaces";

const COMMAND_LIMIT: Duration = Duration::from_secs(30);
const BRIDGE: &str = "etcd0";

/// An unassigned MAC address. Frames sent to it are lost.
const UNASSIGNED_MAC: &str = "02:00:00:00:00:fe";

/// Our own address, outside the network of the machines.
const CONSOLE: Ipv4Addr = Ipv4Addr::new(10, 98, 0, 1);

/// Re-executes this program in new namespaces. Returns only on failure.
pub fn enter() -> Outcome {
    let mut flags = vec!["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
    if !rustix::process::geteuid().is_root() {
        // Use a user namespace instead of root, if the system allows it.
        flags.push("--map-root-user");
    }
    let refused = |text: &str| {
        let needs = "several masters need network namespaces: run as root, or where users may make namespaces; \
                     programs needed are unshare, nsenter, mount (util-linux) and ip (iproute2)";
        Failure(format!("{needs}: {text}"))
    };
    let mut attempt = Command::new("unshare");
    attempt.args(&flags).args(["--", "ip", "link", "set", "lo", "up"]);
    let ran = run(&mut attempt, None, COMMAND_LIMIT).map_err(|error| refused(&error.0))?;
    if !ran.success {
        return Err(refused(ran.stderr.trim()));
    }
    let itself = std::env::current_exe().during("find this program")?;
    let mut command = Command::new("unshare");
    command.args(&flags).arg("--").arg(itself).arg(INSIDE).args(std::env::args_os().skip(1));
    Err(refused(&command.exec().to_string()))
}

/// The machines' network. Needs [`enter`] first.
pub struct Network {
    /// The directory in which `ip netns` keeps its namespace files.
    namespaces: PathBuf,
}

impl Network {
    /// Creates the bridge, without hosts.
    pub fn create() -> Outcome<Network> {
        let namespaces = PathBuf::from("/run/netns");
        // This mount is private, so neither a killed run nor a concurrent one can hold the machines' names.
        must("mount", &["-t", "tmpfs", "tmpfs", if namespaces.exists() { "/run/netns" } else { "/run" }])?;
        fs::create_dir_all(&namespaces)?;
        ip("link set lo up")?;
        ip(&format!("address add {CONSOLE}/32 dev lo"))?;
        ip(&format!("link add {BRIDGE} type bridge"))?;
        ip(&format!("link set {BRIDGE} up"))?;
        Ok(Network { namespaces })
    }

    /// Adds a host with the address `10.99.0.<number>`.
    pub fn add(&self, name: &str, number: u8) -> Outcome<Host> {
        let address = Ipv4Addr::new(10, 99, 0, number);
        for command in [
            format!("netns add {name}"),
            format!("link add {} type veth peer name eth0 netns {name}", port(name)),
            format!("link set {} master {BRIDGE} up", port(name)),
            format!("link add ops-{name} type veth peer name ops netns {name}"),
            format!("link set ops-{name} up"),
            format!("-n {name} link set lo up"),
            format!("-n {name} link set eth0 up"),
            format!("-n {name} link set ops up"),
            format!("-n {name} address add {address}/24 dev eth0"),
            format!("-n {name} route add {CONSOLE}/32 dev ops"),
            format!("route add {address}/32 dev ops-{name} src {CONSOLE}"),
        ] {
            ip(&command)?;
        }
        Ok(Host::with_network(name, address, self.namespaces.join(name)))
    }

    /// Detaches the host from the bridge. Its link stays up and packets are lost silently, as with a dead
    /// switch.
    pub fn cut(&self, host: &Host) -> Outcome {
        ip(&format!("link set {} nomaster", port(&host.name)))
    }

    pub fn heal(&self, host: &Host) -> Outcome {
        ip(&format!("link set {} master {BRIDGE}", port(&host.name)))
    }

    /// Silently drops the packets that `from` sends to `to`, by directing them to an unassigned MAC address.
    pub fn silence(&self, from: &Host, to: &Host) -> Outcome {
        let Host { name, .. } = from;
        ip(&format!("-n {name} neigh replace {} lladdr {UNASSIGNED_MAC} dev eth0 nud permanent", to.address))
    }

    pub fn end_silence(&self, from: &Host, to: &Host) -> Outcome {
        ip(&format!("-n {} neigh del {} dev eth0", from.name, to.address))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Clean up for this process's next run. Errors are ignored: the namespaces end with the process.
        let _ = ip(&format!("link delete {BRIDGE}"));
        let _ = ip(&format!("address delete {CONSOLE}/32 dev lo"));
        for entry in fs::read_dir(&self.namespaces).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let _ = ip(&format!("link delete {}", port(&name)));
            let _ = ip(&format!("link delete ops-{name}"));
            let _ = ip(&format!("netns delete {name}"));
        }
    }
}

/// Returns the name of the bridge's end of a host's link.
fn port(name: &str) -> String {
    format!("port-{name}")
}

fn ip(arguments: &str) -> Outcome {
    must("ip", &arguments.split(' ').collect::<Vec<_>>())
}

/// Runs a program that must succeed.
pub fn must(program: &str, arguments: &[&str]) -> Outcome {
    let ran = run(Command::new(Path::new(program)).args(arguments), None, COMMAND_LIMIT)?;
    if !ran.success {
        return fail(format!("{program} {}: {}", arguments.join(" "), ran.stderr.trim()));
    }
    Ok(())
}
