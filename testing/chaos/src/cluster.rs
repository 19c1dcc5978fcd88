//! The cluster under test: starts and stops its members, and queries their status.

use std::io::{Read, Seek, SeekFrom};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::{Client, Config, Tls};
use proto::etcdserverpb::{self, StatusResponse};
use support::certificates::{self, Authority, Credentials};
use support::failure::{During, OrFail, Outcome, ensure};
use support::http;
use support::member::{Member, Programs, Url};
use support::process::Signal;
use support::slow_disk::{Disk, Library};
use tokio::task::block_in_place;
use tokio::time::Instant;

use crate::addresses::{CLIENT_PORT, HUB, PEER_PORT, address, machine, proxy_address};
use crate::data::DATA;
use crate::history::{Record, Recorder, StartRecord};
use crate::options::Quota;
use crate::proxy::Proxy;
use crate::quota::QUOTA_BYTES;

/// Entries between snapshots, and entries retained after one. Both are small, so that a member needs a
/// snapshot after a few seconds of downtime.
const SNAPSHOT_COUNT: u32 = 100;
pub const SNAPSHOT_CATCHUP_ENTRIES: u32 = 50;
const STATUS_TIMEOUT: Duration = Duration::from_millis(800);
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_LIMIT: Duration = Duration::from_secs(30);
/// Log lines to report when a member exits unexpectedly.
const TAIL_LINES: usize = 6;
/// Interval for polling the exits of members.
const POLL: Duration = Duration::from_millis(10);

/// An etcd binary under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// Display name: `go`, `ours`, or the path.
    pub name: String,
    pub path: PathBuf,
    /// Whether its file IO goes through libc, which disk faults require.
    pub uses_libc: bool,
}

impl Program {
    /// The previous minor release. Switching back to it requires a downgrade.
    pub const GO_3_6: &str = "go-3.6";

    pub fn is_go(&self) -> bool {
        !self.uses_libc
    }

    pub fn is_3_6(&self) -> bool {
        self.name == Program::GO_3_6
    }

    pub fn storage_version(&self) -> &'static str {
        if self.is_3_6() { "3.6.0" } else { "3.7.0" }
    }
}

pub struct Setup {
    pub seed: u64,
    /// The initial program of each slot. The last slot is a spare for members added later.
    pub programs: Vec<Program>,
    /// The number of members that found the cluster. The others join it one by one.
    pub founders: usize,
    pub catchup_entries: u32,
    /// Whether Kelson's members scrub their files every second.
    pub scrubs: bool,
    pub with_proxy: bool,
    pub with_tls: bool,
    pub quota: Quota,
    /// Further flags for every member.
    pub flags: Vec<String>,
}

pub struct Cluster {
    setup: Setup,
    folder: PathBuf,
    pub recorder: Arc<Recorder>,
    pub proxy: Option<Proxy>,
    /// The authority and the clients' certificate, if the cluster uses TLS.
    tls: Option<(Authority, Credentials)>,
    disks: Option<Library>,
    slots: Mutex<Vec<Slot>>,
}

struct Slot {
    program: Program,
    /// Incremented for each new member in this slot, which gets a fresh data directory.
    life: u32,
    /// `None` if the slot is not expected to be in the cluster's membership.
    member: Option<Member>,
    /// Whether an exit of the current process is expected, or has been reported.
    may_end: bool,
    /// Whether any exit is allowed, because the member's files are damaged.
    is_supervised: bool,
}

