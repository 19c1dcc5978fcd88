//! What one scenario works with: programs, a directory and the two S3 servers.

use std::path::PathBuf;

use support::failure::Outcome;
use support::member::{Member, Programs};
use support::s3::{Bucket, Kind};

use crate::Options;
use crate::client::Client;
use crate::folder::Folder;

#[derive(Clone)]
pub struct Site<'a> {
    pub name: &'static str,
    pub ours: Programs,
    pub go: Programs,
    pub dir: PathBuf,
    pub minio: &'a Bucket,
    pub garage: &'a Bucket,
    pub options: &'a Options,
}

impl Site<'_> {
    /// Returns the scenario's own folder in the bucket of a server.
    pub fn folder(&self, server: Kind) -> Outcome<Folder<'_>> {
        self.folder_named(server, self.name)
    }

    pub fn folder_named(&self, server: Kind, name: &str) -> Outcome<Folder<'_>> {
        Folder::new(self, if server == Kind::Minio { self.minio } else { self.garage }, name)
    }

    /// Defines a member that runs Go's etcd alone, and elects itself at once.
    pub fn go_member(&self, name: &str) -> Outcome<Member> {
        let mut member = Member::new(name, &self.go, &self.dir)?;
        member.flag("--heartbeat-interval=20").flag("--election-timeout=100");
        Ok(member)
    }

    /// Returns a path in the scenario's directory that no other call returns, and that does not exist.
    pub fn new_path(&self, prefix: &str) -> Outcome<PathBuf> {
        Ok(tempfile::Builder::new().prefix(prefix).tempdir_in(&self.dir)?.keep().join(prefix))
    }

    pub fn report(&self, text: impl std::fmt::Display) {
        println!("       {}: {text}", self.name);
    }
}

/// Starts a member of a cluster of one, or restarts it. Returns a client once it serves.
pub fn start(member: &mut Member) -> Outcome<Client> {
    member.start()?;
    member.wait_until_ready()?;
    Ok(Client::of([&*member]))
}
