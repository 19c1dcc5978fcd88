//! The machine on which figures are measured, and the CPU time of its processes.

use std::fs;

use crate::failure::Outcome;

/// Describes the processor and the memory of this machine.
pub fn describe() -> Outcome<String> {
    let processors = fs::read_to_string("/proc/cpuinfo")?;
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    let system = rustix::system::sysinfo();
    let gib = system.totalram as f64 * f64::from(system.mem_unit) / f64::from(1 << 30);
    Ok(format!("{} cores ({model}) and {gib:.0} GiB of memory", std::thread::available_parallelism()?))
}

/// Returns the user and system time of a running process.
pub fn cpu_seconds(pid: u32) -> Outcome<f64> {
    Ok(cpu_seconds_at(&fs::read_to_string(format!("/proc/{pid}/stat"))?, 11))
}

/// Returns the user and system time of all child processes that have been waited for.
pub fn children_cpu_seconds() -> Outcome<f64> {
    Ok(cpu_seconds_at(&fs::read_to_string("/proc/self/stat")?, 13))
}

/// Adds two adjacent times in a `stat` file. `field` counts from the end of the process name, which may
/// contain spaces.
fn cpu_seconds_at(stat: &str, field: usize) -> f64 {
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let ticks = after_name.split_whitespace().skip(field).take(2).filter_map(|text| text.parse::<u64>().ok());
    ticks.sum::<u64>() as f64 / rustix::param::clock_ticks_per_second() as f64
}