impl Cluster {
    /// Prepares everything, starts the founders, and monitors the processes until the runtime ends.
    pub async fn start(setup: Setup, folder: &Path, recorder: Arc<Recorder>) -> Outcome<Arc<Cluster>> {
        let count = setup.programs.len();
        let proxy = if setup.with_proxy { Some(Proxy::start(count).await?) } else { None };
        let mut tls = None;
        if setup.with_tls {
            let authority = Authority::new(&folder.join("pki/ca"))?;
            let client =
                authority.issue(&folder.join("pki/client"), &certificates::params("client", &[])?)?;
            tls = Some((authority, client));
        }
        let any_libc = setup.programs.iter().any(|program| program.uses_libc);
        let disks = if any_libc { Some(Library::build(folder)?) } else { None };
        let slots = setup.programs.iter().cloned().map(|program| Slot {
            program,
            life: 0,
            member: None,
            may_end: false,
            is_supervised: false,
        });
        let slots = Mutex::new(slots.collect());
        let cluster =
            Arc::new(Cluster { setup, folder: folder.to_owned(), recorder, proxy, tls, disks, slots });
        let founders = 0..cluster.setup.founders;
        let initial: Vec<String> =
            founders.clone().map(|slot| format!("{}={}", name(slot, 0), cluster.peer_url(slot))).collect();
        for slot in founders {
            cluster.lock()[slot].member = Some(cluster.define_member(slot, 0, &initial, "new")?);
            cluster.run(slot)?;
        }
        let monitored = Arc::clone(&cluster);
        tokio::spawn(async move {
            loop {
                for slot in monitored.slots() {
                    monitored.is_running(slot);
                }
                tokio::time::sleep(POLL).await;
            }
        });
        Ok(cluster)
    }

    /// Returns a member with the settings that do not depend on its program.
    fn define_member(&self, slot: usize, life: u32, initial: &[String], state: &str) -> Outcome<Member> {
        let name = name(slot, life);
        // `run` fills in the only program that is needed.
        let mut member = Member::new(&name, &Programs::in_folder(&self.folder), &self.folder.join(DATA))?;
        member.log_file = self.folder.join(format!("{name}.log"));
        member.launcher = machine(slot).launcher();
        member.client_url = self.url(address(slot), CLIENT_PORT);
        member.peer_url = self.url(address(slot), PEER_PORT);
        member.initial_cluster = Some(initial.join(","));
        member.flag(format!("--initial-advertise-peer-urls={}", self.peer_url(slot)));
        member.flag(format!("--initial-cluster-state={state}"));
        member.flag(format!("--initial-cluster-token=chaos-{}", self.setup.seed));
        // Each snapshot drops at least the first entry, so many retained entries need rare snapshots too.
        member.flag(format!("--snapshot-count={}", SNAPSHOT_COUNT.max(self.setup.catchup_entries)));
        if self.setup.quota == Quota::Small {
            member.flag(format!("--quota-backend-bytes={QUOTA_BYTES}"));
        }
        if self.setup.founders == 1 {
            // Otherwise each addition waits until the members have been connected for five seconds.
            member.flag("--strict-reconfig-check=false");
        }
        if let Some((authority, _)) = &self.tls {
            // Proxied peer connections come from the hub's address.
            let hosts = [address(slot), proxy_address(slot), HUB].map(|address| address.to_string());
            let params = certificates::params(&name, &hosts.each_ref().map(String::as_str))?;
            let credentials = authority.issue(&self.folder.join("pki").join(&name), &params)?;
            member.flags.extend(["", "peer-"].map(|side| credentials.etcd_flags(side)).concat());
        }
        Ok(member)
    }

    /// Returns the program that the slot runs or will run at its next start.
    pub fn program(&self, slot: usize) -> Program {
        self.lock()[slot].program.clone()
    }

    /// Makes the slot run `program` from its next start on, with the same data directory.
    pub fn change_program(&self, slot: usize, program: &Program) {
        self.lock()[slot].program = program.clone();
    }

    /// Returns all slots, including the spare one.
    pub fn slots(&self) -> std::ops::Range<usize> {
        0..self.setup.programs.len()
    }

    /// Returns the slots that hold a member.
    pub fn members(&self) -> Vec<usize> {
        let slots = self.lock();
        self.slots().filter(|slot| slots[*slot].member.is_some()).collect()
    }

    /// Returns whether the slot's process runs. Records an unexpected exit as a finding, once.
    pub fn is_running(&self, slot: usize) -> bool {
        let Slot { member: Some(member), may_end, is_supervised, .. } = &mut self.lock()[slot] else {
            return false;
        };
        let Ok(process) = member.process() else { return false };
        let Err(exit) = process.ensure_running() else { return true };
        if !std::mem::replace(may_end, true) && !*is_supervised {
            let what = format!("{exit}, by itself; its log:\n{}", process.log.tail(TAIL_LINES));
            self.recorder.violation("members run", Some(slot), what);
        }
        false
    }

