//! The fuzz runner for the stable toolchain.
//!
//! - `fuzz --seconds N [--target T] [--seed S]` runs mutated inputs.
//! - `fuzz --target T FILE` replays one input.
//! - `fuzz --write-seeds DIR` writes the valid inputs as a corpus for other runners.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fuzz::{Mutator, TARGETS, Target};

/// An input that takes more seconds is reported like one that panics. `--slow-seconds` sets it.
static SLOW_SECS: AtomicU64 = AtomicU64::new(2);

/// Counts panics on all threads, including those that a target does not join.
static PANICS: AtomicU64 = AtomicU64::new(0);

fn count_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(1, Ordering::SeqCst);
        report(panic);
    }));
}

fn main() -> ExitCode {
    count_panics();
    match run() {
        // A thread may also panic between two inputs.
        Ok(0) if PANICS.load(Ordering::SeqCst) == 0 => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(text) => {
            eprintln!("fuzz: {text}");
            ExitCode::from(2)
        }
    }
}

fn run() -> Result<usize, String> {
    let (mut seconds, mut seed, mut only, mut file) = (30_u64, 1_u64, None, None);
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("{argument} needs a value"));
        match argument.as_str() {
            "--seconds" => seconds = value()?.parse().map_err(|error| format!("--seconds: {error}"))?,
            "--seed" => seed = value()?.parse().map_err(|error| format!("--seed: {error}"))?,
            "--slow-seconds" => {
                let secs = value()?.parse().map_err(|error| format!("--slow-seconds: {error}"))?;
                SLOW_SECS.store(secs, Ordering::Relaxed);
            }
            "--target" => only = Some(value()?),
            "--write-seeds" => return write_seeds(Path::new(&value()?)),
            other => file = Some(PathBuf::from(other)),
        }
    }
    let targets: Vec<&Target> =
        TARGETS.iter().filter(|target| only.as_deref().is_none_or(|only| only == target.name)).collect();
    if targets.is_empty() {
        let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
        return Err(format!("no such target; there are {}", names.join(", ")));
    }
    if let Some(file) = file {
        let input = std::fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        return Ok(replay(&targets, &input));
    }
    let share = Duration::from_secs(seconds) / u32::try_from(targets.len()).expect("there are few targets");
    let mut failures = 0;
    for target in targets {
        failures += usize::from(!fuzz(target, seed, share)?);
    }
    Ok(failures)
}

fn slow() -> Duration {
    Duration::from_secs(SLOW_SECS.load(Ordering::Relaxed))
}

/// Runs one input. Returns the reason if it counts as a failure.
fn fault(target: &Target, input: &[u8]) -> Option<&'static str> {
    let (began, panics) = (Instant::now(), PANICS.load(Ordering::SeqCst));
    if std::panic::catch_unwind(|| (target.run)(input)).is_err() || PANICS.load(Ordering::SeqCst) != panics {
        return Some("panicked");
    }
    (began.elapsed() > slow()).then_some("took too long")
}

/// Returns the number of targets that fail on `input`.
fn replay(targets: &[&Target], input: &[u8]) -> usize {
    let mut failures = 0;
    for target in targets {
        let fault = fault(target, input);
        println!("{}: {}", target.name, fault.unwrap_or("survived"));
        failures += usize::from(fault.is_some());
    }
    failures
}

/// Fuzzes a target for the duration `share`. Returns false after saving the first input that fails.
fn fuzz(target: &Target, seed: u64, share: Duration) -> Result<bool, String> {
    let seeds = (target.seeds)();
    seeds.iter().for_each(|seed| (target.run)(seed));
    let mut mutator = Mutator::new(seed);
    let start = Instant::now();
    let mut inputs = 0_u64;
    while start.elapsed() < share {
        let input = mutator.mutate(&seeds);
        inputs += 1;
        if let Some(what) = fault(target, &input) {
            let folder = PathBuf::from("target/fuzz");
            let path = folder.join(format!("{}-{seed}-{inputs}", target.name));
            std::fs::create_dir_all(&folder)
                .and_then(|()| std::fs::write(&path, &input))
                .map_err(|e| e.to_string())?;
            println!("{}: input {inputs} of seed {seed} {what}: {}", target.name, path.display());
            return Ok(false);
        }
    }
    println!("{}: {inputs} inputs of seed {seed} survived", target.name);
    Ok(true)
}

/// Writes the seeds to `DIR/TARGET/seed-N`, the corpus layout of `cargo fuzz`.
fn write_seeds(folder: &Path) -> Result<usize, String> {
    for target in TARGETS {
        let folder = folder.join(target.name);
        std::fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        for (nth, seed) in (target.seeds)().iter().enumerate() {
            let path = folder.join(format!("seed-{nth}"));
            std::fs::write(&path, seed).map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_fails_if_it_is_slow_or_any_thread_panics() {
        count_panics();
        let failures = |run| replay(&[&Target { name: "test", run, seeds: Vec::new }], b"");
        assert_eq!(failures(|_| {}), 0);
        assert_eq!(failures(|_| panic!("on this thread")), 1);
        assert_eq!(failures(|_| drop(std::thread::spawn(|| panic!("on another thread")).join())), 1);
        assert_eq!(failures(|_| std::thread::sleep(slow() + Duration::from_millis(1))), 1);
    }
}
