//! Runs members on loopback, and reads their CPU and memory use from `/proc`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use prost::Message;
use proto::etcdserverpb::{StatusRequest, StatusResponse};
use support::cluster;
use support::failure::{During, OrFail, Outcome};
use support::member::{Member, Programs};
use support::process::Signal;
use support::wait::Wait;

use crate::Plan;
use crate::http2::{Event, Keep};
use crate::load::Pool;
use crate::socket::Endpoint;
use crate::work::{Get, STATUS};

/// The interval is short because it limits the precision of measured restart times.
const START: Wait = Wait::up_to(Duration::from_secs(300)).every(Duration::from_millis(5));

/// Five times etcd's default. It also extends the request timeout to 15 s, and delays the start of Go's etcd.
pub const LONG_ELECTION_TIMEOUT: &str = "--election-timeout=5000";

pub struct Server {
    pub member: Member,
    pub endpoint: Endpoint,
}

/// Resident memory in MiB.
#[derive(Clone, Copy, Default)]
pub struct Memory {
    /// The peak since [`Server::reset_peak`], including mapped files.
    pub peak: f64,
    /// The current value, excluding mapped files.
    pub anonymous: f64,
}

/// What the kernel has counted for some members since their start.
#[derive(Clone, Copy, Default)]
pub struct Counters {
    /// Exact to the nanosecond, but without the threads that have ended.
    pub cpu_seconds: f64,
    /// Without the file system's own metadata.
    pub written_bytes: f64,
    pub wake_ups: f64,
}

impl Counters {
    pub fn of(members: &[Server]) -> Outcome<Counters> {
        let number = |text: &str, name: &str| {
            let rest = text.lines().find_map(|line| line.strip_prefix(name));
            rest.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok()).unwrap_or_default()
        };
        let mut sum = Counters::default();
        for member in members {
            sum.written_bytes += number(&member.proc("io")?, "write_bytes:");
            for thread in fs::read_dir(member.proc_file("task")?)? {
                let folder = thread?.path();
                // The thread may have ended meanwhile.
                let read = |name| fs::read_to_string(folder.join(name)).unwrap_or_default();
                sum.cpu_seconds += number(&read("schedstat"), "") / 1e9;
                sum.wake_ups += number(&read("status"), "voluntary_ctxt_switches:");
            }
        }
        Ok(sum)
    }

    pub fn rate_since(&self, before: &Counters, seconds: f64) -> Counters {
        Counters {
            cpu_seconds: (self.cpu_seconds - before.cpu_seconds) / seconds,
            written_bytes: (self.written_bytes - before.written_bytes) / seconds,
            wake_ups: (self.wake_ups - before.wake_ups) / seconds,
        }
    }
}

impl Server {
    /// Starts a member with an empty data directory and waits until it serves.
    pub fn start(program: &Path, folder: &Path, plan: &Plan, flags: &[&str]) -> Outcome<Server> {
        let mut servers = Server::start_cluster(program, &[folder.to_owned()], plan, flags)?;
        servers.pop().or_fail("no member")
    }

    /// Starts a new cluster with one member per folder and waits until all serve.
    pub fn start_cluster(
        program: &Path,
        folders: &[PathBuf],
        plan: &Plan,
        flags: &[&str],
    ) -> Outcome<Vec<Server>> {
        let mut members = Vec::new();
        for (at, folder) in folders.iter().enumerate() {
            let mut member = Server::define(program, at, folder, plan)?;
            member.flags.extend(flags.iter().map(ToString::to_string));
            members.push(member);
        }
        Server::launch(members, plan)
    }

    /// Returns the member at the position `at` of a cluster, with the settings that all rows share.
    pub fn define(program: &Path, at: usize, folder: &Path, plan: &Plan) -> Outcome<Member> {
        let programs = Programs { etcd: std::path::absolute(program)?, ..Programs::in_folder(".") };
        let mut member = Member::new(&format!("bench{at}"), &programs, folder)?;
        // Variables such as `GOGC` and `MALLOC_CONF` must reach the server.
        member.variables =
            std::env::vars_os().map(|(name, value)| (name.display().to_string(), value)).collect();
        member.flag("--quota-backend-bytes=8589934592").flag("--log-level=error");
        if let Some(pki) = &plan.tls {
            member.use_credentials(pki.credentials.clone());
        }
        Ok(member)
    }

    /// Starts `members` as a new cluster and waits until all serve.
    pub fn launch(members: Vec<Member>, plan: &Plan) -> Outcome<Vec<Server>> {
        let mut servers = Server::spawn(members, plan)?;
        servers.iter_mut().try_for_each(Server::wait_until_serving)?;
        Ok(servers)
    }

