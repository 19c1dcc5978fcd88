//! `snapshot save FILE`: writes one member's database to a file or to stdout. The modules below keep snapshots in a
//! bucket or a directory, as members do.

mod ls;
mod places;
mod prune;
mod store;

use std::ffi::OsStr;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use archive::options;
use client::Client;
use cobra::{Command, Exit, Flag, Invocation, Outcome, exit, print};
use golang::system_error;
use golang::{duration, number};
use tokio::fs::File;
use tokio::io::AsyncWriteExt;

use super::group;
use crate::connection::Session;
use crate::log;
use crate::wait;
use places::Places;

/// File names that stand for stdout.
const STDOUT: [&[u8]; 2] = [b"-", b"/dev/stdout"];

const EXAMPLE: &str = "  # Save snapshot to a given file
  etcdctl snapshot save /backup/etcd-snapshot.db
  
  # Get snapshot from given address and save it to file
  etcdctl snapshot save --endpoints=127.0.0.1:3000 /backup/etcd-snapshot.db
  
  # Get snapshot from given address with certificates
  etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/etcd/ca.crt --cert=/etc/etcd/etcd.crt --key=/etc/etcd/etcd.key snapshot save /backup/etcd-snapshot.db
  
  # Get snapshot with certain user and password
  etcdctl --user=root --password=password123 snapshot save /backup/etcd-snapshot.db
  
  # Get snapshot from given address with timeout
  etcdctl --endpoints=https://127.0.0.1:2379 --dial-timeout=20s snapshot save /backup/etcd-snapshot.db
  
  # Save snapshot with desirable time format
  etcdctl snapshot save /mnt/backup/etcd/backup_$(date +%Y%m%d_%H%M%S).db";

pub static SNAPSHOT: Command = Command {
    name: "snapshot",
    usage: "snapshot <subcommand>",
    short: "Manages etcd node snapshots",
    example: EXAMPLE,
    group: Some(group::MAINTENANCE),
    subcommands: &[&ls::LS, &prune::PRUNE, &SAVE],
    moved: &[
        ("restore", "etcdutl snapshot restore FILE --data-dir DIR"),
        ("status", "etcdutl snapshot status FILE"),
    ],
    ..Command::EMPTY
};

static SAVE: Command = Command {
    name: "save",
    usage: "save <filename>",
    short: "Stores an etcd node backend snapshot to a given file",
    example: EXAMPLE,
    flags: STORING,
    persistent_flags: options::FLAGS,
    run: Some(save),
    ..Command::EMPTY
};

/// With [`options::FLAGS`], the flags of `save` without a file name.
const STORING: &[Flag] = &[options::SNAPSHOT_DIR, places::NAME, options::SNAPSHOT_COMPRESS];

fn save(invocation: Invocation) -> Outcome {
    let flags = &invocation.flags;
    let expects_name = || Exit::bad_args("snapshot save expects one argument <filename>");
    match &invocation.args[..] {
        [] => {
            let places = Places::named(flags)?.ok_or_else(expects_name)?;
            store::run(invocation, &places)
        }
        // Variables are not read here, because `kubectl exec` inherits those of the member.
        [path] => {
            let is_set =
                |flag: &&Flag| flags.changed(flag.name) && (!flag.is_bool() || flags.bool(flag.name));
            if let Some(flag) = STORING.iter().chain(options::FLAGS).find(is_set) {
                let text =
                    format!("--{} does not apply to a named file: leave out one of the two", flag.name);
                return Err(Exit::bad_args(text));
            }
            let path = path.clone();
            wait(save_as(invocation, path))
        }
        _ => Err(expects_name()),
    }
}

async fn save_as(mut invocation: Invocation, path: Vec<u8>) -> Outcome {
    let stdout = STDOUT.contains(&&path[..]).then(take_stdout).transpose()?;
    let session = Session::new(&mut invocation, &[]).await?;
    let version = match stdout {
        Some(stdout) => save_to_stdout(&session, stdout).await?,
        None => save_to_file(&session, &path).await?,
    };
    if !version.is_empty() {
        print(format!("Server version {version}\n").as_bytes());
    }
    Ok(())
}

/// Reserves stdout for the snapshot. All later messages and password prompts go to stderr.
fn take_stdout() -> Result<File, Exit> {
    if io::stdout().is_terminal() {
        return Err(Exit::bad_args(
            "refusing to write a snapshot to a terminal; redirect stdout or name a file",
        ));
    }
    let stdout = io::stdout().as_fd().try_clone_to_owned()?;
    rustix::stdio::dup2_stdout(io::stderr())?;
    Ok(File::from_std(stdout.into()))
}

