//! Runs `etcdutl recover` on randomly damaged copies of lone members' directories, and starts each result.
//!
//! Both programs write the directories, and both start the results. A result may lack only what its report names, and
//! may hold no value that no client wrote. `--directories` sets the number of copies.

mod faults;
mod history;
mod verdict;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Value, json};
use support::failure::{During, Outcome, ensure};
use support::member::Programs;
use support::process;
use support::random::Rng;

use crate::{Scenario, Site};
use faults::{Kind, Target};
use history::{LogKind, Source};

pub const SCENARIOS: &[Scenario] = &[("recover", recover)];

#[derive(Clone, clap::Args)]
pub struct Settings {
    /// The number of damaged directories in the scenario `recover`
    #[arg(long, default_value_t = 12)]
    directories: u64,
    /// The seed of the first of them
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Folder with the programs of a further release of etcd, which also writes such directories
    #[arg(long)]
    older_etcd: Vec<PathBuf>,
}

fn recover(site: &Site) -> Outcome {
    let settings = &site.recover;
    let older = settings.older_etcd.iter().map(Programs::in_folder);
    let releases: Vec<Programs> = std::iter::once(site.etcd_programs.clone()).chain(older).collect();
    // Kelson writes half of the sources.
    let writers = releases.iter().flat_map(|etcd| [(&site.programs, &site.etcd_programs), (etcd, etcd)]);
    let kinds: Vec<_> =
        writers.flat_map(|pair| [(pair, LogKind::Purged), (pair, LogKind::Complete)]).collect();
    let mut sources = BTreeMap::new();
    let mut figures: BTreeMap<&str, u64> = BTreeMap::new();
    let mut failures = Vec::new();
    for seed in settings.seed..settings.seed + settings.directories {
        let mut rng = Rng::new(seed);
        // A purged log is the harder case, so it is drawn three times as often.
        let number = 2 * (seed as usize % (kinds.len() / 2)) + usize::from(rng.one_in(4));
        let ((writer, etcd), log) = kinds[number];
        let source = match sources.entry(number) {
            std::collections::btree_map::Entry::Occupied(known) => known.into_mut(),
            std::collections::btree_map::Entry::Vacant(new) => {
                new.insert(Source::write(site, writer, log, number as u64).during("write a directory")?)
            }
        };
        let starter = if rng.one_in(2) { &site.programs } else { etcd };
        let label = format!("seed {seed}, written by {}, {log:?} log", writer.etcd.display());
        match try_copy(site, source, starter, &mut rng).during(label) {
            Ok(kind) => *figures.entry(kind).or_default() += 1,
            Err(failure) => failures.push(failure.0),
        }
        source.member.wipe()?;
    }
    println!("       {}: {figures:?}", site.name);
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Damages a copy of `source`, recovers it, and checks what `starter` serves from it. Returns the kind of result.
fn try_copy(site: &Site, source: &mut Source, starter: &Programs, rng: &mut Rng) -> Outcome<&'static str> {
    source.restore_files()?;
    let faults: Vec<_> =
        (0..rng.pick(&[1, 1, 2, 3])).map(|_| faults::inject(source, rng)).collect::<Outcome<_>>()?;
    let member = &mut source.member;
    let mut command = member.command_of(&site.programs.etcdutl);
    command.args(["recover", "--yes", "-w", "json", "--data-dir"]).arg(&member.data_dir);
    let has_lost =
        |target| faults.iter().any(|it| it.0 == target && matches!(it.1, Kind::Missing | Kind::Truncated));
    let printed = match process::output(&mut command) {
        // With both files gone or cut off, no source may be left.
        Err(error) if has_lost(Target::Database) && has_lost(Target::Log) && error.0.contains("backup") => {
            return Ok("refused, because only a backup can help");
        }
        printed => printed.during(format!("{faults:?}"))?,
    };
    let context = format!("{faults:?}, started by {}, {printed}", starter.etcd.display());
    let printed: Value = serde_json::from_str(&printed)?;

    member.programs = starter.clone();
    let served = member.start().and_then(|()| member.wait_until_ready()).and_then(|()| {
        let served = member.call("kv/range", &json!({ "key": "AA==", "range_end": "AA==" }))?;
        member.call("kv/put", &json!({ "key": "bmV3" })).map(|_| served)
    });
    let served = served.during(&context)?;
    member.kill();
    let ids = |header: &Value| [header["member_id"].clone(), header["cluster_id"].clone()];
    ensure!(ids(&served["header"]) == ids(&source.header), "the ids have changed: {context}");
    verdict::judge(source, &faults, &printed, &served).during(context)
}
