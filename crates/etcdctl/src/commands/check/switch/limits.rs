//! Compares the process's limits with the address space that Kelson reserves for the database file.

use super::member::Member;
use super::report::{Check, Report, size};

/// The quota that a `--quota-backend-bytes` of 0 selects.
const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;
/// The address space for everything except the database file. Source: "Storage" in docs/compat.md.
const HEADROOM_BYTES: u64 = 2 << 30;

pub fn check(Member { launch, settings }: &Member, report: &mut Report) {
    let address_space = launch.address_space_bytes_max.unwrap_or(u64::MAX);
    if settings.memory_mlock {
        let need = "--memory-mlock needs unlimited locked memory in Kelson";
        match launch.locked_bytes_max {
            Some(limit) if limit >= bolt::Options::default().reserve_bytes.min(address_space) => {}
            Some(_) => report.fail(Check::Limits, format!("{need}: set LimitMEMLOCK=infinity")),
            None if launch.is_pod => {
                report.fail(Check::Limits, format!("{need}: add the capability IPC_LOCK, and run as root"))
            }
            None => report.warn(Check::Limits, format!("{need}: check `ulimit -l` of the member")),
        }
    }
    let quota = u64::try_from(settings.quota_backend_bytes).ok().filter(|bytes| *bytes > 0);
    let needed = quota.unwrap_or(QUOTA_BYTES_DEFAULT).saturating_mul(4).saturating_add(HEADROOM_BYTES);
    if address_space < needed {
        let text =
            format!("LimitAS may stop the member before its quota is full: raise it to {}", size(needed));
        report.warn(Check::Limits, text);
    }
}
