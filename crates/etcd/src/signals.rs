//! Signal handling. On SIGTERM or SIGINT the member shuts down cleanly and then re-raises the signal, so that
//! the exit status shows it. Signals that Go programs ignore are ignored here too.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGALRM, SIGINT, SIGIO, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A signal that requests shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownSignal {
    Interrupt,
    Terminate,
}

impl ShutdownSignal {
    /// Returns Go's name of the signal, for the log.
    pub fn name(self) -> &'static str {
        match self {
            ShutdownSignal::Interrupt => "interrupt",
            ShutdownSignal::Terminate => "terminated",
        }
    }

    /// Ends the process by re-raising the signal. PID 1 cannot be killed that way, so it exits with code 0.
    pub fn end(self) -> ! {
        crate::logging::flush();
        if std::process::id() == 1 {
            std::process::exit(0);
        }
        let number = match self {
            ShutdownSignal::Interrupt => SIGINT,
            ShutdownSignal::Terminate => SIGTERM,
        };
        let _ = signal_hook::low_level::emulate_default_handler(number);
        // Only reached when the signal could not be raised.
        std::process::exit(128 + number);
    }
}

/// Ignores the signals that Go programs survive. With SIGXFSZ ignored, exceeding the file size limit fails
/// the write instead of killing the process.
///
/// Compat: Go's `runtime/sigtab_linux_generic.go`.
pub fn ignore_others() -> io::Result<()> {
    for signal in [SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGIO, SIGXCPU, SIGXFSZ] {
        // The flag is never read; registering it only installs a handler.
        signal_hook::flag::register(signal, Arc::default())?;
    }
    Ok(())
}

/// The exit code of a Go program that receives a fatal signal as PID 1.
const FIRST_PROCESS_STATUS: i32 = 2;

/// While this guard lives, SIGINT and SIGTERM end the process immediately, even as PID 1 in a container. The
/// kernel discards signals to PID 1 that have no handler.
pub struct ImmediateExit(Arc<AtomicBool>);

impl ImmediateExit {
    pub fn begin() -> io::Result<ImmediateExit> {
        let is_on = Arc::new(AtomicBool::new(true));
        if std::process::id() == 1 {
            for signal in [SIGINT, SIGTERM] {
                signal_hook::flag::register_conditional_shutdown(
                    signal,
                    FIRST_PROCESS_STATUS,
                    Arc::clone(&is_on),
                )?;
            }
        }
        Ok(ImmediateExit(is_on))
    }
}

impl Drop for ImmediateExit {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

/// Receives SIGINT and SIGTERM. Once it is created, they no longer kill the process.
pub struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl ShutdownSignals {
    pub fn listen() -> io::Result<ShutdownSignals> {
        Ok(ShutdownSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    pub async fn next(&mut self) -> ShutdownSignal {
        tokio::select! {
            _ = self.interrupt.recv() => ShutdownSignal::Interrupt,
            _ = self.terminate.recv() => ShutdownSignal::Terminate,
        }
    }
}
