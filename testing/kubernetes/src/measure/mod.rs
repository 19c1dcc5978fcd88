//! Measures what users of Kubernetes wait for, and how much of that wait is the store's.
//!
//! [`workloads`] has the timed actions, [`trace`] reads where their time went, and [`pages`] formats the results.

pub mod pages;
mod trace;
mod workloads;
mod writer;

use std::fs;
use std::time::{Duration, Instant};

use support::failure::Outcome;

use self::trace::Trace;
use self::writer::Writer;
use crate::bench::Bench;
use crate::etcd::{Builds, Etcd};
use crate::host::Host;
use crate::options::Depth;

/// The sizes of the workloads.
struct Sizes {
    read_time: Duration,
    /// Repetitions of the short workloads, whose median is reported.
    rounds: usize,
    /// Applications of four objects each, in one `kubectl apply`.
    applications: usize,
    pods: usize,
}

/// One line of the results, on one store.
pub struct Figure {
    description: String,
    value: f64,
    /// Whether the README shows the figure.
    is_headline: bool,
    /// Where the time went, if the figure is a duration.
    trace: Option<Trace>,
}

pub struct Run<'a> {
    bench: &'a mut Bench,
    sizes: Sizes,
    pub figures: Vec<Figure>,
}

impl Run<'_> {
    pub fn new(bench: &mut Bench, depth: Depth) -> Run<'_> {
        let sizes = match depth {
            Depth::Short | Depth::Quick => {
                Sizes { read_time: Duration::from_secs(2), rounds: 1, applications: 5, pods: 50 }
            }
            Depth::Full => {
                Sizes { read_time: Duration::from_secs(5), rounds: 3, applications: 25, pods: 1000 }
            }
        };
        // A node takes 110 pods.
        bench.node_count = 10;
        // Kubernetes' default, instead of the tests' short interval.
        bench.apiserver_flags = vec!["--etcd-compaction-interval=5m".to_owned()];
        Run { bench, sizes, figures: Vec::new() }
    }

    pub fn all(&mut self) -> Outcome {
        self.bench.transcript.step("One member, a control plane and ten fake nodes");
        self.bench.etcd.start()?;
        let first_start = self.timed_start(|bench| bench.start_apiserver("first"))?;
        self.bench.start_controllers_and_nodes()?;
        workloads::wait_for_controllers(self.bench)?;
        self.beside_writes(|run| {
            run.requests_in_a_row()?;
            run.apply_and_delete()?;
            run.rollout()
        })?;
        self.bench.stop_controllers_and_nodes()?;
        self.note_median(
            "Seconds until the API server of a new cluster is ready".to_owned(),
            vec![first_start],
        );
        self.restarts()?;
        self.check_caches()?;
        self.bench.stop_apiserver()?;
        self.bench.etcd.stop()?;
        self.three_endpoints()
    }

    fn beside_writes(&mut self, work: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        let writer = Writer::start(self.bench.control_plane()?.identity())?;
        work(self)?;
        let rate = writer.stop()?;
        self.bench.transcript.remark(&format!("leases were written {rate:.0} times a second"));
        Ok(())
    }

    fn requests_in_a_row(&mut self) -> Outcome {
        self.bench.transcript.step("Reads and patches in a row");
        for (verb, path) in [("GET", workloads::GET_PATH), ("LIST", workloads::LIST_PATH)] {
            let reads = workloads::read_in_a_row(self.bench, path, self.sizes.read_time)?;
            self.note(format!("{verb}s in a row, per second"), reads.per_second, None).is_headline = true;
            self.note(format!("p99 of those {verb}s, in ms"), reads.p99_ms, None);
        }
        let patches = workloads::patch_in_contention(self.bench, self.sizes.read_time)?;
        self.note("PATCHes of one object by two clients, per second".to_owned(), patches, None);
        Ok(())
    }

    fn apply_and_delete(&mut self) -> Outcome {
        self.bench.transcript.step("kubectl apply, and the deletion of its namespace");
        let (mut applies, mut deletions) = (Vec::new(), Vec::new());
        let manifests = workloads::applications(self.sizes.applications);
        for round in 0..self.sizes.rounds {
            let namespace = format!("applied-{round}");
            workloads::create_namespace(self.bench, &namespace)?;
            applies.push(self.timed(|bench| workloads::apply(bench, &namespace, &manifests))?);
            deletions.push(self.timed(|bench| workloads::delete_namespace(bench, &namespace))?);
        }
        let objects = manifests.len();
        self.note_median(format!("Seconds for `kubectl apply` of {objects} new objects"), applies);
        self.note_median("Seconds to delete their namespace".to_owned(), deletions);
        Ok(())
    }

    fn rollout(&mut self) -> Outcome {
        self.bench.transcript.step("A rollout");
        let pods = self.sizes.pods;
        let rollout = self.timed(|bench| workloads::roll_out(bench, pods))?;
        self.note_median(format!("Seconds until a new deployment has {pods} ready pods"), vec![rollout]);
        Ok(())
    }

    fn restarts(&mut self) -> Outcome {
        self.bench.transcript.step("Starts of the API server");
        let mut starts = Vec::new();
        for _ in 0..self.sizes.rounds {
            starts.push(self.timed_start(|bench| {
                let plane = bench.control_plane_mut()?;
                plane.restart_apiserver()?;
                plane.wait_ready()
            })?);
        }
        self.note_median("Seconds until a restarted API server is ready".to_owned(), starts);
        Ok(())
    }

    /// Measures GETs on a new cluster of three, with all members as the API server's endpoints.
    fn three_endpoints(&mut self) -> Outcome {
        self.bench.transcript.step("Reads in a row over three endpoints");
        let bench = &mut *self.bench;
        let builds =
            Builds { tested: bench.etcd.member.programs.clone(), reference: bench.etcd.reference.clone() };
        let mut others = Vec::new();
        for name in ["second", "third"] {
            let folder = bench.folder.join(name);
            fs::create_dir_all(folder.join("logs"))?;
            others.push(Etcd::new(&builds, &bench.pki, &Host::loopback(name), &folder)?);
        }
        fs::remove_dir_all(&bench.etcd.member.data_dir)?;
        let mut members: Vec<&mut Etcd> = others.iter_mut().chain([&mut bench.etcd]).collect();
        let initial = support::cluster::initial(members.iter().map(|etcd| &etcd.member));
        for etcd in &mut members {
            etcd.member.initial_cluster = Some(initial.clone());
            etcd.spawn()?;
        }
        members.iter_mut().try_for_each(|etcd| etcd.wait_ready())?;
        bench
            .apiserver_flags
            .extend(others.iter().map(|etcd| format!("--etcd-servers={}", etcd.local_client_url())));
        bench.start_apiserver("of-three")?;
        self.beside_writes(|run| {
            let reads = workloads::read_in_a_row(run.bench, workloads::GET_PATH, run.sizes.read_time)?;
            run.note(
                "GETs in a row, per second, three members as endpoints".to_owned(),
                reads.per_second,
                None,
            );
            Ok(())
        })?;
        self.check_caches()?;
        self.bench.stop_apiserver()
    }

    fn check_caches(&mut self) -> Outcome {
        let problems = self.bench.control_plane()?.consistency()?.problems;
        self.bench.transcript.check_equal("no inconsistent cache, no panic", &problems.join("\n"), "");
        Ok(())
    }

    fn timed(&mut self, work: impl FnOnce(&Bench) -> Outcome) -> Outcome<(Duration, Trace)> {
        let before = Trace::now(self.bench)?;
        let began = Instant::now();
        work(self.bench)?;
        Ok((began.elapsed(), Trace::now(self.bench)?.since(&before)))
    }

    /// Times the start of an API server, whose counters begin at zero. No controller may be running.
    fn timed_start(&mut self, start: impl FnOnce(&mut Bench) -> Outcome) -> Outcome<(Duration, Trace)> {
        let before = Trace::of_store(self.bench)?;
        let began = Instant::now();
        start(self.bench)?;
        Ok((began.elapsed(), Trace::now(self.bench)?.since(&before)))
    }

    fn note_median(&mut self, description: String, mut rounds: Vec<(Duration, Trace)>) {
        rounds.sort_by_key(|(duration, _)| *duration);
        let (duration, trace) = rounds.swap_remove(rounds.len() / 2);
        self.note(description, duration.as_secs_f64(), Some(trace)).is_headline = true;
    }

    fn note(&mut self, description: String, value: f64, trace: Option<Trace>) -> &mut Figure {
        let line = format!(
            "{description}: {value:.2}{}",
            trace.map(|trace| format!(" {trace:.2?}")).unwrap_or_default()
        );
        println!("    {line}");
        self.bench.transcript.remark(&line);
        self.figures.push(Figure { description, value, is_headline: false, trace });
        self.figures.last_mut().expect("just pushed")
    }
}