    /// Starts the slot's member unless it is running.
    pub fn run(&self, slot: usize) -> Outcome {
        if self.is_running(slot) {
            return Ok(());
        }
        let Slot { program, member, may_end, .. } = &mut self.lock()[slot];
        let member = member.as_mut().or_fail(format_args!("slot {slot} has no member"))?;
        member.programs.etcd.clone_from(&program.path);
        let mut command = member.command();
        let experimental = if program.is_3_6() { "experimental-" } else { "" };
        command.arg(format!("--{experimental}snapshot-catchup-entries={}", self.setup.catchup_entries));
        command.arg(format!("--{experimental}watch-progress-notify-interval=1s")).args(&self.setup.flags);
        if self.setup.scrubs && !program.is_go() {
            command.env("ETCD_SCRUB_INTERVAL", "1s");
        }
        if let (Some(disks), true) = (&self.disks, program.uses_libc) {
            disks.set(slot, Disk::default())?;
            command.envs(disks.environment(slot, &member.data_dir));
        }
        let start = StartRecord { member: slot, at: self.recorder.now(), is_go: program.is_go() };
        self.recorder.note(Record::Start(start));
        *may_end = false;
        member.start_with(&mut command)
    }

    /// Sends SIGKILL and waits for the exit. Data already passed to the kernel survives.
    pub async fn kill(&self, slot: usize) -> Outcome {
        self.may_end(slot);
        self.signal(slot, Signal::KILL)?;
        self.wait_end(slot, KILL_LIMIT).await
    }

    /// Sends SIGTERM and waits for the exit.
    pub async fn stop(&self, slot: usize, limit: Duration) -> Outcome {
        self.may_end(slot);
        self.signal(slot, Signal::TERM)?;
        self.wait_end(slot, limit).await
    }

    pub fn signal(&self, slot: usize, signal: Signal) -> Outcome {
        let mut slots = self.lock();
        let process = slots[slot].member.as_mut().and_then(|member| member.process().ok());
        process.map_or(Ok(()), |process| process.signal(signal))
    }

    /// Allows the member to exit from now on, for example because its disk will fail or it will be removed.
    pub fn may_end(&self, slot: usize) {
        if self.is_running(slot) {
            self.lock()[slot].may_end = true;
        }
    }

    /// Sets whether the exits of this and later processes in the slot are allowed.
    pub fn supervise(&self, slot: usize, is_supervised: bool) {
        self.lock()[slot].is_supervised = is_supervised;
    }

    pub async fn wait_end(&self, slot: usize, limit: Duration) -> Outcome {
        let end = Instant::now() + limit;
        while self.is_running(slot) {
            ensure!(Instant::now() <= end, "member {slot} still runs after {} s", limit.as_secs());
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Sets the member's disk faults. Returns false if its program does not support them.
    pub fn set_disk(&self, slot: usize, disk: Disk) -> Outcome<bool> {
        match (&self.disks, self.program(slot).uses_libc) {
            (Some(disks), true) => disks.set(slot, disk).map(|()| true),
            _ => Ok(false),
        }
    }

    /// Gives the slot a new member with a fresh directory, to be started with [`Cluster::run`].
    pub fn assign_new_member(&self, slot: usize, known: &[etcdserverpb::Member]) -> Outcome {
        let mut slots = self.lock();
        let life = slots[slot].life + 1;
        let url = self.peer_url(slot);
        let others =
            known.iter().filter(|member| !member.peer_ur_ls.contains(&url) && !member.name.is_empty());
        let mut initial: Vec<String> = others
            .flat_map(|member| member.peer_ur_ls.iter().map(|url| format!("{}={url}", member.name)))
            .collect();
        initial.push(format!("{}={url}", name(slot, life)));
        slots[slot].life = life;
        slots[slot].member = Some(self.define_member(slot, life, &initial, "existing")?);
        Ok(())
    }

    /// Frees the slot of a removed member and deletes its data.
    pub fn vacate(&self, slot: usize) -> Outcome {
        let member = self.lock()[slot].member.take();
        member.filter(|member| member.data_dir.exists()).map_or(Ok(()), |mut member| member.wipe())
    }

    /// Counts the occurrences of `text` in the logs of all present and former members.
    pub fn count_in_logs(&self, text: &str) -> Outcome<usize> {
        let mut count = 0;
        for entry in std::fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                count += String::from_utf8_lossy(&std::fs::read(path)?).matches(text).count();
            }
        }
        Ok(count)
    }

