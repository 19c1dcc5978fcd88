//! `archive ls`: shows what can be restored.

use archive::proof::{self, ProofName, Verdict};
use archive::retention::Files;
use archive::snapshots::{Listing, Snapshot};
use archive::{Archive, BaseName, Encoding, Error, Span, Stored, time};
use cobra::{Args, Command, Invocation, Outcome, print};
use golang::json::Json;
use jiff::{RoundMode, Timestamp, TimestampRound, Unit};
use raft::Index;
use top::{escape_message, size};

use super::{TIMELINE, failed, is_json, json_time, open, timeline};

pub static LS: Command = Command {
    name: "ls",
    usage: "ls",
    short: "Shows from when to when the archive can restore, and the scheduled snapshots",
    flags: &[cobra::Flag { usage: "Show only this timeline", ..TIMELINE }],
    args: Args::Exactly(0),
    run: Some(run),
    ..Command::EMPTY
};

/// A timeline that has a base.
struct Summary {
    files: Files,
    newest_base: BaseName,
    spans: Vec<Span>,
    /// The end of the timelines before this one with the same cluster id.
    follows: Option<Timestamp>,
    /// What the last proof has found, or why there is none.
    verification: String,
    /// The bases before the newest one that have failed a proof.
    failures: Vec<String>,
}

struct Gap {
    from: Timestamp,
    to: Timestamp,
    /// The first entry that no piece holds. `None` between two timelines.
    missing: Option<Index>,
}

impl Gap {
    fn into_text(self) -> String {
        let cause = self
            .missing
            .map_or("between two timelines".to_owned(), |index| format!("entry {index} is missing"));
        format!("{} to {}  gap: {cause}", time::show(self.from), time::show(self.to))
    }
}

fn run(Invocation { flags, .. }: Invocation) -> Outcome {
    let (is_json, named, archive) = (is_json(&flags)?, timeline(&flags)?, open(&flags)?);
    let is_wanted = |timeline| named.is_none_or(|named| named == timeline);
    let mut summaries = Vec::new();
    for timeline in archive.timelines().map_err(failed)?.into_iter().filter(|it| is_wanted(*it)) {
        let files = Files::list(&archive, timeline).map_err(failed)?;
        summaries.extend(Summary::of(&archive, files, &summaries));
    }
    let mut snapshots = Listing::read(&*archive.blobs).map_err(failed)?.snapshots;
    snapshots.retain(|snapshot| is_wanted(snapshot.name.timeline));

    let text = if is_json {
        let timelines = Json::list(&summaries, Summary::to_json);
        format!(
            "{}\n",
            Json::Object(vec![("timelines", timelines), ("snapshots", Json::list(&snapshots, json_of))])
        )
    } else if summaries.is_empty() && snapshots.is_empty() {
        let of = named.map(|timeline| format!(" of timeline {timeline}")).unwrap_or_default();
        format!(
            "{} holds no archive and no snapshots{of}. Is it the members' folder?\n",
            escape_message(&archive.blobs.to_string())
        )
    } else {
        let mut sections: Vec<String> = summaries.iter().map(Summary::to_text).collect();
        sections.extend((!snapshots.is_empty()).then(|| text_of(&snapshots)));
        sections.join("\n")
    };
    print(text.as_bytes());
    Ok(())
}

impl Summary {
    fn of(archive: &Archive, files: Files, earlier: &[Summary]) -> Option<Summary> {
        let Files { catalog, proofs, .. } = &files;
        let newest_base = catalog.bases.last()?;
        let verification = match proofs.last() {
            Some(proof) => describe(archive, proof),
            None if Encoding::split(&newest_base.blob.name).1.is_encrypted
                && !archive.keys.has_identity() =>
            {
                format!("not verified: {}", Error::NoIdentity)
            }
            None => "not verified yet".to_owned(),
        };
        let failures = catalog.bases.iter().filter_map(|base| {
            let proof = proof::last_of(&base.name, &catalog.bases, proofs)?;
            (!proof.name.verdict.is_good() && Some(proof) != proofs.last()).then(|| {
                format!("the base of {} is {}", time::show(base.name.time), describe(archive, proof))
            })
        });
        let (failures, spans, newest_base) = (failures.collect(), catalog.spans(), newest_base.name);
        let earlier =
            earlier.iter().filter(|it| it.files.catalog.timeline.cluster_id == catalog.timeline.cluster_id);
        let follows = earlier.flat_map(|summary| &summary.spans).map(|span| span.to).max();
        Some(Summary { files, newest_base, spans, follows, verification, failures })
    }

    /// Returns the gaps in the order of time.
    fn gaps(&self) -> Vec<Gap> {
        let (catalog, began) = (&self.files.catalog, self.spans[0].from);
        let before =
            self.follows.filter(|end| *end < began).map(|from| Gap { from, to: began, missing: None });
        let ends = self.spans.iter().skip(1).map(|next| Some(next.from)).chain([catalog.last_written()]);
        // The last span has a gap after it only if the log goes on after a missing piece.
        let within = self.spans.iter().zip(ends).filter(|(span, _)| span.last_index < catalog.last_index());
        let within = within.filter_map(|(span, to)| {
            Some(Gap { from: span.to, to: to?, missing: Some(span.last_index.next()) })
        });
        before.into_iter().chain(within).collect()
    }

