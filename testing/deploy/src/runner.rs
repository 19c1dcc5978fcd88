//! A minimal kubelet for one static pod: starts its command, probes it, and restarts it on failure.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::failure::{During, OrFail, Outcome, fail};
use support::log::Capture;
use support::process::{Process, Signal};
use support::wait::Wait;

use crate::pod::{Pod, Probe};

const TICK: Duration = Duration::from_millis(100);
/// A kubelet's default `terminationGracePeriodSeconds`.
const GRACE: Duration = Duration::from_secs(30);

pub struct Kubelet {
    pod: Pod,
    /// The image's `/usr/local/bin`.
    programs: PathBuf,
    log: PathBuf,
    process: Process,
    startup: ProbeState,
    liveness: ProbeState,
    readiness: Option<ProbeState>,
    pub restarts: u32,
    /// The reason for the last restart or loss of readiness.
    pub last_failure: String,
}

/// A probe and its results since the container started.
struct ProbeState {
    probe: Probe,
    next: Instant,
    failures: u32,
    passes: bool,
}

impl ProbeState {
    fn new(probe: &Probe) -> ProbeState {
        ProbeState {
            probe: probe.clone(),
            next: Instant::now() + probe.initial_delay,
            failures: 0,
            passes: false,
        }
    }

    /// Sends the probe if it is due. Returns an error once consecutive failures reach the threshold.
    fn tick(&mut self) -> Outcome {
        if Instant::now() < self.next {
            return Ok(());
        }
        let answer = send(&self.probe);
        self.next = Instant::now() + self.probe.period;
        match answer {
            Ok(()) => (self.passes, self.failures) = (true, 0),
            Err(why) => {
                self.failures += 1;
                if self.failures >= self.probe.failure_threshold {
                    self.passes = false;
                    return fail(format!("{}: {why}", self.probe.path));
                }
            }
        }
        Ok(())
    }
}

impl Kubelet {
    pub fn start(pod: Pod, programs: &Path, log: &Path) -> Outcome<Kubelet> {
        for folder in &pod.folders {
            fs::create_dir_all(folder).during(folder.display())?;
        }
        let process = spawn(&pod, programs, log)?;
        Ok(Kubelet {
            startup: ProbeState::new(&pod.startup),
            liveness: ProbeState::new(&pod.liveness),
            readiness: pod.readiness.as_ref().map(ProbeState::new),
            programs: programs.to_owned(),
            log: log.to_owned(),
            pod,
            process,
            restarts: 0,
            last_failure: String::new(),
        })
    }

    pub fn is_started(&self) -> bool {
        self.startup.passes
    }

    pub fn is_ready(&self) -> bool {
        self.is_started() && self.readiness.as_ref().is_none_or(|readiness| readiness.passes)
    }

    /// Ticks until the pod is ready. Fails after the startup probe's budget plus the grace period.
    pub fn until_ready(&mut self) -> Outcome {
        let deadline = Instant::now() + self.pod.startup.budget() + GRACE;
        while !self.is_ready() {
            if Instant::now() > deadline {
                return fail(format!("not ready in time: {}\n{}", self.last_failure, self.log_tail()));
            }
            self.tick()?;
            sleep(TICK);
        }
        Ok(())
    }

    /// Runs the due probes, and restarts the container if it has exited or failed its startup or liveness
    /// probe.
    pub fn tick(&mut self) -> Outcome {
        if let Some(status) = self.process.exit_status()? {
            return self.restart(format!("the container ended with {status}"));
        }
        if !self.startup.passes {
            if let Err(why) = self.startup.tick() {
                return self.kill_and_restart(why.0);
            }
            return Ok(());
        }
        if let Err(why) = self.liveness.tick() {
            return self.kill_and_restart(why.0);
        }
        if let Some(readiness) = &mut self.readiness
            && let Err(why) = readiness.tick()
        {
            self.last_failure = why.0;
        }
        Ok(())
    }

    /// Returns the pid of the container.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Stops the pod, as a kubelet does when the manifest is removed.
    pub fn stop(mut self) -> Outcome<ExitStatus> {
        self.terminate()
    }

    fn kill_and_restart(&mut self, why: String) -> Outcome {
        self.terminate()?;
        self.restart(why)
    }

    fn restart(&mut self, why: String) -> Outcome {
        self.restarts += 1;
        self.last_failure = why;
        self.process = spawn(&self.pod, &self.programs, &self.log)?;
        self.startup = ProbeState::new(&self.pod.startup);
        self.liveness = ProbeState::new(&self.pod.liveness);
        self.readiness = self.pod.readiness.as_ref().map(ProbeState::new);
        Ok(())
    }

    fn terminate(&mut self) -> Outcome<ExitStatus> {
        self.process.signal(Signal::TERM)?;
        let exited = self.process.wait_for_exit(Wait::up_to(GRACE).every(TICK));
        exited.or_else(|_| self.process.stop(Signal::KILL))
    }

    pub fn log_tail(&self) -> String {
        self.process.log.tail(10)
    }
}

fn spawn(pod: &Pod, programs: &Path, log: &Path) -> Outcome<Process> {
    let (program, arguments) = pod.command.split_first().or_fail("no command")?;
    // Resolve the program as the image's PATH would.
    let program = if program.contains('/') { PathBuf::from(program) } else { programs.join(program) };
    let mut command = Command::new(&program);
    command
        .args(arguments)
        .env_clear()
        .env("PATH", programs)
        .envs(pod.environment.iter().cloned())
        .current_dir("/");
    Process::start("the container", &mut command, log, Capture::AppendAll)
}

/// Sends a probe as a kubelet does: a status from 200 to 399 within the timeout is a success.
fn send(Probe { host, port, path, timeout, .. }: &Probe) -> Outcome {
    let headers = [("User-Agent", "kube-probe/1.37"), ("Accept", "*/*"), ("Connection", "close")];
    let url = format!("http://{host}:{port}{path}");
    let response = support::http::Client::new(*timeout).send("GET", url, &headers, b"")?;
    match response.status {
        200..400 => Ok(()),
        status => fail(format!("status {status}: {}", response.text())),
    }
}
