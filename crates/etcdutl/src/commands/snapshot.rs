//! `snapshot status` and `snapshot restore`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use cobra::{Command, Exit, Flag, Invocation, Outcome};
use disk::{Disk, RealDisk};
use golang::json::Json;
use golang::number::human_bytes;
use golang::system_error;
use golang::url::{Url, parse_named};

use super::{format, is_pipe, lock_wait, must_exist, path, print_hints};
use crate::hints;
use crate::output::{Answer, Shown};
use crate::restore::{self, Hash, Restore, RevisionBump};
use crate::status::{self, Status};

pub static SNAPSHOT: Command = Command {
    name: "snapshot",
    usage: "snapshot <subcommand>",
    short: "Manages etcd node snapshots",
    subcommands: &[&RESTORE, &STATUS],
    moved: &[("save", "etcdctl snapshot save FILE")],
    ..Command::EMPTY
};

static STATUS: Command = Command {
    name: "status",
    usage: "status <filename>",
    short: "Gets backend snapshot status of a given file",
    run: Some(status),
    ..Command::EMPTY
};

static RESTORE: Command = Command {
    name: "restore",
    usage: "restore <filename> --data-dir {output dir} [options]",
    short: "Restores an etcd member snapshot to an etcd directory",
    flags: &[
        Flag::text("data-dir", "", "Path to the output data directory"),
        Flag::text("wal-dir", "", "Path to the WAL directory (use --data-dir if none given)"),
        Flag::text(
            "initial-cluster",
            "default=http://localhost:2380",
            "Initial cluster configuration for restore bootstrap",
        ),
        Flag::text(
            "initial-cluster-token",
            "etcd-cluster",
            "Initial cluster token for the etcd cluster during restore bootstrap",
        ),
        Flag::text(
            "initial-advertise-peer-urls",
            "http://localhost:2380",
            "List of this member's peer URLs to advertise to the rest of the cluster",
        ),
        Flag::text("name", "default", "Human-readable name for this member"),
        Flag::bool(
            "skip-hash-check",
            "Ignore snapshot integrity hash value (required if copied from data directory)",
        ),
        Flag::uint(
            "initial-memory-map-size",
            10 << 30,
            "Initial memory map size of the database in bytes. It uses the default value if not defined or defined to 0",
        ),
        Flag::uint("bump-revision", 0, "How much to increase the latest revision after restore"),
        Flag::bool(
            "mark-compacted",
            "Mark the latest revision after restore as the point of scheduled compaction (required if --bump-revision > 0, disallowed otherwise)",
        ),
    ],
    run: Some(restore),
    ..Command::EMPTY
};

fn status(invocation: Invocation) -> Outcome {
    let [file] = &invocation.args[..] else {
        return Err(Exit::bad_args("snapshot status requires exactly one argument"));
    };
    let file = path(file);
    must_exist(&file).map_err(Exit::error)?;
    let format = format(&invocation.flags)?;
    let status = status::status(&file, lock_wait(&invocation.flags))
        .map_err(|error| Exit::error(error).with_hint(hints::for_file(&file)))?;
    format.print(&answer(&status))?;
    print_hints(&invocation.flags, hints::for_checksum(&file));
    Ok(())
}

fn answer(status: &Status) -> Answer {
    let version = status.version.map(|version| version.to_string()).unwrap_or_default();
    let shown = |heading, field, member, json, cell| Shown { heading, field, member, json, cell };
    let hash = Some(format!("{:x}", status.hash));
    let size = Some(human_bytes(status.total_size_bytes));
    Answer {
        values: vec![
            shown("HASH", "Hash", "hash", Json::Uint(status.hash.into()), hash),
            shown("REVISION", "Revision", "revision", Json::Int(status.revision.to_wire()), None),
            shown("TOTAL KEYS", "Keys", "totalKey", Json::Uint(status.total_keys), None),
            shown("TOTAL SIZE", "Size", "totalSize", Json::Uint(status.total_size_bytes), size),
            shown("VERSION", "Version", "version", Json::Text(version), None),
        ],
    }
}

fn restore(invocation: Invocation) -> Outcome {
    let [snapshot] = &invocation.args[..] else {
        return Err(Exit::bad_args("snapshot restore requires exactly one argument"));
    };
    let flags = &invocation.flags;
    let bump = match (flags.uint("bump-revision"), flags.bool("mark-compacted")) {
        (0, false) => None,
        (0, true) | (_, false) => {
            // Compat: etcd's text has the flag's name wrong.
            let exit = Exit::bad_args("--mark-compacted required if --revision-bump > 0");
            return Err(exit.with_hint(Some(format!("pass both flags or neither: {}", hints::BUMP_FLAGS))));
        }
        (amount, true) => Some(RevisionBump { amount }),
    };
    let name = flags.text("name");
    let data_dir = match flags.bytes("data-dir") {
        b"" => Path::new(&format!("{name}.etcd")).to_path_buf(),
        data_dir => path(data_dir),
    };
    let wal_dir = match flags.bytes("wal-dir") {
        b"" => data_dir.join("member").join("wal"),
        wal_dir => path(wal_dir),
    };
    let advertised = Url::parse_list(&flags.text("initial-advertise-peer-urls")).map_err(Exit::error)?;
    let cluster = parse_named(&flags.text("initial-cluster"), &name).map_err(Exit::error)?;
    let restore = Restore {
        snapshot: path(snapshot),
        data_dir,
        wal_dir,
        name,
        initial_cluster: cluster.into_iter().map(|(name, url)| (name, url.to_string())).collect(),
        initial_cluster_token: flags.text("initial-cluster-token"),
        initial_advertise_peer_urls: golang::url::texts(&advertised),
        hash: if flags.bool("skip-hash-check") { Hash::Ignored } else { Hash::Required },
        initial_memory_map_size_bytes: flags.uint("initial-memory-map-size"),
        bump,
    };
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let options = wal::Options::default();
    let outcome = match is_pipe(&restore.snapshot) {
        true => restore::restore_from_pipe(&disk, options, &restore, open_pipe(&restore.snapshot)?),
        false => restore::restore(&disk, options, &restore),
    };
    let contents =
        outcome.map_err(|error| Exit::error(&error).with_hint(hints::for_error(&error, &restore)))?;
    print_hints(flags, hints::after_restore(&contents, &restore, flags.changed("initial-cluster")));
    Ok(())
}

fn open_pipe(path: &Path) -> Result<Box<dyn Read>, Exit> {
    // Opening stdin by name fails if it is a socket, or another user's pipe (as under sudo).
    if path == Path::new("/dev/stdin") {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(path).map_err(|error| Exit::error(system_error::on_path("open", path, &error)))?))
}
