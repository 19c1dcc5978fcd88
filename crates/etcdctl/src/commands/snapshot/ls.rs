//! `snapshot ls`: lists the scheduled and on-demand snapshots in a bucket or a directory.

use archive::options;
use archive::snapshots::Snapshot;
use blobs::Blobs;
use cobra::{Args, Command, Exit, Invocation, Outcome, exit, print, print_diagnostic};
use golang::json::Json;
use golang::number::human_bytes;
use golang::table;

use super::places::Places;
use crate::environment;
use crate::output::Format;

pub static LS: Command = Command {
    name: "ls",
    usage: "ls",
    short: "Lists the snapshots in a bucket or a directory",
    example: "  etcdctl snapshot ls --s3-bucket=prod-etcd --s3-folder=eu-1\n  \
              etcdctl snapshot ls --snapshot-dir=/var/lib/etcd/snapshots -w json",
    flags: &[options::SNAPSHOT_DIR],
    persistent_flags: options::FLAGS,
    args: Args::Exactly(0),
    needs_full_name: true,
    run: Some(run),
    ..Command::EMPTY
};

const HEADINGS: [&str; 6] = ["location", "time", "revision", "size", "timeline", "state"];

fn run(mut invocation: Invocation) -> Outcome {
    let flags = &mut invocation.flags;
    environment::apply(flags, &std::env::vars_os().collect::<Vec<_>>(), &[])?;
    let format = Format::parse(&flags.text("write-out"), false);
    let Some(format @ (Format::Simple { .. } | Format::Table | Format::Json { .. })) = format else {
        return Err(Exit::new(
            exit::BAD_FEATURE,
            "snapshot ls prints only the formats simple, table and json",
        ));
    };
    let (listed, outcome) = Places::required(flags)?.list();
    if listed.is_empty() {
        return outcome;
    }
    let all =
        listed.iter().flat_map(|(blobs, listing)| listing.snapshots.iter().map(move |it| (&**blobs, it)));
    let text = match format {
        Format::Json { .. } => format!("{}\n", Json::Array(all.map(json).collect())),
        Format::Table => table::draw(&HEADINGS, &all.map(row).collect::<Vec<_>>()),
        _ => all.map(|it| row(it).join(", ") + "\n").collect(),
    };
    print(text.as_bytes());
    for (blobs, _) in listed.iter().filter(|(_, listing)| listing.snapshots.is_empty()) {
        if format.is_for_people() {
            print_diagnostic(format!("{blobs} holds no snapshot."));
        }
    }
    outcome
}

fn row((blobs, snapshot): (&dyn Blobs, &Snapshot)) -> Vec<String> {
    let Snapshot { name, blob } = snapshot;
    let state = match snapshot.is_whole() {
        true => "checked".to_owned(),
        false => format!("damaged: {} bytes instead of {}", blob.size_bytes, name.size_bytes),
    };
    let (location, revision) = (format!("{blobs}/{name}"), name.position.revision.get().to_string());
    vec![
        location,
        name.time.to_string(),
        revision,
        human_bytes(blob.size_bytes),
        name.timeline.to_string(),
        state,
    ]
}

fn json((blobs, snapshot): (&dyn Blobs, &Snapshot)) -> Json {
    let Snapshot { name, blob } = snapshot;
    Json::Object(vec![
        ("place", Json::Text(blobs.to_string())),
        ("file", Json::text(&blob.name)),
        ("name", Json::Text(name.series.to_string())),
        ("member", Json::text(&name.member)),
        ("time", Json::Text(name.time.to_string())),
        ("timeline", Json::Text(name.timeline.to_string())),
        ("revision", Json::Uint(name.position.revision.get())),
        ("raftIndex", Json::Uint(name.position.index.0)),
        ("raftTerm", Json::Uint(name.position.term.0)),
        ("size", Json::Uint(blob.size_bytes)),
        ("compressed", Json::Bool(name.encoding.is_compressed)),
        ("encrypted", Json::Bool(name.encoding.is_encrypted)),
        ("whole", Json::Bool(snapshot.is_whole())),
    ])
}