    /// Starts `members` as a new cluster, without waiting.
    pub fn spawn(mut members: Vec<Member>, plan: &Plan) -> Outcome<Vec<Server>> {
        cluster::launch(&mut members)?;
        let server = |member: Member| Server {
            endpoint: Endpoint { address: member.client_url.address, tls: plan.tls.clone() },
            member,
        };
        Ok(members.into_iter().map(server).collect())
    }

    /// Stops the process with SIGTERM and starts it again. Returns the seconds from the start to the first
    /// linearizable read.
    pub fn restart(&mut self) -> Outcome<f64> {
        self.restart_after(|_| Ok(()))
    }

    /// Works like [`Server::restart`], and calls `prepare` with the data directory while the process is down.
    pub fn restart_after(&mut self, prepare: fn(&Path) -> Outcome) -> Outcome<f64> {
        self.stop()?;
        prepare(&self.member.data_dir)?;
        let started = Instant::now();
        self.start_again()?;
        self.wait_until_serving()?;
        Ok(started.elapsed().as_secs_f64())
    }

    /// Restarts the server without automatic defragmentation. Go's etcd has none, and ignores the variable.
    pub fn restart_with_manual_maintenance(&mut self) -> Outcome {
        self.member.variable("ETCD_MAINTENANCE", "etcd");
        self.restart().map(drop)
    }

    /// Starts the stopped process again, without waiting for it.
    pub fn start_again(&mut self) -> Outcome {
        self.member.start()
    }

    pub fn wait_until_serving(&mut self) -> Outcome {
        self.member.process()?.wait_until("first linearizable read", START, |_| {
            let mut get = Get::LINEARIZABLE;
            Pool::open(&self.endpoint, 1).and_then(|mut pool| pool.run(1, 1, &mut get)).is_ok()
        })
    }

    /// Calls the Status RPC. Fails if the member is not serving.
    pub fn status(&self) -> Outcome<StatusResponse> {
        self.call(STATUS, &StatusRequest::default())
    }

    /// Makes one unary call on a new connection.
    pub fn call<R: Message + Default>(&self, path: &str, request: &impl Message) -> Outcome<R> {
        let mut pool = Pool::open(&self.endpoint, 1)?;
        pool.connections[0].start(0, path, &request.encode_to_vec(), Keep::Messages, true);
        loop {
            let mut response = None;
            pool.turn(|_, event| {
                if let Event::Message { message, .. } = event {
                    response = Some(R::decode(message));
                }
            })?;
            if let Some(response) = response {
                return response.during(path);
            }
        }
    }

    /// Returns the sum of a metric over its labels, or zero if the metric is absent.
    pub fn metric(&self, name: &str) -> Outcome<f64> {
        self.member.metric(name, &[])
    }

    /// Returns the user and system time of the process, in seconds.
    pub fn cpu_seconds(&self) -> Outcome<f64> {
        support::hardware::cpu_seconds(self.member.pid().or_fail("the server has not started")?)
    }

    pub fn memory(&self) -> Outcome<Memory> {
        let status = self.proc("status")?;
        let mib = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
            line.split_whitespace().nth(1).and_then(|kib| kib.parse::<f64>().ok()).unwrap_or_default()
                / 1024.0
        };
        Ok(Memory { peak: mib("VmHWM"), anonymous: mib("RssAnon") })
    }

    pub fn reset_peak(&self) -> Outcome {
        Ok(fs::write(self.proc_file("clear_refs")?, "5")?)
    }

    /// Returns the size of the database file in MiB.
    pub fn file_mib(&self) -> f64 {
        let file = self.member.data_dir.join("member/snap/db");
        fs::metadata(file).map_or(0.0, |metadata| metadata.len() as f64 / (1024.0 * 1024.0))
    }

    /// Returns the disk space of the data directory in MiB, as `du` counts it.
    pub fn space_mib(&self) -> Outcome<f64> {
        let files = crate::page_cache::files(&self.member.data_dir)?;
        let blocks: u64 = files.iter().filter_map(|file| fs::metadata(file).ok()).map(|it| it.blocks()).sum();
        Ok(blocks as f64 / 2048.0)
    }

    fn proc(&self, name: &str) -> Outcome<String> {
        Ok(fs::read_to_string(self.proc_file(name)?)?)
    }

    fn proc_file(&self, name: &str) -> Outcome<String> {
        Ok(format!("/proc/{}/{name}", self.member.pid().or_fail("the server has not started")?))
    }

    pub fn stop(&mut self) -> Outcome {
        self.member.process()?.stop(Signal::TERM).map(drop)
    }
}
