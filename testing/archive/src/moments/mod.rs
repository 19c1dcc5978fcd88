//! Compares random moments of the archive with what the cluster held then, after a run with faults.

mod control_plane;
mod faults;
mod load;
mod record;

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use support::cluster;
use support::failure::{During, Failure, Outcome, ensure};
use support::member::{Member, WAIT};
use support::random::Rng;
use support::s3::Kind;

use self::control_plane::ControlPlane;
use self::record::Record;
use crate::Scenario;
use crate::client::{Client, number};
use crate::folder::{Folder, Timeline, to_revision, to_time};
use crate::site::Site;
use crate::snapshot::Restored;

pub const SCENARIOS: &[Scenario] = &[
    ("moments-minio", |site| moments(site, Kind::Minio)),
    ("moments-garage", |site| moments(site, Kind::Garage)),
];

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The archive notes times in whole milliseconds.
const ROUNDING: SignedDuration = SignedDuration::from_millis(2);
/// Twenty times the distance between two stamps. Only the median is bounded, because the machine may be busy.
const MEDIAN_LAG_MAX: SignedDuration = SignedDuration::from_secs(2);

#[derive(clap::Args)]
#[group(id = "moments-settings")]
pub struct Settings {
    /// For moments-*: how many moments are compared, half of them by time and half by revision
    #[arg(long, default_value_t = 6)]
    moments: usize,
    /// For moments-*: how often each fault is injected
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// For moments-*: let a Kubernetes control plane write, too
    #[arg(long)]
    kubernetes: bool,
    /// For moments-*: the seed of the writes and the moments (default: the time)
    #[arg(long)]
    seed: Option<u64>,
}

/// What happened to the cluster.
struct History<'a> {
    record: &'a Record,
    /// The revisions during which the user was added.
    user_added: RangeInclusive<i64>,
}

fn moments(site: &Site, server: Kind) -> Outcome {
    let settings = &site.options.moments;
    let seed = settings.seed.unwrap_or(Timestamp::now().as_second().cast_unsigned());
    let (folder, record) = (site.folder(server)?, Record::default());
    // Go's member gets the same variables, as it would from a shared manifest.
    let mut members = [folder.member("a")?, folder.member("b")?, folder.member("go")?];
    members[2].programs = site.go.clone();
    cluster::start(&mut members)?;
    let history = run(site, &folder, &mut members, &record, Rng::new(seed))?;
    let timeline = folder.wait_until_archived(record.revision())?;
    drop(members);
    ensure!(timeline.gaps == 0 && folder.timelines()?.len() == 1, "gaps: {}", folder.archive(&["ls"])?.text);
    site.report(format_args!(
        "{} revisions ({} changes by Kubernetes), {} compactions, {} bases, {} broken uploads",
        record.revision(),
        record.count(|key, _| key.starts_with("/registry/")),
        record.compactions(),
        timeline.bases,
        folder.relay.cut_uploads(),
    ));
    compare_all(site, &folder, &timeline, &history, Rng::new(!seed)).during(format!("seed {seed}"))
}

/// Writes, records and injects faults. Returns once the record is complete.
fn run<'a>(
    site: &Site,
    folder: &Folder,
    members: &mut [Member],
    record: &'a Record,
    rng: Rng,
) -> Outcome<History<'a>> {
    let settings = &site.options.moments;
    let client = &Client::of(&*members).with_timeout(REQUEST_TIMEOUT);
    let (is_written, is_recorded) = (&AtomicBool::new(false), &AtomicBool::new(false));
    thread::scope(|scope| {
        let watch = scope.spawn(|| record.watch(&client.urls, is_recorded));
        scope.spawn(|| record.sample(client, is_recorded));
        // Kubernetes does its own compactions.
        let load = scope.spawn(move || load::write(client, record, rng, !settings.kubernetes, is_written));
        let user_added = disturb(site, folder, members, client, record);
        is_written.store(true, Ordering::Relaxed);
        let _ = load.join();
        let caught_up = client.revision().and_then(|revision| {
            WAIT.until_true("the watch catches up", || {
                Ok(watch.is_finished() || record.revision() >= revision)
            })
        });
        is_recorded.store(true, Ordering::Relaxed);
        watch.join().map_err(|_| Failure("the watch panicked".to_owned()))??;
        let user_added = user_added?;
        caught_up.map(|()| History { record, user_added })
    })
}

