//! Runs a cluster without random faults, for tests that script their own.

use std::time::Duration;

use server::{Server, Stage};

use super::World;

/// A cluster, and the time that passes in each step.
pub struct Script(pub World, pub Duration);

impl Script {
    pub fn server(&self, at: usize) -> Server {
        self.0.server(at).unwrap().clone()
    }

    /// Runs the tasks, delivers the messages that are due, and gives each stage a turn.
    pub async fn step(&mut self) {
        self.0.advance_time(self.1).await;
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
}
