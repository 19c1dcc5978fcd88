//! When the proof runs, and how it shares the machine with the member. [`archive::proof`] is the proof itself.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fmt, fs};

use archive::proof::{self, ProofName};
use archive::{Stored, Timeline};
use disk::{Disk, RealDisk};
use jiff::civil::Time;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use server::{Condition, ConditionKind};

use super::upkeep::Lists;
use super::{Context, Failure, PATIENCE, bases, now};
use crate::copy::CopyError;
use crate::room::Room;

/// The proof begins in this hour of local time. The minute depends on the timeline, so that a fleet spreads its load.
const HOUR_OF_NIGHT: i8 = 3;

/// The proof works for this long, and then pauses for as long.
const SLICE: Duration = Duration::from_millis(50);

/// The memory of a proof beside its key index: pieces that are fetched ahead, and records that are not folded yet.
const BUFFER_BYTES: u64 = 128 << 20;

/// The file that counts the proofs in a row that the process has not survived, and their limit.
const ATTEMPTS_NAME: &str = "unfinished-proofs";
const ATTEMPTS_MAX: u32 = 2;

const VERDICT: &str = "verdict";

/// Updates the status and the condition from the stored verdicts.
pub(super) fn show(context: &Context, proofs: &[Stored<ProofName>]) {
    let good = proofs.iter().rfind(|proof| proof.name.verdict.is_good());
    context.metrics.last_verified.set(good.map_or(0, |proof| proof.name.time.as_second()));
    let bad = proofs.last().map(|proof| proof.name.verdict).filter(|verdict| !verdict.is_good());
    let lacks_identity = !can_read(context) && good.is_none();
    context.state.lock().verdict = match bad {
        Some(verdict) => Some(verdict.to_string()),
        None => lacks_identity.then(|| archive::Error::NoIdentity.to_string()),
    };
    match bad {
        Some(verdict) => {
            let help = "run etcdctl snapshot save FILE now. etcdutl archive verify names the cause. The writer adds a new \
                        base and verifies again; if this stays, compare the members with etcdctl endpoint hashkv --cluster";
            let condition =
                Condition::new(ConditionKind::Archive, "the archive has failed its verification", help);
            context.member.report(condition.about(VERDICT).summarised(verdict.to_string()));
        }
        None => match proof::newly_failed(proofs).next() {
            Some(older) => {
                let help = "the newest base and its log are verified. etcdutl archive ls names the older one, whose moments \
                            may be lost. After a mismatch, compare the members with etcdctl endpoint hashkv --cluster";
                let condition = Condition::new(
                    ConditionKind::Archive,
                    "an older part of the archive has failed its verification",
                    help,
                );
                context.member.report(condition.about(VERDICT).summarised(older.name.verdict.to_string()));
            }
            None => context.member.server.conditions().end(ConditionKind::Archive, VERDICT),
        },
    }
}

fn can_read(context: &Context) -> bool {
    !context.archive.keys.encrypts() || context.archive.keys.has_identity()
}

/// Returns whether the newest base has failed its proof. If the one before it failed too, another base will not help,
/// and the next follows after a day.
pub(super) fn wants_base(lists: &Lists) -> bool {
    let mut proofs = lists.proofs.iter().rev().map(|proof| proof.name);
    let Some((proof, base)) = proofs.next().zip(lists.bases.last()) else { return false };
    let earlier = proofs.find(|earlier| earlier.base != proof.base);
    !proof.verdict.is_good() && proof.base == base.name.index && earlier.is_none_or(|it| it.verdict.is_good())
}

/// The first proof follows the first base at once, and so does the one after a base that replaces a bad one.
pub(super) fn is_due(context: &Context, timeline: Timeline, lists: &Lists) -> bool {
    let Some(base) = lists.bases.last().filter(|_| can_read(context)) else { return false };
    lists.proofs.last().map(|proof| proof.name).is_none_or(|last| {
        let night = last_night(&now().to_zoned_datetime(TimeZone::system()), (timeline.nonce % 60) as i8);
        Some(last.time) < night || (!last.verdict.is_good() && last.base != base.name.index)
    })
}

/// Returns when the latest proof was due.
fn last_night(now: &ZonedDateTime, minute: i8) -> Option<Timestamp> {
    let at = |day: &ZonedDateTime| day.with().time(Time::new(HOUR_OF_NIGHT, minute, 0, 0).ok()?).build().ok();
    let due = at(now).filter(|today| today <= now).or_else(|| at(&now.yesterday().ok()?))?;
    Some(due.timestamp())
}

/// Stores a mark, and replays the archive up to it.
pub(super) fn run(context: &Context, timeline: Timeline) -> Result<(), Failure> {
    let attempts = check_attempts(context).map_err(Failure::Proof)?;
    let [status, meminfo] =
        ["/proc/self/status", "/proc/meminfo"].map(|path| fs::read_to_string(path).unwrap_or_default());
    check_memory(context.member.memory_limit_bytes, &status, &meminfo).map_err(Failure::Proof)?;
    let mark = bases::mark(context, timeline)?;
    // If the pieces are late, the proof ends at an older mark.
    for _ in 0..4 * PATIENCE {
        let is_reached = context.state.lock().end.is_some_and(|end| end.piece.last.index >= mark.index);
        if is_reached || context.member.sleep(context.options.interval / 4).is_break() {
            break;
        }
    }
    count_attempt(context, attempts + 1);
    let proved = prove_within_room(context, timeline);
    context.state.lock().scratch_bytes = 0;
    count_attempt(context, 0);
    let newest = proved?;
    if newest.name.verdict.is_good() {
        tracing::info!(%timeline, index = newest.name.index.0, "verified the archive");
    }
    let stored = context.archive.list(timeline, None)?;
    for proof in proof::newly_failed(&stored).chain([&newest]).filter(|proof| !proof.name.verdict.is_good()) {
        context.metrics.verification_failures.inc();
        let reason =
            proof::reason(&context.archive, proof).unwrap_or_else(|_| proof.name.verdict.to_string());
        tracing::error!(%timeline, base_index = proof.name.base.0, reason, "the archive has failed its verification");
    }
    Ok(())
}

