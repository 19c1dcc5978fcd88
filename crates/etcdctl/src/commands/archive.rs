//! `archive get` and `archive history` on a live store, as far back as its history is not compacted.

use std::time::Duration;

use archive::Moment;
use archive::changes::{Version, Versions};
use bytes::Bytes;
use client::{Client, Watcher, prefix_end};
use cobra::{Args, Command, Exit, Invocation, Outcome};
use k8s::ObjectKey;
use mvcc::Revision;
use proto::etcdserverpb::{RangeRequest, RangeResponse, WatchCreateRequest, WatchResponse};
use proto::mvccpb::{Event, KeyValue, event::EventType};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use undelete::{Effect, Question, Scope, Source, Stretch, flags};

use super::group;
use crate::connection::Session;
use crate::wait;

/// The keys of one response. An object has up to 1.5 MiB.
const PAGE_LEN: i64 = 200;

/// A member ignores a request for progress while the watch is catching up, so the request is repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// A member reads its whole history before it sends the first event. This holds unless `--command-timeout` is given.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

pub static ARCHIVE: Command = Command {
    name: "archive",
    usage: "archive <subcommand>",
    short: "Brings back objects from the history that the store has not compacted yet",
    long: "Brings back objects from the history that the store has not compacted yet. This works on any etcd.

Kubernetes keeps five to ten minutes of history, so run \"etcdctl snapshot save\" first.
\"etcdutl archive\" has the same commands for a snapshot and for the archive.
",
    group: Some(group::KEY_VALUE),
    subcommands: &[&GET, &HISTORY],
    moved: &[("ls", "etcdutl archive ls"), ("export", "etcdutl archive export")],
    needs_full_name: true,
    ..Command::EMPTY
};

static GET: Command = Command {
    name: "get",
    usage: "get <key | --namespace=NAME>",
    short: "Prints a past version of a key or a Kubernetes namespace, ready for kubectl create",
    flags: &[
        flags::BEFORE_DELETION,
        flags::ETCD_PREFIX,
        flags::NAMESPACE,
        flags::RAW,
        flags::REVISION,
        flags::SKIP_UNREADABLE,
    ],
    moved: &[("--at", "etcdutl archive get --at"), ("--snapshot", "etcdutl archive get --snapshot")],
    run: Some(|invocation| run(invocation, Question::get)),
    ..Command::EMPTY
};

static HISTORY: Command = Command {
    name: "history",
    usage: "history <key>",
    short: "Lists the changes of a key, with their writers",
    flags: &[flags::DIFF, flags::LIMIT, flags::SHOW_SECRETS],
    args: Args::Exactly(1),
    run: Some(|invocation| run(invocation, Question::history)),
    ..Command::EMPTY
};

fn run(mut invocation: Invocation, read: fn(&Invocation) -> Result<Question, Exit>) -> Outcome {
    wait(async {
        let mut session = Session::new(&mut invocation, &[]).await?;
        let question = read(&invocation)?;
        session.silence_retries();
        let client = session.client_to(session.endpoints()).await?;
        // The first call has the usual time limit, so that a wrong endpoint is reported soon.
        let probe =
            RangeRequest { key: question.scope.key.clone(), count_only: true, ..RangeRequest::default() };
        let header = client.clone().with_deadline(session.deadline()).range(probe).await?.header;
        let mut store = Store {
            client,
            runtime: Handle::current(),
            timeout: if session.timeout_given { session.command_timeout() } else { DEFAULT_TIMEOUT },
            newest: revision(header.map_or(0, |header| header.revision)),
        };
        let answer = tokio::task::spawn_blocking(move || question.answer(&mut store));
        answer.await??.print();
        Ok(())
    })
}

/// Is used on a thread of its own, while the command's thread drives the runtime.
struct Store {
    client: Client,
    runtime: Handle,
    /// The limit of one call, and of the pause between two responses of a watch.
    timeout: Duration,
    /// The store's revision when the command began.
    newest: Revision,
}

impl Source for Store {
    fn stretch(&mut self, key: &Bytes, age: usize) -> Result<Option<Stretch>, Exit> {
        if age > 0 {
            return Ok(None);
        }
        let last_put =
            self.versions(key, &[self.newest])?.pop().flatten().map(|version| version.mod_revision);
        self.runtime.block_on(self.watch(key, last_put.unwrap_or(self.newest))).map(Some)
    }

    fn versions(&mut self, key: &Bytes, revisions: &[Revision]) -> Result<Vec<Option<Version>>, Exit> {
        let read =
            |at: &Revision| self.range(RangeRequest { key: key.clone(), ..RangeRequest::default() }, *at);
        revisions.iter().map(|at| Ok(read(at)?.kvs.first().map(version))).collect()
    }

