//! Reads a snapshot as a platform would: Go's `etcdutl` restores it, and Go's `etcd` serves it.

use std::fs;
use std::path::{Path, PathBuf};

use support::failure::{OrFail, Outcome};
use support::member::{Member, Programs};

use crate::client::{Client, State, number};
use crate::site::{self, Site};
use crate::tool;

/// A cluster of one that was restored from a snapshot. Dropping it deletes its files.
pub struct Restored {
    pub client: Client,
    /// The revision in the snapshot. The member's own rises when leases expire.
    pub revision: i64,
    member: Member,
}

impl Restored {
    pub fn start(site: &Site, snapshot: &Path) -> Outcome<Restored> {
        Restored::start_with(site, &site.go, snapshot)
    }

    pub fn start_with(site: &Site, programs: &Programs, snapshot: &Path) -> Outcome<Restored> {
        let mut member = site.go_member("restored")?;
        member.programs = programs.clone();
        member.dir = PathBuf::from(site.new_path("restored")?.parent().or_fail("no parent")?);
        (member.data_dir, member.log_file) = (member.dir.join("data"), member.dir.join("log"));
        restore(&member, snapshot)?;
        let mut status = member.command_of(&programs.etcdutl);
        let status = tool::run(status.args(["snapshot", "status", "-w", "json"]).arg(snapshot))?.json()?;
        // The file of a store that was never written shows 0.
        let revision = number(&status["revision"]).max(1);
        Ok(Restored { client: site::start(&mut member)?, revision, member })
    }

    pub fn state(&self) -> Outcome<State> {
        self.client.state_at(self.revision)
    }
}

impl Drop for Restored {
    fn drop(&mut self) {
        let _ = self.member.wipe();
    }
}

/// Makes the data directory of a member that forms a cluster alone, with the member's own `etcdutl`.
pub fn restore(member: &Member, snapshot: &Path) -> Outcome {
    let mut command = member.command_of(&member.programs.etcdutl);
    command.args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(&member.data_dir);
    command.args(["--name", &member.name, "--initial-cluster", &member.named_url()]);
    tool::run(command.arg(format!("--initial-advertise-peer-urls={}", member.peer_url)))?
        .succeeded()
        .map(drop)
}

/// Returns what a snapshot holds, and deletes the file.
pub fn take_state(site: &Site, snapshot: &Path) -> Outcome<State> {
    let state = Restored::start(site, snapshot)?.state()?;
    fs::remove_file(snapshot)?;
    Ok(state)
}
