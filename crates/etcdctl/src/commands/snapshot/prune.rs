//! `snapshot prune`: applies the retention by hand, or deletes the snapshots of a timeline that has ended.

use archive::Timeline;
use archive::options::{self, Values};
use archive::snapshots::{Listing, Position, Snapshot};
use blobs::Blobs;
use cobra::{Args, Command, Exit, Flag, Flags, Invocation, Outcome, print};
use membership::ClusterId;
use mvcc::Revision;
use raft::{Index, Term};

use super::places::{self, Places, Source};
use crate::connection::Session;
use crate::wait;

const TIMELINE: &str = "timeline";
const DELETE_TIMELINE: &str = "delete-timeline";

pub static PRUNE: Command = Command {
    name: "prune",
    usage: "prune",
    short: "Deletes all but the newest snapshots of one series",
    long: "Deletes all but the newest snapshots of one series.\n\n\
           Only snapshots in the timeline of the cluster at --endpoints are deleted. Those of other clusters, and \
           those from before a restore, stay.",
    example: "  etcdctl snapshot prune --s3-bucket=prod-etcd --snapshot-retention=3 --dry-run",
    flags: &[
        options::SNAPSHOT_DIR,
        options::SNAPSHOT_RETENTION,
        places::NAME,
        Flag::text(TIMELINE, "", "Prune this timeline, as snapshot ls prints it, and do not ask the cluster"),
        Flag::text(DELETE_TIMELINE, "", "Delete ALL snapshots of this timeline, which must have ended"),
        Flag::bool("dry-run", "Print what would be deleted, and delete nothing"),
    ],
    persistent_flags: options::FLAGS,
    args: Args::Exactly(0),
    needs_full_name: true,
    run: Some(run),
    ..Command::EMPTY
};

fn run(mut invocation: Invocation) -> Outcome {
    let flags = &invocation.flags;
    let (series, is_dry) = (places::series(flags)?, flags.bool("dry-run"));
    let keep = Values::of_tool(flags).count(&options::SNAPSHOT_RETENTION).map_err(Exit::bad_args)?;
    let (named, ended) = (timeline(flags, TIMELINE)?, timeline(flags, DELETE_TIMELINE)?);
    let narrowing = [TIMELINE, places::NAME.name, options::SNAPSHOT_RETENTION.name];
    if let Some(flag) = narrowing.into_iter().find(|flag| ended.is_some() && flags.changed(flag)) {
        return Err(Exit::bad_args(format!("--{DELETE_TIMELINE} and --{flag} exclude each other")));
    }
    let (listed, outcome) = Places::required(flags)?.list();
    if listed.is_empty() {
        return outcome;
    }
    let is_listed =
        |timeline| listed.iter().flat_map(|(_, it)| &it.snapshots).any(|it| it.name.timeline == timeline);
    if let Some(timeline) = named.or(ended).filter(|timeline| !is_listed(*timeline)) {
        outcome?;
        return Err(Exit::error(format!("no snapshot belongs to the timeline {timeline}: see snapshot ls")));
    }
    if let Some(ended) = ended {
        listed.iter().try_for_each(|(blobs, listing)| require_successor(&**blobs, listing, ended))?;
        for (blobs, listing) in &listed {
            let all = listing.snapshots.iter().filter(|it| it.name.timeline == ended);
            delete(&**blobs, listing, all.collect(), is_dry)?;
        }
        return outcome;
    }
    let cluster = if named.is_none() { Some(wait(ask_cluster(&mut invocation))?) } else { None };
    for (blobs, listing) in &listed {
        let timeline = named.or_else(|| cluster.and_then(|(id, position)| listing.continued(id, position)));
        let outdated = timeline.map(|timeline| listing.outdated(&series, timeline, keep)).unwrap_or_default();
        delete(&**blobs, listing, outdated, is_dry)?;
        let is_spared = |it: &&Snapshot| it.name.series != series || Some(it.name.timeline) != timeline;
        if let spared @ 1.. = listing.snapshots.iter().filter(is_spared).count() {
            let text = format!("  of another --snapshot-name or --timeline: {spared}\n");
            print(text.as_bytes());
        }
    }
    outcome
}

fn timeline(flags: &Flags, name: &str) -> Result<Option<Timeline>, Exit> {
    let invalid =
        || Exit::bad_args(format!("invalid --{name}: expected a timeline as snapshot ls prints it"));
    flags.changed(name).then(|| Timeline::parse(&flags.text(name)).ok_or_else(invalid)).transpose()
}

/// Fails if deleting `ended` would leave no later snapshot in the place. Those of an empty cluster that has replaced it
/// do not count: their revisions are lower.
fn require_successor(blobs: &dyn Blobs, listing: &Listing, ended: Timeline) -> Outcome {
    let revision = |test: &dyn Fn(&Snapshot) -> bool| {
        listing.snapshots.iter().filter(|it| test(it)).map(|it| it.name.position.revision).max()
    };
    if let Some(reached) = revision(&|it| it.name.timeline == ended)
        && revision(&|it| it.name.timeline > ended && it.is_whole()) < Some(reached)
    {
        let hint =
            format!("to keep only its newest snapshot, use --{TIMELINE}={ended} --snapshot-retention=1");
        let text = format!(
            "nothing was deleted: {blobs} holds no snapshot of a later timeline that reaches revision {reached}"
        );
        return Err(Exit::error(text).with_hint(Some(hint)));
    }
    Ok(())
}

/// Returns the cluster's id, and a position that is at least as new as any of its stored snapshots.
async fn ask_cluster(invocation: &mut Invocation) -> Result<(ClusterId, Position), Exit> {
    let mut session = Session::new(invocation, &[]).await?;
    // All answers must come from one member.
    session.redirect(session.endpoints().iter().take(1).cloned().collect(), session.tls().cloned());
    let asked = async {
        let client = session.timed_client().await.map_err(|exit| exit.message.unwrap_or_default())?;
        let source = Source::ask(&session, &client).await?;
        // The revision is read before the index, so that it cannot be ahead of it.
        let header = client.own_status().await.map_err(|error| error.to_string())?.header.unwrap_or_default();
        let status = client.own_status().await.map_err(|error| error.to_string())?;
        let position = Position {
            index: Index(status.raft_index),
            term: Term(status.raft_term),
            revision: Revision::from_wire(header.revision).unwrap_or_default(),
        };
        Ok((source.cluster_id, position))
    };
    asked.await.map_err(|reason: String| {
        let hint = format!("check --endpoints, or name the timeline with --{TIMELINE}");
        Exit::error(format!("nothing was deleted: cannot ask the cluster for its timeline: {reason}"))
            .with_hint(Some(hint))
    })
}

fn delete(blobs: &dyn Blobs, listing: &Listing, doomed: Vec<&Snapshot>, is_dry: bool) -> Outcome {
    let verb = if is_dry { "Would delete" } else { "Deleted" };
    for Snapshot { blob, .. } in &doomed {
        if !is_dry {
            blobs.delete(std::slice::from_ref(&blob.name)).map_err(Exit::error)?;
        }
        print(format!("{verb} {blobs}/{}\n", blob.name).as_bytes());
    }
    let (all, kept) = (listing.snapshots.len(), listing.snapshots.len() - doomed.len());
    print(format!("{blobs} keeps {kept} of {all} snapshots\n").as_bytes());
    Ok(())
}