async fn save_to_stdout(session: &Session, stdout: File) -> Result<String, Exit> {
    let version = with_timeout(session, async { fetch(&connect(session).await?, stdout).await }).await?;
    print(b"Snapshot written to stdout\n");
    Ok(version)
}

async fn save_to_file(session: &Session, name: &[u8]) -> Result<String, Exit> {
    let path = Path::new(OsStr::from_bytes(name));
    let part = PathBuf::from(OsStr::from_bytes(&[name, b".part"].concat()));
    let saving = async {
        let client = connect(session).await?;
        let file = create(&part)?;
        info("created temporary db file", &[("path", part.display().to_string())]);
        let version = fetch(&client, file).await?;
        rename(&part, path)?;
        info("saved", &[("path", path.display().to_string())]);
        Ok(version)
    };
    let saved = with_timeout(session, saving).await;
    // After a successful save, the temporary file has already been renamed.
    let _leftover = std::fs::remove_file(&part);
    let version = saved?;
    print(&[b"Snapshot saved at ", name, b"\n"].concat());
    Ok(version)
}

/// Applies `--command-timeout` only if it was given, because a large database takes longer than the default.
async fn with_timeout<T>(
    session: &Session,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, Exit> {
    let outcome = tokio::select! {
        outcome = work => outcome,
        () = tokio::time::sleep_until(session.deadline()), if session.timeout_given => {
            Err("context deadline exceeded".into())
        }
    };
    outcome.map_err(|reason| Exit::new(exit::INTERRUPTED, reason))
}

async fn connect(session: &Session) -> Result<Client, String> {
    if session.endpoints().len() != 1 {
        let all = session.endpoints().join(" ");
        return Err(format!("snapshot must be requested to one selected node, not multiple [{all}]"));
    }
    session.client().await.map_err(|exit| exit.message.unwrap_or_default())
}

/// Writes the snapshot to `file`, and returns the member's storage version.
///
/// Writes run on another thread, so that a slow reader of a pipe blocks neither keep-alive pings nor the timeout.
async fn fetch(client: &Client, mut file: File) -> Result<String, String> {
    let endpoint = client.config().endpoints[0].to_string();
    let start = Instant::now();
    let mut snapshot = client.snapshot().await.map_err(|error| error.with_code())?;
    info("fetching snapshot", &[("endpoint", endpoint.clone())]);
    let version = snapshot.version().to_owned();
    let failed = |reason: String| format!("could not write snapshot: {reason}");
    let mut size = 0;
    while let Some(piece) = snapshot.next().await.map_err(|error| failed(error.to_string()))? {
        file.write_all(&piece.blob).await.map_err(|error| failed(system_error::reason(&error)))?;
        size += piece.blob.len() as u64;
    }
    file.flush().await.map_err(|error| failed(system_error::reason(&error)))?;
    if !storage::snapshot::has_checksum(size) {
        return Err(format!("sha256 checksum not found [bytes: {size}]"));
    }
    sync(&file)
        .await
        .map_err(|error| format!("could not fsync snapshot: {}", system_error::reason(&error)))?;
    let fields = [
        ("endpoint", endpoint),
        ("size", number::human_bytes(size)),
        ("took", duration::format(start.elapsed())),
        ("etcd-version", version.clone()),
    ];
    info("fetched snapshot", &fields);
    Ok(version)
}

/// Syncs a regular file. Pipes and sockets cannot be synced.
async fn sync(file: &File) -> io::Result<()> {
    if file.metadata().await?.is_file() { file.sync_all().await } else { Ok(()) }
}

fn create(part: &Path) -> Result<File, String> {
    let opened = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(part);
    opened.map(File::from_std).map_err(|error| {
        format!("could not open {} ({})", part.display(), system_error::on_path("open", part, &error))
    })
}

fn rename(part: &Path, path: &Path) -> Result<(), String> {
    std::fs::rename(part, path).map_err(|error| {
        let (part, path, reason) = (part.display(), path.display(), system_error::reason(&error));
        format!("could not rename {part} to {path} (rename {part} {path}: {reason})")
    })
}

fn info(message: &str, fields: &[(&'static str, String)]) {
    log::line("info", None, "commands/snapshot.rs", message, fields);
}