/// Injects the faults, and adds a user in between. Returns the revisions during which it was added.
fn disturb(
    site: &Site,
    folder: &Folder,
    members: &mut [Member],
    client: &Client,
    record: &Record,
) -> Outcome<RangeInclusive<i64>> {
    let settings = &site.options.moments;
    folder.wait_until_archived(client.revision()?)?;
    let control_plane = settings.kubernetes.then(|| ControlPlane::start(site, members)).transpose()?;
    let before = client.revision()?;
    load::add_user(client)?;
    let user_added = before..=client.revision()?;
    for _ in 0..settings.rounds {
        faults::round(members, &folder.relay)?;
    }
    WAIT.until_true("a lease expires, and the history is compacted", || {
        let expired = record.count(|key, is_deleted| is_deleted && key.starts_with(load::LEASED));
        Ok(expired > 0 && record.compactions() > 0)
    })?;
    folder.wait_for("a second base", |timeline| timeline.bases > 1)?;
    control_plane.map_or(Ok(()), ControlPlane::stop).map(|()| user_added)
}

/// Compares moments until enough of them had a sample of HashKV.
fn compare_all(
    site: &Site,
    folder: &Folder,
    timeline: &Timeline,
    history: &History,
    mut rng: Rng,
) -> Outcome {
    let (wanted, record) = (site.options.moments.moments, history.record);
    let last_time =
        record.readings().iter().map(|it| it.sent).max().unwrap_or_default().min(timeline.last_time);
    let first_time = timeline.first_time + SignedDuration::from_secs(1);
    let millis = last_time.duration_since(first_time).unsigned_abs().as_millis() as u64;
    let revisions = (record.revision() - timeline.first_revision + 1).cast_unsigned();
    let (mut compared, mut hashed, mut lags) = (0, 0, Vec::new());
    while hashed < wanted {
        let time = (compared % 2 == 0).then(|| first_time + Duration::from_millis(rng.below(millis)));
        let revision = timeline.first_revision + rng.below(revisions).cast_signed();
        let flag = time.map_or_else(|| to_revision(revision), to_time);
        let file = folder.export(&[&flag])?;
        let restored = Restored::start(site, &file).during(&flag)?;
        match time {
            Some(time) => lags.push(lag(record, time, restored.revision).during(&flag)?),
            None => {
                ensure!(restored.revision == revision, "{flag} gave revision {}", restored.revision);
            }
        }
        hashed += usize::from(compare(&restored, history).during(&flag)?);
        compared += 1;
        ensure!(compared <= 2 * wanted + 10, "only {hashed} of {compared} moments had a sample of HashKV");
        std::fs::remove_file(file)?;
    }
    lags.sort();
    let [median, worst] = [lags.get(lags.len() / 2), lags.last()].map(|lag| lag.copied().unwrap_or_default());
    site.report(format_args!(
        "{compared} moments are equal key by key, {hashed} by HashKV too; \
         --to-time misses writes of the last {} ms in the median, and {} ms at worst",
        median.as_millis(),
        worst.as_millis()
    ));
    ensure!(median <= MEDIAN_LAG_MAX, "--to-time restores states that are too old: {lags:?}");
    Ok(())
}

/// Returns how long before `time` the cluster had passed `revision`. Fails if it reached `revision` only after `time`.
fn lag(record: &Record, time: Timestamp, revision: i64) -> Outcome<SignedDuration> {
    let readings = record.readings();
    if let Some(later) = readings.iter().find(|it| it.sent > time + ROUNDING && it.revision < revision) {
        let text = format!(
            "revision {revision} was restored, but at {} the cluster had {}",
            later.sent, later.revision
        );
        return Err(Failure(text));
    }
    let passed = readings.iter().filter(|it| it.revision > revision).map(|it| it.answered).min();
    Ok(time.duration_since(passed.unwrap_or(time).min(time)))
}

/// Compares the keys, the user and the hash. Returns false if no sample has the snapshot's compact revision.
fn compare(restored: &Restored, History { record, user_added }: &History) -> Outcome<bool> {
    let Restored { client, revision, .. } = restored;
    restored.state()?.must_equal(&record.state_at(*revision))?;
    if revision < user_added.start() {
        load::must_lack_user(client)?;
    } else if revision > user_added.end() {
        load::must_have_user(client)?;
    }
    let compact_revision = number(&client.call("maintenance/hashkv", &json!({}))?["compact_revision"]).max(0);
    let Some(sample) = record.comparable_hash(*revision, compact_revision) else { return Ok(false) };
    let hash = client.hash_at(sample.revision)?;
    ensure!(hash == sample, "restored {hash:?}, but the cluster had {sample:?}");
    Ok(true)
}
