//! A real Kubernetes control plane on one machine, without containers, with all its objects in our etcd.
//!
//! The same script runs on Go's etcd and on ours, and both must produce the same [`transcript`]. `cargo xtask
//! kubernetes` builds the binaries and calls this program.

mod api_client;
mod bench;
mod control_plane;
mod etcd;
mod fill_store;
mod ha;
mod host;
mod measure;
mod node;
mod objects;
mod options;
mod outside_store;
mod page;
mod pki;
mod process;
mod steps;
mod threads;
mod transcript;
mod undelete;
mod wait;

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use support::failure::{During, OrFail, Outcome, ensure, fail};
use support::member::Programs;
use support::namespaces;
use support::program::exit_code;

use crate::bench::Bench;
use crate::control_plane::Kubernetes;
use crate::etcd::Builds;
use crate::options::{Options, Script, Subject, Variant};
use crate::transcript::Transcript;

/// The first argument of a program that is already in its own namespaces.
const INSIDE: &str = "--in-own-namespaces";

/// Lines of a log that are shown when a run fails.
const LOG_TAIL_LINES: usize = 12;

/// The results of one run, for comparison with the other.
#[derive(Default)]
struct Record {
    lines: Vec<String>,
    gaps: Vec<ha::Gap>,
    timeline: Vec<String>,
    figures: Vec<measure::Figure>,
}

fn main() -> ExitCode {
    let inside = std::env::args().nth(1).is_some_and(|first| first == INSIDE);
    let options = Options::parse_from(std::env::args().filter(|argument| argument != INSIDE));
    if let Some(folder) = &options.samples {
        return exit_code("kubernetes", objects::samples::check(folder));
    }
    let done = match options.script() {
        Script::HighAvailability { .. } if !inside => namespaces::this_program()
            .and_then(|mut again| Err(again.arg(INSIDE).args(std::env::args_os().skip(1)).exec().into())),
        _ => each_variant(&options),
    };
    exit_code("kubernetes", done)
}

fn each_variant(options: &Options) -> Outcome {
    wait::listen_for_interrupts()?;
    // Find all programs first, so that a missing release does not end a long run halfway.
    let find = |variant: Variant| {
        Ok(Kubernetes { programs: program(&options.upstream, variant.release())?, variant })
    };
    for kubernetes in options.variants().into_iter().map(find).collect::<Outcome<Vec<_>>>()? {
        if !options.store.is_empty() {
            return outside_store::run(options, &kubernetes, &options.store);
        }
        let name = kubernetes.variant.name();
        println!("{name}");
        let out = if options.matrix { options.out.join(name) } else { options.out.clone() };
        both(options, &kubernetes, &out)?;
    }
    Ok(())
}

fn both(options: &Options, kubernetes: &Kubernetes, out: &Path) -> Outcome {
    let go = program(&options.upstream, "etcd-3.7")?;
    let go = Programs {
        etcd: program(&go, "etcd")?,
        etcdctl: program(&go, "etcdctl")?,
        etcdutl: program(&go, "etcdutl")?,
    };
    let reference = Builds { tested: go.clone(), reference: go.clone() };
    let mut reference_record = None;
    // Go's etcdctl prints no YAML, and Go's etcd writes no archive.
    if !options.alone && !matches!(options.script(), Script::Objects | Script::Undelete) {
        println!("on Go's etcd");
        let (record, done) = once(Subject::Go, options, kubernetes, out, &reference, None)?;
        done?;
        reference_record = Some(record);
    }
    if options.reference {
        return Ok(());
    }
    let (Some(etcd), Some(etcdctl)) = (&options.etcd, &options.etcdctl) else {
        return fail("--etcd and --etcdctl are required");
    };
    let etcdutl = options.etcdutl.as_ref().unwrap_or(&go.etcdutl);
    let tested = Programs {
        etcd: fs::canonicalize(etcd).during(etcd.display())?,
        etcdctl: fs::canonicalize(etcdctl).during(etcdctl.display())?,
        etcdutl: fs::canonicalize(etcdutl).during(etcdutl.display())?,
    };
    let ours = Builds { tested, reference: go };
    println!("on our etcd");
    let (our_record, done) =
        once(Subject::Kelson, options, kubernetes, out, &ours, reference_record.as_ref())?;
    let Some(reference_record) = reference_record else { return done };
    if !reference_record.gaps.is_empty() {
        let table = ha::side_by_side(&reference_record.gaps, &our_record.gaps);
        fs::write(out.join("gaps.txt"), format!("{table}\n"))?;
        println!("{table}");
    }
    done?;
    if let Script::Measure { .. } = options.script() {
        let results =
            measure::pages::Results::new(&reference_record.figures, &our_record.figures, kubernetes)?;
        println!("\n{}", results.text());
        return if options.save { results.save() } else { Ok(()) };
    }
    if let Script::FillStore { .. } = options.script() {
        // The two programs are meant to differ here.
        return Ok(());
    }
    let differences = transcript::differences(&reference_record.lines, &our_record.lines);
    ensure!(differences.is_empty(), "the transcripts differ\n{}", differences.join("\n"));
    println!("the transcripts are equal: {}", out.display());
    Ok(())
}

