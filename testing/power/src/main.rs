//! Cuts the power of real members on disks that lose unsynced data, and checks that acknowledged writes
//! survive.
//!
//! Go's etcd 3.7 does not pass. It relies on entries of directories that it never synced ([`Names::Synced`]),
//! and a power cut during its first start can leave a member that does not serve in time.

mod cluster;
mod content;
mod disk;
mod fuse;
mod ledger;
mod life;
mod load;
mod slow_member;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::Parser;
use support::failure::{During, Outcome, ensure};
use support::program::exit_code;
use support::random::Rng;

use cluster::Cluster;
use disk::{Behaviour, Names};
use life::Life;
use load::Load;
use slow_member::SlowMember;

/// Starts per cluster. Each start verifies the writes of the previous one.
const LIVES: u32 = 9;

/// Cuts the power of real members on disks that lose unsynced data. Needs root and /dev/fuse.
#[derive(Parser)]
#[command(args_override_self = true)]
struct Options {
    /// The server to test
    #[arg(long)]
    etcd: PathBuf,
    /// Cluster size
    #[arg(long, default_value = "1")]
    members: NonZeroUsize,
    /// Seed of the first cluster; the default is the current time
    #[arg(long, default_value_t = UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs()))]
    seed: u64,
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Ignore this many of 1000 syncs; the run then fails unless it detects data loss
    #[arg(long, default_value_t = 0)]
    lies: u64,
    /// Slow the first member's log, and use only that member. With an odd seed only its power is cut. Needs at least
    /// three members, and etcdutl beside etcd
    #[arg(long, conflicts_with = "lies")]
    slow_member: bool,
    /// Go's etcd, which starts from the slow member's directory after every other power cut
    #[arg(long, requires = "slow_member")]
    go: Option<PathBuf>,
    /// Directory for logs and the disks of a failed cluster
    #[arg(long, default_value = "target/power")]
    out: PathBuf,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    exit_code("power", run(&Options::parse()).await)
}

/// Tests one cluster after another until time is up or a check fails.
async fn run(options: &Options) -> Result<(), String> {
    ensure!(!options.slow_member || options.members.get() >= 3, "--slow-member needs at least three members");
    // The slow disk recognises its files by their real paths.
    let out =
        std::fs::create_dir_all(&options.out).and_then(|()| options.out.canonicalize()).during("--out")?;
    let slow = options.slow_member.then(|| SlowMember::new(&options.etcd, options.go.as_deref(), &out));
    let mut slow = slow.transpose()?;
    let end = Instant::now() + Duration::from_secs(options.seconds);
    let (mut seed, mut cuts, mut writes) = (options.seed, 0, 0);
    while Instant::now() < end {
        let folder = out.join(seed.to_string());
        let tried = try_cluster(options, seed, &folder, end, &mut cuts, &mut writes, slow.as_mut()).await;
        match tried.map_err(|error| format!("seed {seed}: {error}"))? {
            // A failure before the first cut, such as a program that does not start, is not a detected loss.
            Some(found) if options.lies > 0 && cuts > 0 => {
                println!("detected the expected loss: {found}");
                return Ok(());
            }
            Some(found) => return Err(format!("seed {seed}, see {}: {found}", folder.display())),
            None => std::fs::remove_dir_all(&folder).map_err(|error| error.to_string())?,
        }
        seed += 1;
    }
    ensure!(options.lies == 0, "{cuts} power cuts with ignored syncs, but no loss was detected");
    ensure!(cuts != 0 && writes != 0, "nothing was checked: {cuts} power cuts, {writes} verified writes");
    if let Some(slow) = slow {
        println!("{}", slow.coverage()?);
    }
    println!("{} clusters, {cuts} power cuts, {writes} writes, nothing lost", seed - options.seed);
    Ok(())
}

/// Runs one cluster through several power cuts. Returns the first violation, if any.
async fn try_cluster(
    options: &Options,
    seed: u64,
    folder: &Path,
    end: Instant,
    cuts: &mut u32,
    writes: &mut u64,
    mut slow: Option<&mut SlowMember>,
) -> Outcome<Option<String>> {
    std::fs::create_dir_all(folder)?;
    let mut rng = Rng::new(seed);
    let behaviour = Behaviour {
        names: [Names::Synced, Names::Journaled, Names::AtOnce][(seed % 3) as usize],
        write_back: rng.pick(&[0, 0, 50, 500]),
        lies: options.lies,
    };
    let value_max = rng.weighted(&[(6, 20), (2, 5_000), (1, 400_000)]);
    println!("seed {seed}: {behaviour:?}, values to {value_max} bytes");
    let count = options.members.get();
    let supplied = if slow.is_some() && seed % 2 == 1 { 1 } else { count };
    let mut cluster = Cluster::new(&options.etcd, count, supplied, folder, behaviour, seed)?;
    slow.iter().try_for_each(|slow| slow.configure(cluster.first()))?;
    let mut load = Load::new(Rng::new(rng.draw()), value_max);
    for nth in 0..LIVES {
        let life = if slow.is_some() {
            Life::draw_for_slow_member(&mut rng)
        } else {
            Life::draw(&mut rng, nth, count)
        };
        let before = load.calls();
        if let Err(found) = life.live(&mut cluster, &mut load, slow.as_deref(), &mut rng).await {
            cluster.save_disks()?;
            return Ok(Some(format!("in life {nth}: {found}")));
        }
        // On a slow machine the time may be up before any write has met a power cut.
        let is_covered = slow.as_ref().is_none_or(|slow| slow.coverage().is_ok());
        if Instant::now() > end && *writes + load.verified_writes() > 0 && is_covered {
            break;
        }
        let calls = load.calls() - before;
        let how = life.moment.filter(|_| cluster.power.is_off());
        let how = how.map_or_else(|| "at any time".to_owned(), |moment| format!("{moment:?}"));
        println!("  {calls} calls, power cut: {how}, {:?} lost", life.loss);
        cluster.cut(life.loss);
        *cuts += 1;
        if let Some(slow) = &mut slow
            && let Err(found) = slow.after_cut(&mut cluster, &mut load, nth).await
        {
            cluster.save_disks()?;
            return Ok(Some(format!("after life {nth}: {found}")));
        }
    }
    *writes += load.verified_writes();
    Ok(None)
}
