//! One `etcd` under test: its settings, its process and its faults.

use std::ffi::OsString;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use serde_json::Value;

use crate::certificates::{self, Authority, Credentials};
use crate::failure::{During, Failure, OrFail, Outcome};
use crate::log::Capture;
use crate::process::{self, Process, Signal};
use crate::wait::Wait;
use crate::{http, ports};

/// Both implementations log this message once they serve clients.
pub const READY_MESSAGE: &str = "ready to serve client requests";

/// Generous, because the machine may be busy. Only a failing test waits this long.
pub const WAIT: Wait = Wait::up_to(Duration::from_secs(180)).every(Duration::from_millis(50));

/// systemd kills a service that has not stopped after this time.
pub const STOP_WAIT: Wait = Wait::up_to(Duration::from_secs(90));

/// The only variables that programs inherit. The last one directs the profile of an instrumented build.
const INHERITED: [&str; 4] = ["PATH", "TMPDIR", "RUST_BACKTRACE", "LLVM_PROFILE_FILE"];

/// The absolute paths of a member's programs. They may come from different builds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Programs {
    pub etcd: PathBuf,
    pub etcdctl: PathBuf,
    pub etcdutl: PathBuf,
}

impl Programs {
    /// Names the programs of one build: ours, a released one, or Go's.
    pub fn in_folder(folder: impl AsRef<Path>) -> Programs {
        let folder = std::path::absolute(&folder).unwrap_or_else(|_| folder.as_ref().to_owned());
        Programs {
            etcd: folder.join("etcd"),
            etcdctl: folder.join("etcdctl"),
            etcdutl: folder.join("etcdutl"),
        }
    }
}

/// A URL without a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Url {
    pub scheme: &'static str,
    pub address: SocketAddr,
}

impl Url {
    /// Returns an `http` URL with an unused loopback port.
    pub fn free() -> Outcome<Url> {
        let [port] = ports::free_array()?;
        Ok(Url { scheme: "http", address: (Ipv4Addr::LOCALHOST, port).into() })
    }

    pub fn port(self) -> u16 {
        self.address.port()
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.address)
    }
}

/// A member's settings and its latest process. Changed settings take effect at the next start, so a test switches
/// a member to another build by assigning `programs`. Dropping the member kills the process.
pub struct Member {
    pub name: String,
    pub programs: Programs,
    /// The working directory of the member's programs.
    pub dir: PathBuf,
    pub data_dir: PathBuf,
    /// Receives the output of all runs.
    pub log_file: PathBuf,
    pub client_url: Url,
    pub peer_url: Url,
    /// The value of `--initial-cluster`. If it is `None`, the member forms a cluster alone.
    pub initial_cluster: Option<String>,
    /// Further flags of `etcd`. The last value of a flag wins, so these override the settings above.
    pub flags: Vec<String>,
    /// The environment of `etcd` and `etcdctl`.
    pub variables: Vec<(String, OsString)>,
    /// A command line to which `etcd` is appended, such as `ip netns exec m0`. It must end by executing `etcd`.
    pub launcher: Vec<String>,
    /// The files with which the test connects to a client port with TLS.
    pub credentials: Option<Credentials>,
    process: Option<Process>,
}

impl Member {
    /// Defines a member on free loopback ports, with its files in `root/name`. Does not start it.
    pub fn new(name: &str, programs: &Programs, root: &Path) -> Outcome<Member> {
        let dir = std::path::absolute(root.join(name))?;
        std::fs::create_dir_all(&dir).during(dir.display())?;
        Ok(Member {
            name: name.to_owned(),
            programs: programs.clone(),
            data_dir: dir.join("data"),
            log_file: dir.join("log"),
            dir,
            client_url: Url::free()?,
            peer_url: Url::free()?,
            initial_cluster: None,
            flags: Vec::new(),
            variables: Vec::new(),
            launcher: Vec::new(),
            credentials: None,
            process: None,
        })
    }

    pub fn flag(&mut self, flag: impl Into<String>) -> &mut Member {
        self.flags.push(flag.into());
        self
    }

