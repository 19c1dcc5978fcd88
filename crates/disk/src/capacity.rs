//! The size of a file system, and how much of it this process may write.

use std::sync::LazyLock;

/// ext4 keeps up to this much of its reserved blocks even from root.
const KERNEL_RESERVE_BYTES: u64 = 16 << 20;

/// Source: `linux/capability.h`.
const CAP_SYS_RESOURCE: u32 = 24;

static MAY_USE_RESERVE: LazyLock<bool> = LazyLock::new(|| {
    rustix::process::geteuid().is_root()
        || std::fs::read_to_string("/proc/self/status").is_ok_and(|status| may_exceed_limits(&status))
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    pub total_bytes: u64,
    /// As `df` and the kubelet see it: without the blocks reserved for root.
    pub free_bytes: u64,
    /// The free blocks reserved for root, if this process may use them.
    pub reserve_bytes: u64,
}

impl Capacity {
    /// Returns the capacity of a file system without a reserve for root.
    pub const fn new(total_bytes: u64, free_bytes: u64) -> Capacity {
        Capacity { total_bytes, free_bytes, reserve_bytes: 0 }
    }

    /// Returns `None` if the file system reports no size.
    pub(crate) fn of(stat: rustix::fs::StatVfs) -> Option<Capacity> {
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        let reserve = bytes(stat.f_bfree.saturating_sub(stat.f_bavail)).saturating_sub(KERNEL_RESERVE_BYTES);
        (stat.f_blocks > 0).then(|| Capacity {
            total_bytes: bytes(stat.f_blocks),
            free_bytes: bytes(stat.f_bavail),
            reserve_bytes: if *MAY_USE_RESERVE { reserve } else { 0 },
        })
    }

    pub fn writable_bytes(self) -> u64 {
        self.free_bytes.saturating_add(self.reserve_bytes)
    }
}

/// Returns whether `/proc/self/status` shows the capability that lets a process use root's reserve.
fn may_exceed_limits(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask >> CAP_SYS_RESOURCE & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capability_is_read_from_the_effective_set() {
        let status = |mask| format!("CapPrm:\t000001ffffffffff\nCapEff:\t{mask}\n");
        assert!(may_exceed_limits(&status("0000000001000000")));
        // The default set of a container.
        assert!(!may_exceed_limits(&status("00000000a80425fb")));
    }
}
