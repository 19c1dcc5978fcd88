//! The single-master setup: one etcd, a control plane, fake nodes and `kubectl`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use support::failure::{During, Failure, Outcome, ensure};
use support::process::Process;

use crate::control_plane::{ControlPlane, Kubernetes};
use crate::etcd::{Builds, Etcd};
use crate::host::Host;
use crate::node::Nodes;
use crate::pki::{Authorities, Pki};
use crate::process::{self, Ran, run};
use crate::transcript::Transcript;
use crate::wait;

pub const NODE_COUNT: usize = 3;

const KUBECTL_LIMIT: Duration = Duration::from_secs(180);

/// Timeout for conditions that take only a moment on an idle machine.
pub const SOON: Duration = Duration::from_secs(60);

pub struct Bench {
    pub transcript: Transcript,
    pub etcd: Etcd,
    pub pki: Pki,
    pub folder: PathBuf,
    /// Flags in addition to the usual ones.
    pub apiserver_flags: Vec<String>,
    pub node_count: usize,
    pub kubernetes: Kubernetes,
    control_plane: Option<ControlPlane>,
    nodes: Option<Nodes>,
}

impl Bench {
    /// Creates the certificates and the transcript. Starts no process.
    pub fn create(folder: &Path, kubernetes: &Kubernetes, builds: &Builds) -> Outcome<Bench> {
        fs::create_dir_all(folder.join("logs")).during("create the folder of the run")?;
        let transcript = Transcript::create(&folder.join("transcript.txt"))?;
        let host = Host::loopback("master");
        let pki =
            Pki::create(&folder.join("pki"), &Authorities::create(&folder.join("authorities"))?, &host)?;
        let etcd = Etcd::new(builds, &pki, &host, folder)?;
        Ok(Bench {
            transcript,
            etcd,
            pki,
            folder: folder.to_owned(),
            apiserver_flags: Vec::new(),
            node_count: NODE_COUNT,
            kubernetes: kubernetes.clone(),
            control_plane: None,
            nodes: None,
        })
    }

    /// Starts an API server and waits until it is ready.
    pub fn start_apiserver(&mut self, name: &str) -> Outcome {
        let started = ControlPlane::spawn(
            name,
            &self.kubernetes,
            &self.pki,
            &self.etcd,
            &self.folder,
            &self.apiserver_flags,
        )?;
        self.control_plane.insert(started).wait_ready()
    }

    pub fn start_controllers_and_nodes(&mut self) -> Outcome {
        self.control_plane_mut()?.start_controllers()?;
        let servers = [self.control_plane()?.address];
        self.nodes = Some(Nodes::start(self.node_count, &self.pki, &servers)?);
        Ok(())
    }

    /// Stops everything except the API server and etcd, so that objects stop changing.
    pub fn stop_controllers_and_nodes(&mut self) -> Outcome {
        self.nodes = None;
        self.control_plane_mut()?.stop_controllers()
    }

    pub fn stop_apiserver(&mut self) -> Outcome {
        self.control_plane.take().map_or(Ok(()), ControlPlane::stop)
    }

    pub fn control_plane(&self) -> Outcome<&ControlPlane> {
        self.control_plane.as_ref().ok_or_else(|| Failure("no control plane runs".to_owned()))
    }

    pub fn control_plane_mut(&mut self) -> Outcome<&mut ControlPlane> {
        self.control_plane.as_mut().ok_or_else(|| Failure("no control plane runs".to_owned()))
    }

    /// Builds a kubectl command that keeps its config and cache in the run's folder.
    fn kubectl_command(&self, arguments: &[&str]) -> Outcome<Command> {
        let mut command = Command::new(self.kubernetes.programs.join("kubectl"));
        command.arg("--kubeconfig").arg(&self.control_plane()?.kubeconfig).args(arguments);
        command.current_dir(env!("CARGO_MANIFEST_DIR"));
        command.env("HOME", &self.folder).env("KUBECACHEDIR", self.folder.join("kubectl-cache"));
        Ok(command)
    }