/// Why a proof is not begun: it could crash the member.
#[derive(Debug)]
pub(super) enum Obstacle {
    Memory { needed_bytes: u64, free_bytes: u64 },
    Crashes { file: PathBuf },
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Memory { needed_bytes, free_bytes } => {
                write!(
                    f,
                    "it may need {} of memory, and {} are free",
                    server::size(*needed_bytes),
                    server::size(*free_bytes)
                )
            }
            Obstacle::Crashes { file } => write!(
                f,
                "this member has died during its last {ATTEMPTS_MAX} proofs, perhaps out of memory; delete {} to allow another",
                file.display()
            ),
        }
    }
}

/// Returns the number of proofs in a row during which the process has died, unless that forbids another.
fn check_attempts(context: &Context) -> Result<u32, Obstacle> {
    let file = context.member.work_dir().join(ATTEMPTS_NAME);
    let attempts = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    if attempts < ATTEMPTS_MAX { Ok(attempts) } else { Err(Obstacle::Crashes { file }) }
}

/// An error is ignored: a disk that cannot take this file cannot take the scratch file either.
fn count_attempt(context: &Context, attempts: u32) {
    let file = context.member.work_dir().join(ATTEMPTS_NAME);
    if attempts == 0 { fs::remove_file(file) } else { fs::write(file, format!("{attempts}\n")) }.ok();
}

/// The proof builds a second key index, which is no larger than all that the member has now.
fn check_memory(limit_bytes: u64, status: &str, meminfo: &str) -> Result<(), Obstacle> {
    let bytes = |text: &str, name| {
        let kibibytes = text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
        kibibytes.parse::<u64>().ok()?.checked_mul(1024)
    };
    let Some((used, available)) = bytes(status, "RssAnon:").zip(bytes(meminfo, "MemAvailable:")) else {
        return Ok(());
    };
    let (needed_bytes, free_bytes) = (used + BUFFER_BYTES, available.min(limit_bytes.saturating_sub(used)));
    if needed_bytes <= free_bytes { Ok(()) } else { Err(Obstacle::Memory { needed_bytes, free_bytes }) }
}

fn prove_within_room(context: &Context, timeline: Timeline) -> Result<Stored<ProofName>, Failure> {
    let dir = scratch_dir(context);
    RealDisk.create_dir_all(&dir).map_err(archive::Error::io("create", &dir))?;
    let no_room = || Failure::from(CopyError::no_room(&context.member, &dir));
    let (room, scratch_bytes) =
        (Room::in_dir(&context.member.server, &dir), proof::scratch_bytes(&context.archive, timeline)?);
    if room.left_bytes() < scratch_bytes {
        return Err(no_room());
    }
    context.state.lock().scratch_bytes = scratch_bytes;
    let (mut slice_began, mut is_full) = (Instant::now(), false);
    let mut keep_going = || {
        if slice_began.elapsed() >= SLICE {
            is_full = room.left_bytes() == 0;
            if is_full || !context.writes(timeline) {
                return ControlFlow::Break(());
            }
            context.member.sleep(SLICE)?;
            slice_began = Instant::now();
        }
        ControlFlow::Continue(())
    };
    let proved = proof::run(&context.archive, timeline, &dir, &mut keep_going);
    proved.map_err(|error| if is_full { no_room() } else { error.into() })
}

fn scratch_dir(context: &Context) -> PathBuf {
    context.member.work_dir().join("proof")
}

/// Removes what a crash during a proof has left.
pub(super) fn remove_scratch(context: &Context) {
    RealDisk.remove_dir_all(&scratch_dir(context)).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_needs_as_much_free_memory_as_the_member_uses() {
        let fits = |limit_mib: u64, available_mib: u64| {
            let meminfo = format!("MemTotal: 16777216 kB\nMemAvailable:  {} kB\n", available_mib << 10);
            check_memory(limit_mib << 20, "VmRSS:\t9999999 kB\nRssAnon:\t  512000 kB\n", &meminfo).is_ok()
        };
        assert_eq!([fits(1128, 628), fits(1127, 8000), fits(16384, 627)], [true, false, false]);
    }

    #[test]
    fn the_proof_is_due_once_a_night_in_local_time() {
        let due = |now: &str| last_night(&now.parse().unwrap(), 12).unwrap().to_string();
        assert_eq!(due("2026-12-23T03:11:59[+01:00]"), "2026-12-22T02:12:00Z");
        assert_eq!(due("2026-12-23T03:12:00[+01:00]"), "2026-12-23T02:12:00Z");
        assert_eq!(due("2026-12-23T23:59:00[+01:00]"), "2026-12-23T02:12:00Z");
    }
}
