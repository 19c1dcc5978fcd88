//! Faults that destroy no synced data, and membership changes.

use std::time::Duration;

use disk::mem::{Fault, FaultPoint};
use membership::MemberId;
use server::Stage;

use super::World;
use crate::admin;
use crate::member::{Slot, url};

/// Maximum number of members created in a run, including removed ones.
const MEMBERS_EVER: usize = 9;

impl World {
    pub(super) fn inject_fault(&mut self) -> Result<(), String> {
        let running = self.running();
        let down: Vec<usize> = (0..self.slots.len())
            .filter(|&at| self.slots[at].process.is_none() && !self.slots[at].is_retired)
            .collect();
        match self.rng.index(17) {
            0 | 1 => {
                if let Some(&at) = self.rng.choose(&running) {
                    self.slots[at].crash(&self.wires, &mut self.rng);
                    self.report.crashes += 1;
                }
            }
            2 => {
                if let Some(&at) = self.rng.choose(&running) {
                    self.slots[at].end(&self.wires);
                }
            }
            3..6 => {
                if let Some(&at) = self.rng.choose(&down) {
                    self.start(at)?;
                }
            }
            6 => self.cut_off_one(),
            7 => self.cut_one_way(),
            8 | 9 => self.wires.heal(),
            10 => {
                let until = self.clock.elapsed() + Duration::from_millis(200 + self.rng.below(4_000));
                if let Some(&at) = self.rng.choose(&running) {
                    match self.rng.index(2) {
                        0 => self.slots[at].paused_until = until,
                        _ => {
                            let stages = [Stage::Log, Stage::Apply, Stage::Backend];
                            let stage = self.rng.pick(&stages);
                            self.slots[at].stalled = (stage, until);
                        }
                    }
                }
            }
            11 => {
                // A member that cannot write the marker of its repair rightly waits for the operator.
                if let Some(&at) = self.rng.choose(&running)
                    && (!self.harmed.contains_key(&at) || self.is_repairing(at))
                {
                    let points = [FaultPoint::Sync, FaultPoint::Write, FaultPoint::SyncDir];
                    let point = self.rng.pick(&points);
                    self.slots[at].disk.inject(Fault::eio(point));
                    self.slots[at].disk_fails = true;
                }
            }
            12 => self.hint(),
            13 => self.fill_or_free_disks(),
            14 => self.sicken_leader(),
            15 => self.swap_program(),
            _ => self.change_members(),
        }
        Ok(())
    }

    fn ids(&self) -> Vec<MemberId> {
        self.slots.iter().filter_map(Slot::id).collect()
    }

    fn cut_off_one(&mut self) {
        let ids = self.ids();
        let Some(&one) = self.rng.choose(&ids) else { return };
        for &other in ids.iter().filter(|other| **other != one) {
            self.wires.cut(one, other);
            self.wires.cut(other, one);
        }
        self.report.cuts += 1;
    }

    fn cut_one_way(&mut self) {
        let ids = self.ids();
        if let (Some(&from), Some(&to)) = (self.rng.choose(&ids), self.rng.choose(&ids)) {
            self.wires.cut(from, to);
            self.report.cuts += 1;
        }
    }

    /// Makes a leader lose packets, stalls its log, or cuts its link to one member.
    pub(super) fn sicken_leader(&mut self) {
        let leads = |at: &usize| self.server(*at).is_some_and(|server| server.is_leader());
        let Some(at) = self.running().into_iter().find(leads) else { return };
        let (Some(leader), Some(&other)) = (self.slots[at].id(), self.rng.choose(&self.ids())) else {
            return;
        };
        match self.rng.index(3) {
            0 => _ = self.wires.state.lock().lossy.insert(leader),
            1 => self.slots[at].stalled = (Stage::Log, self.clock.elapsed() + Duration::from_secs(3)),
            _ => {
                self.wires.cut(leader, other);
                self.wires.cut(other, leader);
            }
        }
    }

    /// Lets a stopped member start as etcd, or as Kelson again. Only its handling of notes changes.
    fn swap_program(&mut self) {
        let stopped = self.slots.iter().filter(|slot| slot.process.is_none()).filter_map(|slot| slot.last_id);
        let Some(&id) = self.rng.choose(&stopped.collect::<Vec<_>>()) else { return };
        let as_etcd = &mut self.wires.state.lock().as_etcd;
        if !as_etcd.remove(&id) {
            as_etcd.insert(id);
        }
    }

    /// Sends a random member a possibly false hint that another member's process has exited.
    fn hint(&mut self) {
        let ids = self.ids();
        if let (Some(&about), Some(&to)) = (self.rng.choose(&ids), self.rng.choose(&ids)) {
            self.wires.hint(about, to);
        }
    }

    fn change_members(&mut self) {
        let leaving = if self.rng.chance(700) { self.rng.choose(&self.ids()).copied() } else { None };
        self.add_member(leaving);
    }

    /// Begins to add a member in place of `leaving`, unless another change is in progress.
    pub(super) fn add_member(&mut self, leaving: Option<MemberId>) {
        if self.slots.len() >= MEMBERS_EVER || std::mem::replace(&mut self.orders.lock().is_busy, true) {
            return;
        }
        let number = self.slots.len();
        let orders = self.orders.clone();
        self.report.changes += 1;
        tokio::spawn(admin::replace(self.wires.clone(), number, url(number), leaving, orders));
    }
}
