//! The size of a file system, and when it counts as nearly full.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    pub total_bytes: u64,
    /// As `df` shows it: without the blocks reserved for root.
    pub free_bytes: u64,
}

impl Capacity {
    /// Returns `None` if the file system reports no size.
    pub(crate) fn of(stat: rustix::fs::StatVfs) -> Option<Capacity> {
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        (stat.f_blocks > 0)
            .then(|| Capacity { total_bytes: bytes(stat.f_blocks), free_bytes: bytes(stat.f_bavail) })
    }

    /// Returns the free bytes below which the disk is low: 2 % of it, and at most 1 GiB.
    pub fn free_bytes_min(self) -> u64 {
        (self.total_bytes / 50).min(1 << 30)
    }

    pub fn is_low(self) -> bool {
        !self.has_room_for(0)
    }

    /// Returns whether `bytes` more can be stored without making the disk low.
    pub fn has_room_for(self, bytes: u64) -> bool {
        self.free_bytes >= bytes + self.free_bytes_min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_low_below_two_percent_or_one_gib() {
        for (total_bytes, enough) in [(1000, 20), (1 << 40, 1 << 30)] {
            let are_low =
                [enough - 1, enough].map(|free_bytes| Capacity { total_bytes, free_bytes }.is_low());
            assert_eq!(are_low, [true, false]);
        }
    }
}
