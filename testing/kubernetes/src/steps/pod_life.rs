//! Records the writes of pods from their creation to their deletion, which the benchmark's row `nodes` imitates.
//!
//! A real kubelet reports two statuses more than a fake node: that the containers are being created, and that they have ended.

use std::collections::BTreeMap;
use std::process::Command;

use base64::Engine;
use serde_json::Value;
use support::failure::Outcome;
use support::log::Capture;
use support::process::Process;

use crate::bench::{Bench, SOON};
use crate::wait;

const PODS: &str = "/registry/pods/shop/";
/// Create, bind, running; marked for deletion, no more grace, delete.
const WRITES_PER_LIFE: usize = 6;
/// The last scaling of the deployment deletes this many pods.
const LIVES_MIN: usize = 20;

/// A watch of the pods.
pub struct Recording(Process);

impl Recording {
    pub fn start(bench: &Bench) -> Outcome<Recording> {
        let member = &bench.etcd.member;
        let mut watch = Command::new(&member.programs.etcdctl);
        bench.etcd.point_etcdctl(watch.args(["watch", "--prefix", PODS, "-w", "json"]));
        Process::start("etcdctl watch", &mut watch, &member.dir.join("pod-writes.json"), Capture::Append)
            .map(Recording)
    }

    pub fn check(self, bench: &mut Bench) -> Outcome {
        bench.transcript.step("The writes of a pod's life");
        let lives = wait::until("the deletion of the pods", SOON, || {
            let lives = lives(&self.0.log.current_run());
            if lives.len() >= LIVES_MIN { Ok(lives) } else { Err(format!("{} pods", lives.len())) }
        })?;
        let events = bench.etcd.stored("/registry/events/shop/")?;
        let events_of = |pod: &String| events.keys().filter(|key| key.contains(&format!("/{pod}."))).count();
        let about_pods: usize = lives.keys().map(events_of).sum();
        let mut writes: Vec<usize> = lives.into_values().collect();
        writes.sort_unstable();
        bench.transcript.remark(&format!(
            "writes: {writes:?}; events: {} in all, {about_pods} about these pods",
            events.len()
        ));
        let usual = writes[writes.len() / 2].to_string();
        bench.transcript.check_equal("the usual number of writes", &usual, &WRITES_PER_LIFE.to_string());
        Ok(())
    }
}

/// Returns the number of writes of each pod that was created and deleted.
fn lives(responses: &str) -> BTreeMap<String, usize> {
    let (mut living, mut ended) = (BTreeMap::new(), BTreeMap::new());
    for response in responses.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        for event in response["Events"].as_array().into_iter().flatten() {
            let key = base64::engine::general_purpose::STANDARD
                .decode(event["kv"]["key"].as_str().unwrap_or_default());
            let pod = String::from_utf8_lossy(&key.unwrap_or_default()).replace(PODS, "");
            match event["kv"]["version"].as_u64() {
                Some(version) => _ = living.insert(pod, version as usize),
                None => ended.extend(living.remove_entry(&pod).map(|(pod, puts)| (pod, puts + 1))),
            }
        }
    }
    ended
}
