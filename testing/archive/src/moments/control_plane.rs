//! A Kubernetes control plane as a further writer. The program of `testing/kubernetes` runs it.

use std::process::Command;

use support::failure::Outcome;
use support::log::Capture;
use support::member::{Member, WAIT};
use support::process::{Process, Signal};

use crate::site::Site;

pub struct ControlPlane(Process);

impl ControlPlane {
    /// Starts the control plane, and waits until it rolls out its first Deployment.
    pub fn start(site: &Site, members: &[Member]) -> Outcome<ControlPlane> {
        let mut command = Command::new(std::env::current_exe()?.with_file_name("kubernetes"));
        command.args(members.iter().map(|member| format!("--store={}", member.client_url.address)));
        command.arg("--upstream").arg(&site.options.upstream).arg("--out").arg(site.dir.join("kubernetes"));
        let log = site.dir.join("kubernetes.log");
        let mut started = ControlPlane(Process::start("kubernetes", &mut command, &log, Capture::Append)?);
        started.0.wait_until("a rollout", WAIT, |log| log.text().contains("rolling out"))?;
        Ok(started)
    }

    /// Stops the control plane. Fails if it has ended by itself.
    pub fn stop(mut self) -> Outcome {
        self.0.ensure_running().map_err(|error| self.0.failure(error))
    }
}

impl Drop for ControlPlane {
    /// SIGKILL would leave the program's children running.
    fn drop(&mut self) {
        let _ = self.0.stop(Signal::TERM);
    }
}