    pub fn variable(&mut self, name: &str, value: impl Into<OsString>) -> &mut Member {
        self.variables.push((name.to_owned(), value.into()));
        self
    }

    /// Issues a certificate for the member's client address, and demands certificates on both ports.
    pub fn use_tls(&mut self, authority: &Authority) -> Outcome {
        let params = certificates::params(&self.name, &[&self.client_url.address.ip().to_string()])?;
        self.use_credentials(authority.issue(&self.dir.join("member"), &params)?);
        Ok(())
    }

    /// Serves TLS with `credentials`, and demands certificates on both ports.
    pub fn use_credentials(&mut self, credentials: Credentials) {
        self.flags.extend([credentials.etcd_flags(""), credentials.etcd_flags("peer-")].concat());
        (self.client_url.scheme, self.peer_url.scheme, self.credentials) =
            ("https", "https", Some(credentials));
    }

    /// Returns the member's entry in `--initial-cluster`.
    pub fn named_url(&self) -> String {
        format!("{}={}", self.name, self.peer_url)
    }

    /// Returns the command that [`Member::start`] runs.
    pub fn command(&self) -> Command {
        let mut command = self.command_without_flags();
        command.arg(format!("--name={}", self.name)).arg(format!("--data-dir={}", self.data_dir.display()));
        command.args(["listen", "advertise"].map(|role| format!("--{role}-client-urls={}", self.client_url)));
        command.args(
            ["listen", "initial-advertise"].map(|role| format!("--{role}-peer-urls={}", self.peer_url)),
        );
        let cluster = self.initial_cluster.clone().unwrap_or_else(|| self.named_url());
        command.arg(format!("--initial-cluster={cluster}")).args(&self.flags);
        command
    }

    pub fn command_without_flags(&self) -> Command {
        let [launcher, arguments @ ..] = &self.launcher[..] else {
            return self.command_of(&self.programs.etcd);
        };
        let mut command = self.command_of(launcher.as_ref());
        command.args(arguments).arg(&self.programs.etcd);
        command
    }

    /// Returns a command that runs `program` in the member's directory and environment, without the launcher.
    pub fn command_of(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        let inherited = INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command.current_dir(&self.dir).env_clear().envs(inherited).envs(self.variables.clone());
        command
    }

    /// Kills the member if it runs, and starts it. Does not wait until it is ready.
    pub fn start(&mut self) -> Outcome {
        self.start_with(&mut self.command())
    }

    /// Works like [`Member::start`], with a command of the test's own.
    pub fn start_with(&mut self, command: &mut Command) -> Outcome {
        self.kill();
        self.process = Some(Process::start(&self.name, command, &self.log_file, Capture::Append)?);
        Ok(())
    }

    /// Waits until the current run has logged that it serves clients. Needs the log level `info`.
    pub fn wait_until_ready(&mut self) -> Outcome {
        self.wait_for_log(READY_MESSAGE)
    }

    /// Waits until the log of the current run contains `text`.
    pub fn wait_for_log(&mut self, text: &str) -> Outcome {
        self.wait_until(&format!("log {text:?}"), |member| member.log().contains(text))
    }

    /// Polls until `holds` returns true. Fails with the end of the log if the member exits first or time runs out.
    pub fn wait_until(&mut self, goal: &str, mut holds: impl FnMut(&Member) -> bool) -> Outcome {
        let waited: Outcome = WAIT.until(goal, || {
            self.process()?.ensure_running().map_err(Failure)?;
            Ok(holds(self).then_some(()))
        });
        waited.map_err(|error| self.failure(error))
    }

    /// Waits until the member exits by itself.
    pub fn wait_for_exit(&mut self) -> Outcome<ExitStatus> {
        self.process()?.wait_for_exit(WAIT)
    }

    /// Returns the process, even if it has exited by itself. Fails if the test has stopped the member.
    pub fn process(&mut self) -> Outcome<&mut Process> {
        self.process.as_mut().or_fail(format_args!("{} is stopped", self.name))
    }

