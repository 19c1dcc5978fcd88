//! The test network: one machine per slot, and the addresses of the clients and the proxy.

use std::net::Ipv4Addr;

use support::failure::Outcome;
use support::namespaces::{self, BRIDGE, Machine, ip};

/// The bridge's own address, which the clients use.
pub const HUB: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
pub const CLIENT_PORT: u16 = 2379;
pub const PEER_PORT: u16 = 2380;

/// Returns the address that the slot's member listens on.
pub fn address(slot: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, 11 + host(slot))
}

/// Returns the address of the proxy in front of the slot's member.
pub fn proxy_address(slot: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, 111 + host(slot))
}

pub fn slot_of(address: Ipv4Addr) -> Option<usize> {
    let last = address.octets()[3];
    (11..111).contains(&last).then(|| usize::from(last - 11))
}

fn host(slot: usize) -> u8 {
    u8::try_from(slot).unwrap_or(u8::MAX).min(99)
}

pub fn machine(slot: usize) -> Machine {
    Machine { name: format!("m{slot}"), address: address(slot) }
}

/// Creates the bridge and the machines. Call only inside the sandbox, because their names are fixed.
pub fn create_network(slots: usize) -> Outcome {
    namespaces::create_bridge()?;
    ip(&format!("address add {HUB}/24 dev {BRIDGE}"))?;
    (0..slots).try_for_each(|slot| {
        ip(&format!("address add {}/24 dev {BRIDGE}", proxy_address(slot)))?;
        machine(slot).create()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_map_back_to_slots() {
        for slot in [0, 1, 6, 40] {
            assert_eq!(slot_of(address(slot)), Some(slot));
            assert_eq!(slot_of(proxy_address(slot)), None);
        }
        assert_eq!(slot_of(HUB), None);
    }
}
