//! The member, as the threads of its backups see it.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use archive::{Keys, Timeline};
use parking_lot::{Condvar, Mutex};
use server::{Condition, Server};
use tokio::runtime::Handle;

/// A condition lasts until its thread ends it.
const UNTIL_ENDED: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

pub struct Member {
    pub server: Server,
    pub keys: Keys,
    pub memory_limit_bytes: u64,
    /// The archive's timeline for this life of the cluster. `None` without an archive, and until it is found.
    pub timeline: Mutex<Option<Timeline>>,
    pub runtime: Handle,
    is_stopped: Mutex<bool>,
    stopped: Condvar,
}

impl Member {
    pub fn new(server: Server, keys: Keys, memory_limit_bytes: u64, runtime: Handle) -> Member {
        let (timeline, is_stopped, stopped) = Default::default();
        Member { server, keys, memory_limit_bytes, timeline, runtime, is_stopped, stopped }
    }

    pub fn stop(&self) {
        *self.is_stopped.lock() = true;
        self.stopped.notify_all();
    }

    /// Returns `Break` once the member has begun to stop.
    pub fn check_stop(&self) -> ControlFlow<()> {
        if self.server.stopping().borrow().is_some() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Sleeps for `time`. Returns `Break` as soon as the member has stopped.
    pub fn sleep(&self, time: Duration) -> ControlFlow<()> {
        let mut is_stopped = self.is_stopped.lock();
        self.stopped.wait_while_for(&mut is_stopped, |is_stopped| !*is_stopped, time);
        if *is_stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Waits for a request to the server.
    pub fn ask<T>(
        &self,
        request: impl Future<Output = Result<T, server::Error>>,
    ) -> Result<T, server::Error> {
        let mut stopping = self.server.stopping();
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = stopping.wait_for(Option::is_some) => Err(server::Error::Stopped),
                answer = request => answer,
            }
        })
    }

    /// Waits until this member has applied all that its cluster has committed. Fails without a quorum.
    pub fn catch_up(&self) -> Result<(), server::Error> {
        if self.server.raft().leader().is_none() {
            return Err(server::Error::NoLeader);
        }
        self.ask(self.server.linearizable_view()).map(drop)
    }

    /// Returns this member's position in the list of members, and their number. Members take turns in that order.
    pub fn rank(&self) -> (u32, u32) {
        let cluster = self.server.cluster();
        let before = cluster.members().filter(|member| member.id < self.server.member_id()).count();
        (before as u32, cluster.members().count() as u32)
    }

    /// Returns the directory for files on their way to the bucket. It may not exist yet, and losing it does no harm.
    pub fn work_dir(&self) -> PathBuf {
        self.server.config().member_dir().join("archive")
    }

    /// Begins or updates a condition. [`server::Conditions::end`] ends it.
    pub fn report(&self, condition: Condition) {
        self.server.conditions().report(condition, UNTIL_ENDED);
    }
}
