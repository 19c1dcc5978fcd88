//! Runs a cluster without random faults, for tests that script their own.

use std::time::Duration;

use bytes::Bytes;
use server::{ClusterState, Server, Stage};

use super::World;
use crate::history::{Call, Outcome};
use crate::member::Slot;
use crate::{check, client};

pub const STEP: Duration = Duration::from_millis(20);

pub const A: usize = 0;
pub const B: usize = 1;
pub const X: usize = 2;

/// A cluster, and the time that passes in each step.
pub struct Script(pub World, pub Duration);

impl Script {
    pub fn server(&self, at: usize) -> Server {
        self.0.server(at).unwrap().clone()
    }

    /// Runs the tasks, delivers the messages that are due, and gives each stage a turn.
    pub async fn step(&mut self) {
        self.0.advance_time(self.1).await;
        self.step_without_workers().await;
    }

    /// Works like [`Script::step`], but lets no time pass, and gives the background workers no turn.
    pub async fn step_without_workers(&mut self) {
        self.0.let_tasks_run().await;
        if !self.0.harmed.is_empty() {
            self.0.supervise_members().unwrap();
        }
        while self.0.wires.deliver_one() {}
        for at in self.0.running() {
            Stage::ALL.into_iter().try_for_each(|stage| self.0.turn(at, stage)).unwrap();
        }
    }

    pub async fn wait(&mut self, secs: u64) {
        let end = self.0.clock.elapsed() + Duration::from_secs(secs);
        while self.0.clock.elapsed() < end {
            self.step().await;
        }
    }

    pub async fn run<T>(&mut self, call: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = call => result,
            () = self.wait(60) => panic!("the call does not return"),
        }
    }

    /// Starts a cluster that `A` leads.
    pub async fn of(size: usize) -> Script {
        let (mut world, all) = (World::new(1), Vec::from_iter(0..size));
        world.slots = all.iter().map(|&n| Slot::new(n, &all, ClusterState::New, None)).collect();
        world.heal_and_converge().await.unwrap();
        let mut script = Script(world, STEP);
        script.wait(1).await;
        script.make_leader(A).await;
        script
    }

    /// Steps until `is_reached`. Fails after half a minute.
    pub async fn until(&mut self, is_reached: impl Fn(&Script) -> bool) {
        let end = self.0.clock.elapsed() + Duration::from_secs(30);
        while !is_reached(self) {
            assert!(self.0.clock.elapsed() < end, "no progress: {}", self.0.describe_members());
            self.step().await;
        }
    }

    pub fn leads(&self, at: usize) -> bool {
        self.0.server(at).is_some_and(|server| server.is_leader())
    }

    pub fn leader(&self) -> usize {
        (0..self.0.slots.len()).find(|&at| self.leads(at)).unwrap()
    }

    pub async fn make_leader(&mut self, at: usize) {
        if !self.leads(at) {
            self.run(self.server(self.leader()).move_leader(self.server(at).member_id())).await.unwrap();
        }
    }

    /// Cuts all links except those within each of the `groups`.
    pub fn connect(&self, groups: &[&[usize]]) {
        self.0.wires.heal();
        for (from, sender) in self.0.slots.iter().enumerate() {
            for (to, receiver) in self.0.slots.iter().enumerate() {
                if !groups.iter().any(|group| group.contains(&from) && group.contains(&to)) {
                    self.0.wires.cut(sender.last_id.unwrap(), receiver.last_id.unwrap());
                }
            }
        }
    }

    pub fn pause(&mut self, at: usize) {
        self.0.slots[at].paused_until = Duration::MAX;
    }

    pub fn resume(&mut self, at: usize) {
        self.0.slots[at].paused_until = Duration::ZERO;
    }

    pub fn stop(&mut self, at: usize) {
        self.0.slots[at].end(&self.0.wires);
    }

    pub async fn call(&mut self, at: usize, call: Call) -> Outcome {
        self.run(client::call(self.server(at), call, self.0.recorder.clone())).await;
        self.0.recorder.records.lock().last().unwrap().outcome.clone()
    }

    /// Puts a value that is unique in this test. Returns whether the put was acknowledged.
    pub async fn writes(&mut self, at: usize, value: impl Into<Bytes>) -> bool {
        let put = Call::Put { key: "k".into(), value: value.into(), lease: 0 };
        matches!(self.call(at, put).await, Outcome::Written { .. })
    }

    /// Heals everything. Checks that all members converge, and that no response was wrong.
    pub async fn heal_and_check(&mut self) {
        self.0.wires.hold(|_| false);
        self.0.wires.heal();
        for at in 0..self.0.slots.len() {
            self.resume(at);
            if self.0.server(at).is_none() {
                self.0.start(at).unwrap();
            }
        }
        self.until(|script| script.0.harmed.is_empty()).await;
        self.0.heal_and_converge().await.unwrap();
        self.0.probe().await.unwrap();
        check::check(&self.0.history, &self.0.recorder.records.lock()).unwrap();
    }
}
