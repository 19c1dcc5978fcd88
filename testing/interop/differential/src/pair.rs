//! Runs etcd and ours, and sends both the same requests in the same order.

use std::collections::VecDeque;

use support::failure::{Failure, Outcome, fail};
use support::member::Member;
use tempfile::TempDir;

use crate::options::Options;
use crate::rpc::Rpc;
use crate::server;
use crate::wire::{Answer, Wire};

/// The number of preceding requests printed with the first difference.
const CONTEXT_LEN: usize = 12;
/// Further differences are counted but not printed.
const DIFFERENCES_MAX: usize = 25;

pub struct Pair {
    pub theirs: Wire,
    pub ours: Wire,
    pub their_server: Member,
    pub our_server: Member,
    pub asked: usize,
    pub differences: Vec<String>,
    before: VecDeque<String>,
    _proxy: Option<Member>,
    _folders: [TempDir; 2],
}

impl Pair {
    pub async fn start(options: &Options, more: &[&str]) -> Outcome<Pair> {
        let folder = || TempDir::new().map_err(Failure::from);
        let folders = [folder()?, folder()?];
        let their_server = server::start(&options.etcd(), folders[0].path(), more)?;
        let our_server = server::start(&options.ours, folders[1].path(), more)?;
        let start_proxy = || server::start_proxy(&our_server);
        let proxy = options.by_proxy.then(start_proxy).transpose()?;
        Ok(Pair {
            theirs: Wire::connect(their_server.client_url.port()).await?,
            ours: Wire::connect(proxy.as_ref().unwrap_or(&our_server).client_url.port()).await?,
            their_server,
            our_server,
            asked: 0,
            differences: Vec::new(),
            before: VecDeque::new(),
            _proxy: proxy,
            _folders: folders,
        })
    }

    /// Sends a request to both servers, records any difference, and returns etcd's response.
    pub async fn compare(&mut self, rpc: &Rpc) -> Outcome<Answer> {
        let theirs = rpc.send(&self.theirs).await.map_err(|error| {
            self.their_server.failure(format!("etcd: {error}; before:\n{}", self.context()))
        })?;
        let ours = rpc.send(&self.ours).await.map_err(|error| {
            self.our_server.failure(format!("ours: {error}; before:\n{}", self.context()))
        })?;
        self.asked += 1;
        if let Some(difference) = rpc.difference(&theirs, &ours) {
            self.note(difference);
        }
        if self.before.len() == CONTEXT_LEN {
            self.before.pop_front();
        }
        let shown: String = rpc.shown.chars().take(600).collect();
        self.before.push_back(format!("  {shown} -> {} {}", theirs.code, theirs.text));
        Ok(theirs)
    }

    pub fn note(&mut self, difference: String) {
        if self.differences.is_empty() {
            println!("the requests before the first difference:\n{}", self.context());
        }
        if self.differences.len() < DIFFERENCES_MAX {
            println!("--- request {}: {difference}", self.asked);
        }
        self.differences.push(difference);
    }

    fn context(&self) -> String {
        self.before.iter().map(String::as_str).collect::<Vec<_>>().join("\n")
    }

    pub fn verdict(&self, what: &str) -> Outcome {
        println!("{what}: {} requests, {} differences", self.asked, self.differences.len());
        if self.differences.is_empty() { Ok(()) } else { fail(format!("{what}: the answers differ")) }
    }
}
