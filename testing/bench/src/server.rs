//! Runs members on loopback and reads their CPU and memory use from `/proc`.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use proto::etcdserverpb::{StatusRequest, StatusResponse};
use support::failure::Failure;
use support::log::Capture;
use support::member::MemberFlags;
use support::ports;
use support::process::{Process, Signal};
use support::wait::Wait;

use crate::http2::Keep;
use crate::load::{Pool, Work};
use crate::pki::Pki;
use crate::socket::{Endpoint, Socket};
use crate::work::{Get, STATUS};

/// The interval is short because it limits the precision of measured restart times.
const START: Wait = Wait::up_to(Duration::from_secs(300)).every(Duration::from_millis(5));

/// Longer than etcd's default of 1 s, because six members on a busy machine would cause spurious elections.
const ELECTION_TIMEOUT_MS: u32 = 5_000;

pub struct Server {
    command: Command,
    folder: PathBuf,
    pub endpoint: Endpoint,
    process: Process,
}

/// Resident memory in MiB.
#[derive(Clone, Copy, Default)]
pub struct Memory {
    /// The peak since [`Server::reset_peak`], including mapped files.
    pub peak: f64,
    /// The current value, excluding mapped files.
    pub anonymous: f64,
}

impl Server {
    /// Starts a member with an empty data directory and waits until it serves.
    pub fn start(program: &Path, folder: &Path, tls: Option<&Arc<Pki>>) -> Result<Server, Failure> {
        let mut servers = Server::start_cluster(program, &[folder.to_owned()], tls)?;
        servers.pop().ok_or_else(|| Failure("no member".to_owned()))
    }

    /// Starts a new cluster with one member per folder and waits until all serve.
    pub fn start_cluster(
        program: &Path,
        folders: &[PathBuf],
        tls: Option<&Arc<Pki>>,
    ) -> Result<Vec<Server>, Failure> {
        let endpoints = free_endpoints(2 * folders.len(), tls)?;
        let members = || endpoints.chunks(2).enumerate().map(|(at, pair)| (format!("bench{at}"), pair));
        let all: Vec<String> = members().map(|(name, pair)| format!("{name}={}", pair[1].url())).collect();
        let cluster = all.join(",");
        let mut servers = Vec::new();
        for ((name, pair), folder) in members().zip(folders) {
            fs::create_dir_all(folder)?;
            let mut command = member_command(program, folder, &pair[0], &pair[1], &name, &cluster);
            let process = spawn(&mut command, folder)?;
            servers.push(Server { command, folder: folder.clone(), endpoint: pair[0].clone(), process });
        }
        servers.iter_mut().try_for_each(Server::wait_until_serving)?;
        Ok(servers)
    }

    /// Stops the process with SIGTERM and starts it again. Returns the seconds from the start to the first
    /// linearizable read.
    pub fn restart(&mut self) -> Result<f64, Failure> {
        self.stop()?;
        let started = Instant::now();
        self.start_again()?;
        self.wait_until_serving()?;
        Ok(started.elapsed().as_secs_f64())
    }

    /// Starts the stopped process again, without waiting for it.
    pub fn start_again(&mut self) -> Result<(), Failure> {
        self.process = spawn(&mut self.command, &self.folder)?;
        Ok(())
    }

    fn wait_until_serving(&mut self) -> Result<(), Failure> {
        self.process.wait_until("first linearizable read", START, |_| {
            let mut get = Get::LINEARIZABLE;
            Pool::open(&self.endpoint, 1).and_then(|mut pool| pool.run(1, 1, &mut get)).is_ok()
        })
    }

