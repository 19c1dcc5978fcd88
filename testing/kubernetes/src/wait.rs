//! Polls conditions with a timeout. Ctrl-C interrupts every wait.

use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use support::failure::{During, Outcome, ensure};

const POLL: Duration = Duration::from_millis(40);

static INTERRUPTED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Makes Ctrl-C, SIGTERM and SIGHUP fail every wait, so that the run unwinds normally and stops its
/// processes.
pub fn listen_for_interrupts() -> Outcome {
    let flag = INTERRUPTED.get_or_init(|| Arc::new(AtomicBool::new(false)));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(flag)).during("listen for signals")?;
    }
    Ok(())
}

pub fn interrupted() -> bool {
    INTERRUPTED.get().is_some_and(|flag| flag.load(Ordering::Relaxed))
}

/// Polls `condition` until it returns a value. The timeout error includes its last error.
pub fn until<T>(what: &str, limit: Duration, mut condition: impl FnMut() -> Result<T, String>) -> Outcome<T> {
    let started = Instant::now();
    loop {
        let last = match condition() {
            Ok(value) => return Ok(value),
            Err(text) => text,
        };
        ensure!(!interrupted(), "interrupted");
        ensure!(started.elapsed() <= limit, "{what}: not within {} s; last error: {last}", limit.as_secs());
        std::thread::sleep(POLL);
    }
}

pub fn pause(time: Duration) -> Outcome {
    let started = Instant::now();
    until("a pause", Duration::MAX, || if started.elapsed() < time { Err(String::new()) } else { Ok(()) })
}
