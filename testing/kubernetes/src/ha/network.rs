//! The network of the masters. Each master is a [`Machine`] with two links:
//!
//! - `eth0`, to the bridge that carries etcd's peer traffic. Faults cut this link.
//! - `ops`, to the harness, which can thus still reach an isolated master.

use std::net::Ipv4Addr;

use support::failure::Outcome;
use support::namespaces::{self, BRIDGE, Machine, ip};

/// Our own address, outside the network of the machines.
const CONSOLE: Ipv4Addr = Ipv4Addr::new(10, 98, 0, 1);

/// Exists only in the namespaces of [`namespaces::this_program`].
pub struct Network {
    machines: Vec<Machine>,
}

impl Network {
    /// Creates the bridge, without machines.
    pub fn create() -> Outcome<Network> {
        namespaces::create_bridge()?;
        ip(&format!("address add {CONSOLE}/32 dev lo"))?;
        Ok(Network { machines: Vec::new() })
    }

    /// Adds a machine with the address `10.99.0.<number>`.
    pub fn add(&mut self, name: &str, number: u8) -> Outcome<Machine> {
        let machine = Machine { name: name.to_owned(), address: Ipv4Addr::new(10, 99, 0, number) };
        machine.create()?;
        self.machines.push(machine.clone());
        ip(&format!("link add ops-{name} type veth peer name ops netns {name}"))?;
        ip(&format!("link set ops-{name} up"))?;
        ip(&format!("-n {name} link set ops up"))?;
        ip(&format!("-n {name} route add {CONSOLE}/32 dev ops"))?;
        ip(&format!("route add {}/32 dev ops-{name} src {CONSOLE}", machine.address))?;
        Ok(machine)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Clean up for this process's next run. Errors are ignored: the namespaces end with the process.
        let _ = ip(&format!("link delete {BRIDGE}"));
        let _ = ip(&format!("address delete {CONSOLE}/32 dev lo"));
        for machine in &self.machines {
            let _ = ip(&format!("link delete ops-{}", machine.name));
            let _ = machine.delete();
        }
    }
}