    /// Calls the Status RPC. Fails if the member is not serving.
    pub fn status(&self) -> Result<StatusResponse, Failure> {
        struct Status(StatusResponse);
        impl Work for Status {
            const KEEP: Keep = Keep::Messages;

            fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
                message.extend(StatusRequest::default().encode_to_vec());
                STATUS
            }

            fn on_response(&mut self, _client: usize, message: &[u8]) {
                self.0 = StatusResponse::decode(message).unwrap_or_default();
            }
        }
        let mut status = Status(StatusResponse::default());
        Pool::open(&self.endpoint, 1)?.run(1, 1, &mut status)?;
        Ok(status.0)
    }

    /// Returns the sum of a metric over its labels, or zero if the metric is absent.
    pub fn metric(&self, name: &str) -> Result<f64, Failure> {
        let mut socket = Socket::connect(&self.endpoint, "http/1.1")?;
        socket.send(b"GET /metrics HTTP/1.1\r\nHost: bench\r\nConnection: close\r\n\r\n")?;
        let mut text = String::new();
        let mut buffer = vec![0; 64 << 10];
        while let Some(count) = socket.receive(&mut buffer)? {
            text.push_str(&String::from_utf8_lossy(&buffer[..count]));
        }
        let values = text.lines().filter_map(|line| {
            let rest = line.strip_prefix(name)?;
            let is_whole = rest.starts_with('{') || rest.starts_with(' ');
            if is_whole { rest.rsplit(' ').next()?.trim().parse::<f64>().ok() } else { None }
        });
        Ok(values.sum())
    }

    /// Returns the user and system time of the process, in seconds.
    pub fn cpu_seconds(&self) -> Result<f64, Failure> {
        let stat = self.proc("stat")?;
        // The process name in parentheses may contain spaces, so count the fields after it.
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        let ticks =
            after_name.split_whitespace().skip(11).take(2).filter_map(|text| text.parse::<u64>().ok());
        Ok(ticks.sum::<u64>() as f64 / rustix::param::clock_ticks_per_second() as f64)
    }

    pub fn memory(&self) -> Result<Memory, Failure> {
        let status = self.proc("status")?;
        let mib = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
            line.split_whitespace().nth(1).and_then(|kib| kib.parse::<f64>().ok()).unwrap_or_default()
                / 1024.0
        };
        Ok(Memory { peak: mib("VmHWM"), anonymous: mib("RssAnon") })
    }

    pub fn reset_peak(&self) -> Result<(), Failure> {
        Ok(fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5")?)
    }

    /// Returns the size of the database file in MiB.
    pub fn file_mib(&self) -> f64 {
        let file = self.folder.join("data").join("member").join("snap").join("db");
        fs::metadata(file).map_or(0.0, |metadata| metadata.len() as f64 / (1024.0 * 1024.0))
    }

    fn proc(&self, name: &str) -> Result<String, Failure> {
        Ok(fs::read_to_string(format!("/proc/{}/{name}", self.process.id()))?)
    }

    pub fn stop(&mut self) -> Result<(), Failure> {
        self.process.stop(Signal::TERM).map(drop)
    }
}

fn member_command(
    program: &Path,
    folder: &Path,
    client: &Endpoint,
    peer: &Endpoint,
    name: &str,
    cluster: &str,
) -> Command {
    let flags = MemberFlags {
        name,
        data_dir: &folder.join("data"),
        client_url: &client.url(),
        peer_url: &peer.url(),
    };
    let mut command = Command::new(program);
    command
        .args(flags.to_args())
        .arg(format!("--initial-cluster={cluster}"))
        .arg(format!("--election-timeout={ELECTION_TIMEOUT_MS}"))
        .arg("--quota-backend-bytes=8589934592")
        .arg("--log-level=error");
    command.args(client.tls.iter().flat_map(|pki| pki.member_flags()));
    command
}

fn spawn(command: &mut Command, folder: &Path) -> Result<Process, Failure> {
    let name = command.get_program().display().to_string();
    Process::start(name, command, &folder.join("log"), Capture::AppendAll)
}

fn free_endpoints(count: usize, tls: Option<&Arc<Pki>>) -> Result<Vec<Endpoint>, Failure> {
    let endpoint =
        |port| Endpoint { address: SocketAddr::from((Ipv4Addr::LOCALHOST, port)), tls: tls.cloned() };
    Ok(ports::free(count)?.into_iter().map(endpoint).collect())
}