    /// Returns the process id, or `None` if the test has stopped the member or not started it.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    /// Returns the log of the current run, which is empty if the test has stopped the member.
    pub fn log(&self) -> String {
        self.process.as_ref().map(|process| process.log.current_run()).unwrap_or_default()
    }

    /// Returns an error with the member's name, `problem` and the end of the log.
    pub fn failure(&self, problem: impl fmt::Display) -> Failure {
        match &self.process {
            Some(process) => process.failure(problem),
            None => Failure(format!("{} (stopped): {problem}", self.name)),
        }
    }
}

/// Faults.
impl Member {
    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn terminate(&mut self) -> Outcome<ExitStatus> {
        self.process()?.signal(Signal::TERM)?;
        let status = self.process()?.wait_for_exit(STOP_WAIT)?;
        self.process = None;
        Ok(status)
    }

    pub fn freeze(&mut self) -> Outcome {
        self.process()?.signal(Signal::STOP)
    }

    pub fn thaw(&mut self) -> Outcome {
        self.process()?.signal(Signal::CONT)
    }

    /// Kills the member and deletes its data.
    pub fn wipe(&mut self) -> Outcome {
        self.kill();
        std::fs::remove_dir_all(&self.data_dir).during(self.data_dir.display())
    }
}

/// Requests. HTTP costs about a hundredth of a run of `etcdctl`.
impl Member {
    /// Returns a command of `etcdctl` for this member. `words` may override the endpoints and the timeout.
    pub fn etcdctl_command(&self, words: &[&str]) -> Command {
        let mut command = self.command_of(&self.programs.etcdctl);
        if !words.iter().any(|word| word.starts_with("--endpoints")) {
            command.arg(format!("--endpoints={}", self.client_url));
        }
        command
            .arg("--command-timeout=10s")
            .args(self.credentials.iter().flat_map(Credentials::etcdctl_flags));
        command.args(words);
        command
    }

    /// Runs `etcdctl` once. Returns its stdout, or fails with its stderr.
    pub fn etcdctl(&self, words: &[&str]) -> Outcome<String> {
        let action = format!("etcdctl {} at {}", words.join(" "), self.name);
        process::output(&mut self.etcdctl_command(words)).during(action)
    }

    /// Repeats `etcdctl` until it succeeds, for example after an election.
    pub fn etcdctl_until_ok(&self, words: &[&str]) -> Outcome<String> {
        WAIT.until_ok(|| self.etcdctl(words))
    }

    pub fn etcdctl_json(&self, words: &[&str]) -> Outcome<Value> {
        let text = self.etcdctl(&[words, &["-w", "json"]].concat())?;
        serde_json::from_str(&text).during(text.as_str())
    }

    /// Sends a request to the client port, on a new connection.
    pub fn http(&self, method: &str, path: &str, body: &str) -> Outcome<http::Response> {
        let client = match &self.credentials {
            Some(credentials) => http::Client::with_tls(http::TIMEOUT, credentials)?,
            None => http::Client::new(http::TIMEOUT),
        };
        client.send(method, format!("{}{path}", self.client_url), &[], body.as_bytes())
    }

    /// Calls a method of the JSON gateway, such as `kv/put`. Fails if the member refuses.
    pub fn call(&self, method: &str, request: &Value) -> Outcome<Value> {
        let response = self.http("POST", &format!("/v3/{method}"), &request.to_string())?;
        Ok(response.success().during(format!("{method} at {}", self.name))?.json())
    }

    /// Sums the series of a metric that contain all `labels`. An absent metric counts as 0.
    pub fn metric(&self, name: &str, labels: &[&str]) -> Outcome<f64> {
        Ok(sum_of_metric(&self.http("GET", "/metrics", "")?.success()?.text(), name, labels))
    }
}

/// Sums the series of a metric on `page` that contain all `labels`.
pub fn sum_of_metric(page: &str, name: &str, labels: &[&str]) -> f64 {
    let series = page.lines().filter_map(|line| line.strip_prefix(name));
    let series =
        series.filter(|rest| rest.starts_with(['{', ' ']) && labels.iter().all(|it| rest.contains(it)));
    series.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok()).fold(0.0, |sum, value| sum + value)
}