fn program(folder: &Path, name: &str) -> Outcome<PathBuf> {
    let path = folder.join(name);
    fs::canonicalize(&path).during(format!("{} (made by cargo xtask upstream)", path.display()))
}

/// Runs the script on one etcd. Returns the results and whether all checks passed.
fn once(
    subject: Subject,
    options: &Options,
    kubernetes: &Kubernetes,
    out: &Path,
    builds: &Builds,
    earlier: Option<&Record>,
) -> Outcome<(Record, Outcome)> {
    let folder = &out.join(if subject == Subject::Go { "reference" } else { "ours" });
    if folder.exists() {
        fs::remove_dir_all(folder).during(folder.display())?;
    }
    fs::create_dir_all(folder).during(folder.display())?;
    let folder = fs::canonicalize(folder)?;
    println!("  transcript: {}", folder.join("transcript.txt").display());
    let mut record = Record::default();
    let done = match options.script() {
        Script::Single { kill_rounds, soak } => {
            let mut bench = Bench::create(&folder, kubernetes, builds)?;
            let done = steps::all(&mut bench, kill_rounds, soak, options.etcdctl.as_deref());
            finish(&mut bench.transcript, done, &mut record)
            // Dropping `bench` here stops all processes before their logs are printed.
        }
        Script::Objects => {
            let mut bench = Bench::create(&folder, kubernetes, builds)?;
            let done = objects::all(&mut bench);
            finish(&mut bench.transcript, done, &mut record)
        }
        Script::Undelete => {
            let mut bench = Bench::create(&folder, kubernetes, builds)?;
            let done = undelete::all(&mut bench);
            finish(&mut bench.transcript, done, &mut record)
        }
        Script::FillStore { depth } => {
            let mut bench = Bench::create(&folder, kubernetes, builds)?;
            let mut run = fill_store::Run::new(&mut bench, subject)?;
            let done = run.all(depth);
            record.timeline = run.end(earlier.map_or(&[], |earlier| &earlier.timeline));
            finish(&mut bench.transcript, done, &mut record)
        }
        Script::Page => {
            let etcdctl = options.etcdctl.as_deref().or_fail("--page needs --etcdctl")?;
            let screenshot = options.screenshot.clone().filter(|_| subject == Subject::Kelson);
            let mut bench = Bench::create(&folder, kubernetes, builds)?;
            let done = page::long(&mut bench, builds, etcdctl, screenshot);
            finish(&mut bench.transcript, done, &mut record)
        }
        Script::Measure { depth } => {
            let mut bench = Bench::create(&folder, kubernetes, builds)?;
            let mut run = measure::Run::new(&mut bench, depth);
            let done = run.all();
            record.figures = run.figures;
            finish(&mut bench.transcript, done, &mut record)
        }
        Script::HighAvailability { depth, ref parts } => {
            let plan = ha::Plan::new(depth, parts);
            let mut run = ha::Run::create(&folder, kubernetes, builds, &plan)?;
            let done = run.all(&plan);
            record.gaps = run.gaps();
            finish(run.transcript(), done, &mut record)
        }
    };
    ensure!(!wait::interrupted(), "interrupted");
    match &done {
        Ok(()) => remove_data(&folder),
        Err(_) => show_logs(&folder),
    }
    Ok((record, done))
}

fn finish(transcript: &mut Transcript, done: Outcome, record: &mut Record) -> Outcome {
    if let Err(error) = &done {
        transcript.check(&format!("the run stopped: {error}"), false);
    }
    let finished = transcript.finish();
    record.lines = transcript.compared();
    done.and(finished)
}

/// Returns the folders that hold logs: the run's own, and those of its further machines.
fn machines(folder: &Path) -> Vec<PathBuf> {
    let inside = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<PathBuf> =
        inside.chain([folder.to_owned()]).filter(|path| path.join("logs").is_dir()).collect();
    all.sort();
    all
}

fn remove_data(folder: &Path) {
    for machine in machines(folder) {
        for data in ["etcd", "etcd-restored"] {
            let _ = fs::remove_dir_all(machine.join(data));
        }
        let _ = fs::remove_file(machine.join("disk.image"));
    }
}

fn show_logs(folder: &Path) {
    for machine in machines(folder) {
        show_logs_of(&machine.join("logs"));
    }
}

fn show_logs_of(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    let mut paths: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    for path in paths {
        let text = fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        println!("---- end of {}", path.display());
        for line in &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..] {
            println!("{}", line.chars().take(400).collect::<String>());
        }
    }
}
