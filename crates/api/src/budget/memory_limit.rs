//! Derives the default budget from the memory that the process may use.

use std::path::Path;

use rustix::process::{Resource, getrlimit};

const DEFAULT_BYTES_MIN: u64 = 256 << 20;

/// Returns the text of a file, or an empty string if it cannot be read.
type ReadFile<'a> = &'a dyn Fn(&Path) -> String;

pub(super) fn default_budget_bytes() -> usize {
    budget_bytes(&read_file, rlimits()).try_into().unwrap_or(usize::MAX)
}

/// Returns the memory that this process may use, or 0 if that is unknown.
pub fn memory_limit_bytes() -> u64 {
    lowest_limit(&read_file, rlimits())
}

fn read_file(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

fn rlimits() -> [Option<u64>; 2] {
    [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current)
}

/// Returns a quarter of the lowest limit, but at least [`DEFAULT_BYTES_MIN`].
fn budget_bytes(read: ReadFile<'_>, rlimits: [Option<u64>; 2]) -> u64 {
    (lowest_limit(read, rlimits) / 4).max(DEFAULT_BYTES_MIN)
}

fn lowest_limit(read: ReadFile<'_>, rlimits: [Option<u64>; 2]) -> u64 {
    let (mounts, groups) = (read("/proc/self/mountinfo".as_ref()), read("/proc/self/cgroup".as_ref()));
    let cgroups = mounts.lines().map(|mount| cgroup_limit(read, mount, &groups));
    // Without `/proc`, the physical memory is unknown and the minimum applies.
    cgroups.chain(rlimits).flatten().fold(physical_bytes(read).unwrap_or(0), u64::min)
}

fn physical_bytes(read: ReadFile<'_>) -> Option<u64> {
    number_after("MemTotal:", &read("/proc/meminfo".as_ref()))?.checked_mul(1024)
}

fn number_after(name: &str, text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors. `mount` is a line of
/// `mountinfo`. Returns `None` if that is no memory hierarchy, or if it sets no limit.
fn cgroup_limit(read: ReadFile<'_>, mount: &str, groups: &str) -> Option<u64> {
    let has = |list: &str, wanted: &str| list.split(',').any(|name| name == wanted);
    let (place, filesystem) = mount.split_once(" - ")?;
    // Each limit is a file, and the text that precedes the number in it.
    let (controller, limits) = match filesystem.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => ("", [("memory.max", ""), ("memory.high", "")]),
        // The hierarchical limit includes ancestors that a container cannot see.
        ["cgroup", _, options] if has(options, "memory") => {
            ("memory", [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit")])
        }
        _ => return None,
    };
    let mut paths = place.split(' ').skip(3).map(|path| path.replace(r"\040", " ").replace(r"\134", r"\"));
    let (root, mount_point) = (paths.next()?, paths.next()?);
    let mut memberships = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = memberships.find(|(controllers, _)| has(controllers, controller))?;
    let limits_of = |group: &Path| {
        limits.map(|(file, name)| number_after(name, &read(&Path::new(&mount_point).join(group).join(file))))
    };
    Path::new(group).strip_prefix(root).ok()?.ancestors().flat_map(limits_of).flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB_2: &str = "2147483648\n";
    const GIB_4: &str = "4294967296\n";

    /// Returns the budget on a machine with 16 GiB, where `/v1` shows only the subtree `/pods`.
    fn budget_mib(files: &[(&str, &str)], rlimit: Option<u64>) -> u64 {
        let mounts = "1 0 0:1 / /v2 rw shared:4 - cgroup2 cgroup2 rw\n\
                      2 0 0:2 /pods /v1 rw - cgroup cgroup rw,memory\n\
                      3 0 0:3 / /cpu rw - cgroup cgroup rw,cpu\n";
        let machine = [
            ("/proc/meminfo", "MemTotal:       16777216 kB\n"),
            ("/proc/self/mountinfo", mounts),
            ("/proc/self/cgroup", "5:cpu:/other\n4:memory:/pods/a/b\n0::/c/d\n"),
        ];
        let read = |path: &Path| {
            let file = files.iter().chain(&machine).find(|(name, _)| path == Path::new(name));
            file.map_or("", |(_, text)| text).to_owned()
        };
        budget_bytes(&read, [None, rlimit]) >> 20
    }

    #[test]
    fn the_default_is_a_quarter_of_the_memory_and_at_least_256_mib() {
        assert_eq!(budget_mib(&[], None), 4096);
        assert_eq!(budget_mib(&[], Some(8 << 30)), 2048);
        assert_eq!(budget_mib(&[], Some(512 << 20)), 256);
        assert_eq!(budget_mib(&[("/proc/meminfo", "")], None), 256);
    }

    #[test]
    fn cgroup_v2_limits_apply_with_their_ancestors() {
        assert_eq!(
            budget_mib(&[("/v2/c/d/memory.max", "max\n"), ("/v2/other/memory.max", GIB_2)], None),
            4096
        );
        assert_eq!(budget_mib(&[("/v2/c/d/memory.high", GIB_4)], None), 1024);
        assert_eq!(budget_mib(&[("/v2/c/d/memory.max", GIB_4), ("/v2/c/memory.max", GIB_2)], None), 512);
        assert_eq!(budget_mib(&[("/proc/self/cgroup", "0::/\n"), ("/v2/memory.max", GIB_2)], None), 512);
    }

    #[test]
    fn cgroup_v1_limits_apply_with_their_ancestors() {
        assert_eq!(budget_mib(&[("/v1/a/b/memory.limit_in_bytes", "9223372036854771712\n")], None), 4096);
        assert_eq!(budget_mib(&[("/v1/a/memory.limit_in_bytes", GIB_4)], None), 1024);
        let stat = format!("rss 7\nhierarchical_memory_limit {GIB_2}");
        assert_eq!(budget_mib(&[("/v1/a/b/memory.stat", &stat)], None), 512);
    }
}