    fn state(&mut self, scope: &Scope, moment: Moment) -> Result<(Revision, Versions), Exit> {
        let at = match moment {
            Moment::Newest => self.newest,
            Moment::Revision(revision) => revision,
            Moment::Time(_) => unreachable!("the command has no flag for a time"),
        };
        let own = self.versions(&scope.key, &[at])?.pop().flatten();
        let mut versions = Versions::from_iter(own.map(|version| (scope.key.clone(), version)));
        if let Some(namespace) = &scope.namespace {
            let (mut start, end) = (scope.prefix.to_vec(), prefix_end(&scope.prefix));
            // One key of each kind is read, to learn the kind's folder.
            while let Some(key) = self.first_key(start, &end, at)? {
                let Some(folder) = folder_of_kind(&key, &scope.prefix) else {
                    start = [&key[..], b"\0"].concat();
                    continue;
                };
                self.read_prefix(&[folder, namespace.as_bytes(), b"/"].concat(), at, &mut versions)?;
                start = prefix_end(folder);
            }
        }
        Ok((at, versions))
    }
}

impl Store {
    fn range(&self, request: RangeRequest, at: Revision) -> Result<RangeResponse, Exit> {
        let client = self.client.clone().with_deadline(Instant::now() + self.timeout);
        let response =
            self.runtime.block_on(client.range(RangeRequest { revision: at.to_wire(), ..request }));
        response.map_err(|error| match error.is("etcdserver: mvcc: required revision has been compacted") {
            true => undelete::compacted(at),
            false => error.into(),
        })
    }

    fn first_key(&self, start: Vec<u8>, end: &[u8], at: Revision) -> Result<Option<Bytes>, Exit> {
        let (key, range_end) = (start.into(), Bytes::copy_from_slice(end));
        let request = RangeRequest { key, range_end, limit: 1, keys_only: true, ..RangeRequest::default() };
        Ok(self.range(request, at)?.kvs.pop().map(|kv| kv.key))
    }

    fn read_prefix(&self, prefix: &[u8], at: Revision, versions: &mut Versions) -> Outcome {
        let mut start = prefix.to_vec();
        loop {
            let (key, range_end) = (start.into(), prefix_end(prefix).into());
            let page =
                self.range(RangeRequest { key, range_end, limit: PAGE_LEN, ..RangeRequest::default() }, at)?;
            versions.extend(page.kvs.iter().map(|kv| (kv.key.clone(), version(kv))));
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
            start = [&last.key[..], b"\0"].concat();
        }
    }

    /// Returns the changes of a key from the compact revision up to `last`.
    async fn watch(&self, key: &Bytes, last: Revision) -> Result<Stretch, Exit> {
        let start = |since: Revision| {
            // The first revision has no changes, and a watch from it is cancelled by any compaction.
            let start_revision = if since == Revision::FIRST { since } else { since.next() }.to_wire();
            let create = WatchCreateRequest { key: key.clone(), start_revision, ..Default::default() };
            self.client.watch(create, true)
        };
        let (mut since, mut changes) = (Revision::FIRST, Vec::new());
        let (mut watcher, mut reached) = (start(since), since);
        // Only a cancelled watch tells the compact revision.
        while reached < last {
            let silence = || {
                Exit::error(format!(
                    "the member has sent no history for {:?} (--command-timeout)",
                    self.timeout
                ))
            };
            let response = timeout(self.timeout, next_or_progress(&mut watcher)).await;
            let response = response.map_err(|_| silence())??.ok_or_else(silence)?;
            if response.compact_revision > since.to_wire() {
                (since, changes) = (revision(response.compact_revision), Vec::new());
                (watcher, reached) = (start(since), since);
            } else if response.canceled {
                return Err(client::Error::canceled(&response).into());
            } else if response.events.is_empty() {
                reached = reached.max(revision(response.header.map_or(0, |header| header.revision)));
            } else {
                changes.extend(response.events.iter().filter_map(change));
                reached = changes.last().map_or(reached, |(revision, _)| *revision);
            }
        }
        changes.retain(|(revision, _)| *revision <= self.newest);
        Ok(Stretch::of_store(since, changes))
    }
}

/// Returns the next response. Requests progress meanwhile, which is the only sign that no further event is stored.
async fn next_or_progress(watcher: &mut Watcher) -> Result<Option<WatchResponse>, client::Error> {
    loop {
        // `next` can be cancelled, because it keeps its state in the watcher.
        match timeout(PROGRESS_INTERVAL, watcher.next()).await {
            Ok(response) => return response,
            Err(_) => watcher.request_progress().await?,
        }
    }
}

/// Returns the beginning that all keys of this key's kind share, such as `/registry/services/specs/`.
fn folder_of_kind<'k>(key: &'k [u8], prefix: &[u8]) -> Option<&'k [u8]> {
    let parts = ObjectKey::parse_path(key.strip_prefix(prefix)?)?;
    Some(&key[..key.len() - parts.name.len() - parts.namespace.map_or(0, |name| name.len() + 1)])
}

fn change(event: &Event) -> Option<(Revision, Effect)> {
    let kv = event.kv.as_ref()?;
    let effect = match event.r#type() {
        EventType::Delete => Effect::Deleted,
        EventType::Put if kv.create_revision == kv.mod_revision => Effect::Created,
        EventType::Put => Effect::Updated,
    };
    Some((revision(kv.mod_revision), effect))
}

fn version(kv: &KeyValue) -> Version {
    Version { value: kv.value.clone(), mod_revision: revision(kv.mod_revision) }
}

fn revision(wire: i64) -> Revision {
    Revision::from_wire(wire).unwrap_or_default()
}