    pub fn data_dir(&self, slot: usize) -> Outcome<PathBuf> {
        self.with_member(slot, |member| member.data_dir.clone())
    }

    /// Returns whether the member's `--initial-cluster` lists no other member.
    pub fn is_named_alone(&self, slot: usize) -> bool {
        slot == 0 && self.setup.founders == 1
    }

    pub fn log_len(&self, slot: usize) -> Outcome<u64> {
        Ok(self.with_member(slot, |member| member.log_file.metadata())??.len())
    }

    /// Returns the log of all the member's processes, from the byte `start` on.
    pub fn log_from(&self, slot: usize, start: u64) -> Outcome<String> {
        let mut file = self.with_member(slot, |member| std::fs::File::open(&member.log_file))??;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(start)).and_then(|_| file.read_to_end(&mut bytes))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn with_member<T>(&self, slot: usize, read: impl FnOnce(&Member) -> T) -> Outcome<T> {
        self.lock()[slot].member.as_ref().map(read).or_fail(format_args!("slot {slot} has no member"))
    }

    pub fn free_slot(&self) -> Option<usize> {
        let slots = self.lock();
        self.slots().find(|slot| slots[*slot].member.is_none())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Slot>> {
        // Ignore poisoning: a slot is always updated in one step.
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn url(&self, address: Ipv4Addr, port: u16) -> Url {
        Url { scheme: if self.tls.is_some() { "https" } else { "http" }, address: (address, port).into() }
    }

    pub fn client_url(&self, slot: usize) -> String {
        self.url(address(slot), CLIENT_PORT).to_string()
    }

    /// Returns the advertised URL, which is the proxy's if there is one.
    pub fn peer_url(&self, slot: usize) -> String {
        self.url(if self.proxy.is_some() { proxy_address(slot) } else { address(slot) }, PEER_PORT)
            .to_string()
    }

    /// Returns a client with a new connection to this member only.
    pub fn client(&self, slot: usize) -> Outcome<Client> {
        let mut config = Config::to([self.client_url(slot)]);
        config.tls = self.tls.as_ref().map(|(_, client)| Tls {
            ca_file: Some(client.authority.clone()),
            cert_file: Some(client.certificate.clone()),
            key_file: Some(client.key.clone()),
            ..Tls::default()
        });
        Client::new(config).during("make a client")
    }

    /// Returns a page of the member's client port, such as `/metrics`. Fails unless its status is 2xx.
    pub fn page(&self, slot: usize, path: &str) -> Outcome<String> {
        let client = match &self.tls {
            Some((_, credentials)) => http::Client::with_tls(PAGE_TIMEOUT, credentials)?,
            None => http::Client::new(PAGE_TIMEOUT),
        };
        let url = self.client_url(slot) + path;
        Ok(block_in_place(|| client.send("GET", url, &[], b""))?.success()?.text())
    }

    /// Returns the member's status, or `None` on an error or timeout.
    pub async fn status(&self, slot: usize) -> Option<StatusResponse> {
        let client = self.client(slot).ok()?.with_timeout(STATUS_TIMEOUT);
        let url = self.client_url(slot);
        let status = tokio::time::timeout(STATUS_TIMEOUT * 2, client.status(&url)).await;
        status.ok()?.ok()
    }

    /// Returns the statuses of all members that respond.
    pub async fn statuses(&self) -> Vec<(usize, StatusResponse)> {
        let members = self.members();
        let asked = members.iter().map(|slot| async { Some((*slot, self.status(*slot).await?)) });
        futures_util::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// Returns the slot of the leader of the highest reported term.
    pub async fn leader(&self) -> Option<usize> {
        let statuses = self.statuses().await;
        let newest = statuses.iter().filter(|(_, status)| status.leader != 0);
        let (_, newest) = newest.max_by_key(|(_, status)| status.raft_term)?;
        let leads = |status: &StatusResponse| {
            status.header.as_ref().is_some_and(|header| header.member_id == newest.leader)
        };
        statuses.iter().find(|(_, status)| leads(status)).map(|(slot, _)| *slot)
    }
}

fn name(slot: usize, life: u32) -> String {
    format!("m{slot}-{life}")
}