    /// Runs kubectl without writing to the transcript.
    pub fn kubectl(&self, arguments: &[&str], input: Option<&[u8]>) -> Outcome<Ran> {
        run(&mut self.kubectl_command(arguments)?, input, KUBECTL_LIMIT)
    }

    /// Returns kubectl's output without writing to the transcript. Fails if kubectl fails.
    pub fn kubectl_output(&self, arguments: &[&str]) -> Outcome<String> {
        let bytes = self.kubectl(arguments, None)?.must(&format!("kubectl {}", arguments.join(" ")))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Runs kubectl, which must succeed, and records the command and its output for comparison.
    pub fn show(&mut self, command_line: &str) -> Outcome<String> {
        self.transcript.command(&format!("kubectl {command_line}"));
        let text = self.kubectl_output(&words(command_line))?;
        self.transcript.output(&text);
        Ok(text)
    }

    /// Works like [`Self::show`], but excludes the output from the comparison.
    pub fn show_remark(&mut self, command_line: &str) -> Outcome<String> {
        self.transcript.command(&format!("kubectl {command_line}"));
        let text = self.kubectl_output(&words(command_line))?;
        self.transcript.remark(&text);
        Ok(text)
    }

    /// Runs a kubectl command that must fail, and records its output.
    pub fn show_refusal(&mut self, command_line: &str) -> Outcome {
        self.transcript.command(&format!("kubectl {command_line}"));
        let ran = self.kubectl(&words(command_line), None)?;
        ensure!(!ran.success, "kubectl {command_line}: succeeded, but must not");
        self.transcript.output(&format!("{}{}", ran.text(), ran.stderr));
        Ok(())
    }

    /// Repeats a kubectl command until it prints `wanted`, then records that.
    pub fn show_when(&mut self, command_line: &str, wanted: &str) -> Outcome {
        self.transcript.command(&format!("kubectl {command_line}"));
        let arguments = words(command_line);
        wait::until(command_line, KUBECTL_LIMIT, || {
            let text = self.kubectl_output(&arguments)?;
            if text.trim() == wanted.trim() { Ok(()) } else { Err(text) }
        })?;
        self.transcript.output(wanted);
        Ok(())
    }

    /// Starts `kubectl get … --watch`.
    pub fn watch(&mut self, name: &str, command_line: &str) -> Outcome<RunningWatch> {
        let command_line = format!("{command_line} --watch --output-watch-events -o json");
        self.transcript.command(&format!("kubectl {command_line} &"));
        let mut command = self.kubectl_command(&words(&command_line))?;
        let process = process::start(&format!("watch-{name}"), &self.folder.join("logs"), &mut command)?;
        Ok(RunningWatch { process })
    }
}

/// Splits a command line at spaces outside single quotes.
fn words(command_line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in command_line.split('\'').enumerate() {
        if index % 2 == 1 {
            words.push(part);
        } else {
            words.extend(part.split_whitespace());
        }
    }
    words
}

/// A running `kubectl get --watch`.
pub struct RunningWatch {
    process: Process,
}

impl RunningWatch {
    /// Returns the events so far, oldest first.
    pub fn events(&self) -> Outcome<Vec<Value>> {
        let text = fs::read_to_string(self.process.log.path())?;
        // Skip the log's header line.
        let json = text.split_once('\n').map(|(_, rest)| rest).unwrap_or_default();
        let all = serde_json::Deserializer::from_str(json).into_iter::<Value>();
        Ok(all.map_while(Result::ok).collect())
    }

    /// Waits for the event number `count`, counted from 1.
    pub fn event(&self, count: usize) -> Outcome<Value> {
        wait::until("an event of the watch", SOON, || {
            let events = self.events()?;
            events.get(count - 1).cloned().ok_or_else(|| format!("{} events", events.len()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_spaces() {
        assert_eq!(words("get cm -p '{a b}' x"), ["get", "cm", "-p", "{a b}", "x"]);
    }
}
