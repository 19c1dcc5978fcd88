//! Runs etcd's static pod in containerd, and replaces it when the manifest names another image.

use std::path::Path;
use std::thread::{scope, sleep};
use std::time::Duration;

use support::failure::{OrFail, Outcome, ensure};

use crate::kubeadm::MANIFEST;
use crate::pod::{self, Pod};
use crate::runner::Kubelet;

const TICK: Duration = Duration::from_millis(200);

/// Keeps the pod running until `work` returns. Fails if a container exits by itself or fails its probes.
pub fn run_during(container: &str, work: impl FnOnce() -> Outcome + Send) -> Outcome {
    scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            run_one_image(container, || work.is_finished())?;
        }
        work.join().ok().or_fail("the checks panicked")?
    })
}

fn run_one_image(container: &str, is_done: impl Fn() -> bool) -> Outcome {
    let read = || pod::read(Path::new(MANIFEST));
    let pod = read()?;
    let image = pod.image.clone();
    let mut kubelet =
        Kubelet::start(in_containerd(container, pod), Path::new("/usr/bin"), Path::new("etcd.log"))?;
    while kubelet.restarts == 0 && !(kubelet.is_ready() && (is_done() || read()?.image != image)) {
        kubelet.tick()?;
        sleep(TICK);
    }
    ensure!(kubelet.restarts == 0, "{image}: {}\n{}", kubelet.last_failure, kubelet.log_tail());
    kubelet.stop().map(drop)
}

/// Wraps the pod's command in `ctr run`, which passes on signals, output and the exit code.
fn in_containerd(container: &str, mut pod: Pod) -> Pod {
    let ctr = format!("ctr --namespace=k8s.io run --rm --net-host --seccomp --cgroup=/{container}");
    let mut words: Vec<String> = ctr.split(' ').map(str::to_owned).collect();
    for folder in &pod.folders {
        words.push(format!("--mount=type=bind,src={0},dst={0},options=rbind:rw", folder.display()));
    }
    words.extend(pod.environment.drain(..).map(|(name, value)| format!("--env={name}={value}")));
    pod.command = [words, vec![pod.image.clone(), container.to_owned()], pod.command].concat();
    // Probe sooner and more often, within the same budget. The suite `static-pod` keeps the real timing.
    pod.startup.failure_threshold = pod.startup.budget().div_duration_f32(TICK) as u32;
    (pod.startup.initial_delay, pod.startup.period) = (Duration::ZERO, TICK);
    pod
}
