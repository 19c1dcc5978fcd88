//! Simulates machines with Linux namespaces, and cuts the links between them.
//!
//! A test program first runs itself again through [`this_program`]. Its names and addresses then cannot collide with
//! those of another run, and the kernel removes them, and all its processes, when it exits. Call the other functions
//! only in that inner program.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use crate::failure::{During, Outcome};
use crate::process;

/// The link to which every [`Machine`] is attached.
pub const BRIDGE: &str = "br0";
/// Where `ip netns` keeps one file per namespace.
const NAMES: &str = "/run/netns";
/// Frames sent to this address are lost.
const UNASSIGNED_MAC: &str = "02:00:00:00:00:99";

/// Returns a command that runs this program in new network, mount and PID namespaces. Without root, it adds a user
/// namespace. Fails if the system refuses namespaces or lacks a tool.
pub fn this_program() -> Outcome<Command> {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user")).arg("--");
        command
    };
    process::output(unshare().args(["sh", "-c", "nsenter -V && mount -V && ip link set lo up"]))
        .during("needs root or user namespaces, util-linux and iproute2")?;
    let mut command = unshare();
    command.arg(std::env::current_exe().during("find this program")?);
    Ok(command)
}

/// Makes `/etc` and `/var/lib` private: changes to them are stored in `scratch`.
pub fn overlay_system_folders(scratch: &Path) -> Outcome {
    for folder in ["/etc", "/var/lib"] {
        let layers = scratch.join(folder.trim_start_matches('/').replace('/', "-"));
        let (upper, work) = (layers.join("upper"), layers.join("work"));
        [&upper, &work].into_iter().try_for_each(fs::create_dir_all).during(layers.display())?;
        let options = format!("lowerdir={folder},upperdir={},workdir={}", upper.display(), work.display());
        run("mount", &["-t", "overlay", "overlay", "-o", &options, folder])?;
    }
    Ok(())
}

/// Creates [`BRIDGE`], without machines.
pub fn create_bridge() -> Outcome {
    // A private mount keeps the names of the machines apart from those of other runs.
    run("mount", &["-t", "tmpfs", "tmpfs", if Path::new(NAMES).exists() { NAMES } else { "/run" }])?;
    fs::create_dir_all(NAMES).during(NAMES)?;
    ip("link set lo up")?;
    ip(&format!("link add {BRIDGE} up type bridge"))
}

/// How packets from one machine to another are blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Packets vanish.
    Silent,
    /// The sender gets a routing error.
    Refused,
}

/// How a machine is disconnected from the bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unplug {
    /// The link goes down.
    Cable,
    /// The link stays up and packets vanish, as with a dead switch.
    Port,
}

/// A network namespace whose link `eth0` leads to the bridge.
#[derive(Clone, Debug)]
pub struct Machine {
    /// At most ten bytes, because it is part of the name of a link.
    pub name: String,
    /// All machines must be in one /24 network.
    pub address: Ipv4Addr,
}

impl Machine {
    pub fn create(&self) -> Outcome {
        let Machine { name, address } = self;
        ip(&format!("netns add {name}"))?;
        ip(&format!("link add port-{name} type veth peer name eth0 netns {name}"))?;
        self.plug()?;
        ip(&format!("-n {name} link set lo up"))?;
        ip(&format!("-n {name} address add {address}/24 dev eth0"))?;
        ip(&format!("-n {name} link set eth0 up"))
    }

    pub fn delete(&self) -> Outcome {
        // The kernel would delete the link only some time after its namespace.
        ip(&format!("link delete port-{}", self.name))?;
        ip(&format!("netns delete {}", self.name))
    }

    /// Returns a command line that executes its further arguments on this machine.
    pub fn launcher(&self) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net={NAMES}/{}", self.name), "--".to_owned()]
    }

    pub fn unplug(&self, how: Unplug) -> Outcome {
        ip(&format!("link set port-{} {}", self.name, if how == Unplug::Cable { "down" } else { "nomaster" }))
    }

    /// Undoes either kind of [`Machine::unplug`].
    pub fn plug(&self) -> Outcome {
        ip(&format!("link set port-{} master {BRIDGE} up", self.name))
    }

    /// Blocks the packets that this machine sends to `to`. The opposite direction stays open.
    pub fn cut(&self, to: &Machine, how: Cut) -> Outcome {
        let (name, to) = (&self.name, to.address);
        ip(&match how {
            Cut::Silent => {
                format!("-n {name} neigh replace {to} lladdr {UNASSIGNED_MAC} dev eth0 nud permanent")
            }
            Cut::Refused => format!("-n {name} route replace blackhole {to}/32"),
        })
    }

    /// Undoes [`Machine::cut`].
    pub fn restore(&self, to: &Machine, how: Cut) -> Outcome {
        let (name, to) = (&self.name, to.address);
        ip(&match how {
            Cut::Silent => format!("-n {name} neigh del {to} dev eth0"),
            Cut::Refused => format!("-n {name} route del blackhole {to}/32"),
        })
    }

    /// Loses a random share of the packets that this machine sends to `to`. Needs iptables.
    ///
    /// The receiver drops them, because TCP would notice a drop on its own machine at once.
    pub fn lose_packets(&self, to: &Machine, percent: u32) -> Outcome {
        let (from, share) = (self.address, f64::from(percent) / 100.0);
        to.iptables(&format!("-A INPUT -s {from} -m statistic --mode random --probability {share} -j DROP"))
    }

    /// Undoes every [`Machine::lose_packets`] towards this machine.
    pub fn receive_all_packets(&self) -> Outcome {
        self.iptables("-F INPUT")
    }

    fn iptables(&self, arguments: &str) -> Outcome {
        let line = format!("{} iptables -w {arguments}", self.launcher()[1..].join(" "));
        run("nsenter", &line.split(' ').collect::<Vec<_>>())
    }
}

/// Runs `ip` with arguments that are separated by spaces.
pub fn ip(arguments: &str) -> Outcome {
    run("ip", &arguments.split(' ').collect::<Vec<_>>())
}

fn run(program: &str, arguments: &[&str]) -> Outcome {
    process::output(Command::new(program).args(arguments))
        .during(format!("{program} {}", arguments.join(" ")))
        .map(drop)
}