    fn to_text(&self) -> String {
        let catalog = &self.files.catalog;
        let (mut lines, mut gaps) =
            (vec![format!("Timeline {}", catalog.timeline)], self.gaps().into_iter().peekable());
        lines.extend(gaps.next_if(|gap| gap.missing.is_none()).map(Gap::into_text));
        for span in &self.spans {
            // Rounded inwards, so that `export` accepts both times.
            let up = TimestampRound::new().smallest(Unit::Second).mode(RoundMode::Ceil);
            let from = span.from.round(up).unwrap_or(span.from).min(span.to);
            let (from, to) = (time::show(from), time::show(span.to));
            lines
                .push(format!("{from} to {to}  revisions {} to {}", span.first_revision, span.last_revision));
            lines.extend(gaps.next().map(Gap::into_text));
        }
        let BaseName { time, size_bytes, .. } = self.newest_base;
        let (count, stored_bytes) = self.files.count_and_size_bytes();
        lines.push(format!("newest base: {}, {}", time::show(time), size(size_bytes)));
        lines.push(format!("stored: {} in {count} files", size(stored_bytes)));
        lines.extend(self.failures.iter().chain([&self.verification]).map(|line| escape_message(line)));
        lines.join("\n  ") + "\n"
    }

    fn to_json(&self) -> Json {
        let Files { catalog, proofs, .. } = &self.files;
        let spans = Json::list(&self.spans, |span| {
            Json::Object(vec![
                ("from", json_time(span.from)),
                ("to", json_time(span.to)),
                ("firstRevision", Json::Uint(span.first_revision.get())),
                ("lastRevision", Json::Uint(span.last_revision.get())),
            ])
        });
        let gaps = Json::list(&self.gaps(), |gap| {
            Json::Object(vec![("from", json_time(gap.from)), ("to", json_time(gap.to))])
        });
        let bases = Json::list(&catalog.bases, |Stored { name, .. }| {
            let proof = proof::last_of(name, &catalog.bases, proofs);
            Json::Object(vec![
                ("time", json_time(name.time)),
                ("revision", Json::Uint(name.revision.get())),
                ("sizeBytes", Json::Uint(name.size_bytes)),
                ("verdict", Json::pointer(proof, |proof| Json::Text(proof.name.verdict.to_string()))),
            ])
        });
        let verified = proofs.last().filter(|proof| proof.name.verdict.is_good());
        Json::Object(vec![
            ("timeline", Json::Text(catalog.timeline.to_string())),
            ("spans", spans),
            ("gaps", gaps),
            ("bases", bases),
            ("storedBytes", Json::Uint(self.files.count_and_size_bytes().1)),
            ("verifiedAt", Json::pointer(verified, |proof| json_time(proof.name.time))),
            ("verification", Json::text(&self.verification)),
        ])
    }
}

/// Returns `verified at 03:12`, or what the proof has found instead.
pub(super) fn describe(archive: &Archive, proof: &Stored<ProofName>) -> String {
    let time = time::brief(proof.name.time, "%H:%M", Timestamp::now());
    let fallback = match proof.name.verdict {
        Verdict::Verified => return format!("verified at {time}"),
        Verdict::Mismatch => "the restored state differs from the cluster's",
        Verdict::Damaged => "a file is damaged or missing",
    };
    // The reason may be encrypted.
    let reason = proof::reason(archive, proof).unwrap_or_else(|_| fallback.to_owned());
    format!("not verified: the proof at {time} failed: {reason}")
}

fn text_of(snapshots: &[Snapshot]) -> String {
    let revision = |snapshot: &Snapshot| snapshot.name.position.revision.to_string();
    let width = snapshots.iter().map(|snapshot| revision(snapshot).len()).max().unwrap_or_default();
    let lines = snapshots.iter().map(|snapshot| {
        let (time, size) = (time::show(snapshot.name.time), size(snapshot.blob.size_bytes));
        let damage = if snapshot.is_whole() { "" } else { "  damaged: its size has changed" };
        let name = escape_message(&snapshot.blob.name);
        format!("  {time}  revision {:width$}  {size:>8}  {name}{damage}\n", revision(snapshot))
    });
    format!("Scheduled snapshots\n{}", lines.collect::<String>())
}

fn json_of(snapshot: &Snapshot) -> Json {
    Json::Object(vec![
        ("name", Json::text(&snapshot.blob.name)),
        ("time", json_time(snapshot.name.time)),
        ("timeline", Json::Text(snapshot.name.timeline.to_string())),
        ("revision", Json::Uint(snapshot.name.position.revision.get())),
        ("storedBytes", Json::Uint(snapshot.blob.size_bytes)),
        ("isWhole", Json::Bool(snapshot.is_whole())),
    ])
}
