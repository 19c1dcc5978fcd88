//! Small quotas and nearly full disks. After them, the cluster must disarm its alarms by itself.

use std::time::Duration;

use disk::Capacity;
use server::Server;

use super::{CONVERGENCE_LIMIT, World};
use crate::client;
use crate::history::Call;

/// The size of all values in a run with a small quota.
pub const VALUE_BYTES: usize = 1000;
/// The history that its compactions leave, which fits every quota.
pub const REVISIONS_KEPT: i64 = 80;

pub const LOW_DISK: Option<Capacity> = Some(Capacity::new(1 << 30, 1 << 18));

/// Gives every fourth seed a quota that the workload sometimes exceeds between two compactions.
pub fn draw_quota(seed: u64) -> Option<i64> {
    seed.is_multiple_of(4).then(|| (160 + 20 * (seed / 4 % 5).cast_signed()) << 10)
}

/// The states that some member has been in.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reached {
    low_disk: bool,
    alarm: bool,
    defragmentation: bool,
}

impl Reached {
    pub fn note(&mut self, server: &Server) {
        self.low_disk |= server.is_low_on_disk();
        self.alarm |= !server.alarms().is_empty();
        self.defragmentation |= server.file().is_defragmenting();
    }
}

impl World {
    pub(super) fn fill_or_free_disks(&mut self) {
        for slot in &self.slots {
            slot.disk.report_capacity(LOW_DISK.filter(|_| self.rng.chance(200)));
        }
    }

    /// Frees the disks and compacts. Fails unless all alarms and refusals then end.
    pub(super) async fn recover_space(&mut self) -> Result<(), String> {
        self.slots.iter().for_each(|slot| slot.disk.report_capacity(None));
        let deadline = self.clock.elapsed() + CONVERGENCE_LIMIT;
        while let Some(server) = self.member_short_of_space() {
            if self.clock.elapsed() > deadline {
                return Err(format!(
                    "space was freed, but these conditions remain: {:?}",
                    server.current_conditions()
                ));
            }
            let view = server.view();
            if view.compact_revision() < Some(view.revision()) {
                let call = Call::Compact { revision: view.revision().to_wire() };
                self.calls.spawn(client::call(server, call, self.recorder.clone()));
            }
            drop(view);
            self.advance_time(Duration::from_millis(50)).await;
            self.heal_and_converge().await?;
        }
        Ok(())
    }

    fn member_short_of_space(&self) -> Option<Server> {
        let is_short = |server: &&Server| {
            ["ReadOnly", "Reserve", "LowDisk"].iter().any(|kind| has_condition(server, kind))
        };
        let members = self.running().into_iter().filter(|&at| self.is_member(at));
        members.filter_map(|at| self.server(at)).find(is_short).cloned()
    }
}

pub fn has_condition(server: &Server, kind: &str) -> bool {
    server.current_conditions().iter().any(|condition| condition.r#type == kind)
}
