//! `lockstep --peer PROGRAM [--steps N] [--seed S]` runs the same commands on our raft core and on Go's, and
//! compares all observable state after each step.
//!
//! Each seed (S, S+1, …) simulates a new cluster. Our side's output alone drives the network, the disks and
//! the application. Go's side replays the commands about a thousand steps later.
//!
//! Deliberate differences, and how they are handled:
//!
//! - Go's candidate requests votes before its term is durable, ours after. `Member::handle_ready` and
//!   `member.go` trace them as messages that wait for the disk.
//! - With one voter, Go's leader answers reads before it has committed in its term, or without being that
//!   voter. `reads_differ` avoids such reads.
//! - Ours answers reads that waited for the first commit of a term at once if one voter is left; Go's starts
//!   a heartbeat round. See `World::forget_early_reads`.
//! - Go's panics on an invalid configuration change; ours rejects it. `Member::apply` and `member.go` trace
//!   both as refused, and the state must be unchanged.
//! - Go's counts an empty but present entry field as two bytes. `World` avoids such entries when size limits
//!   are narrow.
//! - Go's applies nothing if the limit for committed entries is 0 bytes. That limit is not used.
//! - `must_sync` for a snapshot is false in Go's and true in ours. It is not compared.

mod command;
mod member;
mod peer;
mod trace;
mod world;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use clap::Parser;
use raft::NodeId;
use support::failure::ensure;
use support::program::exit_code;

use crate::command::Command;
use crate::peer::Peer;
use crate::trace::Trace;
use crate::world::{Counts, World};

const STEPS_PER_SEED: u64 = 5000;
const STEPS_PER_FRAME: usize = 500;
/// The number of frames by which the Go side may lag.
const FRAMES_AHEAD: usize = 2;
/// The number of preceding commands printed with a mismatch.
const HISTORY_LEN: usize = 12;

/// Global, so that the panic hook can print it.
static CURRENT_SEED: AtomicU64 = AtomicU64::new(0);

#[derive(Parser)]
#[command(args_override_self = true)]
struct Options {
    /// The program of the Go side
    #[arg(long)]
    peer: PathBuf,
    #[arg(long, default_value_t = 1_000_000)]
    steps: u64,
    #[arg(long = "seed", default_value_t = 0)]
    first_seed: u64,
}

/// A step that our side has executed.
struct Done {
    seed: u64,
    number: u64,
    id: NodeId,
    command: Command,
    trace: Trace,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        default_hook(info);
        eprintln!("  {}", repeat(CURRENT_SEED.load(Ordering::Relaxed)));
    }));
    println!("seeds from {}, {STEPS_PER_SEED} steps each", options.first_seed);
    let started = Instant::now();
    let outcome = run(&options).map(|counts| {
        println!("{} steps alike in {:.1} s: {counts:?}", options.steps, started.elapsed().as_secs_f64());
    });
    exit_code("lockstep", outcome)
}

fn repeat(seed: u64) -> String {
    format!("repeat: cargo xtask lockstep --seed {seed} --steps {STEPS_PER_SEED}")
}

fn run(options: &Options) -> Result<Counts, String> {
    let io = |error: std::io::Error| format!("the Go side: {error}");
    let mut peer = Peer::start(&options.peer).map_err(io)?;
    let mut counts = Counts::default();
    let mut waiting: VecDeque<Vec<Done>> = VecDeque::new();
    let mut history: VecDeque<Done> = VecDeque::new();
    let mut steps = Steps::new(options);
    loop {
        let (frame, done) = steps.next_frame(&mut counts);
        if !done.is_empty() {
            peer.send(&frame).map_err(io)?;
            waiting.push_back(done);
            if waiting.len() <= FRAMES_AHEAD {
                continue;
            }
        }
        let Some(oldest) = waiting.pop_front() else { return Ok(counts) };
        let answers = peer.receive().map_err(io)?;
        ensure!(answers.len() == oldest.len(), "{} answers to {} commands", answers.len(), oldest.len());
        for (done, answer) in oldest.into_iter().zip(answers) {
            if done.trace.0 != answer {
                return Err(mismatch(&history, &done, &Trace(answer)));
            }
            history.push_back(done);
            if history.len() > HISTORY_LEN {
                history.pop_front();
            }
        }
    }
}

/// Generates steps, moving to a new cluster and seed every [`STEPS_PER_SEED`] steps.
struct Steps {
    world: World,
    seed: u64,
    number: u64,
    left: u64,
}

impl Steps {
    fn new(options: &Options) -> Steps {
        let seed = options.first_seed;
        CURRENT_SEED.store(seed, Ordering::Relaxed);
        Steps { world: World::new(seed), seed, number: 0, left: options.steps }
    }

    fn next_frame(&mut self, counts: &mut Counts) -> (Vec<u8>, Vec<Done>) {
        let mut frame = Vec::new();
        let mut all_done = Vec::with_capacity(STEPS_PER_FRAME);
        while self.left > 0 && all_done.len() < STEPS_PER_FRAME {
            if self.number == STEPS_PER_SEED {
                self.seed += 1;
                self.number = 0;
                CURRENT_SEED.store(self.seed, Ordering::Relaxed);
                let counts = std::mem::take(&mut self.world.counts);
                self.world = World::new(self.seed);
                self.world.counts = counts;
            }
            let (id, command, draws, trace) = self.world.step();
            command.encode(id, &draws, &mut frame);
            all_done.push(Done { seed: self.seed, number: self.number, id, command, trace });
            self.number += 1;
            self.left -= 1;
        }
        *counts = self.world.counts.clone();
        (frame, all_done)
    }
}

fn mismatch(history: &VecDeque<Done>, done: &Done, theirs: &Trace) -> String {
    let mut text = String::new();
    for Done { seed, number, id, command, .. } in history.iter().chain([done]) {
        text += &format!("seed {seed} step {number}: member {id} {command:?}\n");
    }
    let before = history.iter().rev().find(|it| it.id == done.id && it.seed == done.seed);
    if let Some(Done { number, trace, .. }) = before {
        text += &format!("\nboth after step {number}:\n{}\n", trace.describe());
    }
    text += &format!("\nours:\n{}\n\nGo's:\n{}\n", done.trace.describe(), theirs.describe());
    text + &repeat(done.seed)
}
