//! Shows a damaged segment of the write-ahead log as a condition, and brings about the checkpoint that makes the
//! segment obsolete. [`crate::state::log_health`] lists all steps.

use std::sync::Arc;
use std::time::Duration;

use membership::Repair;
use tokio::time::sleep;

use crate::requests::server::Server;
use crate::state::conditions::{Condition, ConditionKind};
use crate::state::log_health::LogDamage;
use crate::state::shared::{Files, Local};

const POLL: Duration = Duration::from_millis(500);

/// The pause between two checkpoints doubles up to this limit. A checkpoint fails on a full disk.
const RETRY_MAX: Duration = Duration::from_secs(8);

pub async fn make_damage_obsolete(server: Server, local: Arc<Local>, files: Arc<Files>) {
    let health = &files.log_health;
    loop {
        let mut pause = POLL;
        local.clock.next_beat(POLL).await;
        while let Some(damage) = health.damage() {
            server.conditions().replace(ConditionKind::DamagedLog, [describe(&server, damage)]);
            if local.may_set_log_aside() {
                health.request_checkpoint();
                // A checkpoint needs an entry in the segment after the damaged one. If this fails, the next round
                // tries again.
                server.commit_nothing().await.ok();
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(2 * pause);
        }
        server.conditions().replace(ConditionKind::DamagedLog, None);
    }
}

fn describe(server: &Server, damage: LogDamage) -> Condition {
    let help = if server.config().auto_repair {
        "keep this member running: it sets the segment aside without loss once it has a leader and room for a \
         checkpoint. Check the disk with dmesg"
            .to_owned()
    } else {
        let replace = Repair::Replace { id: Some(server.member_id()), machine: server.config().machine() };
        format!(
            "this member cannot restart until the segment has been purged, and --auto-repair is off. Run etcdctl \
             snapshot save FILE now, and check the disk with dmesg. Restore that file if this is the only member; \
             otherwise {replace}"
        )
    };
    Condition::new(ConditionKind::DamagedLog, "the write-ahead log is damaged", help)
        .summarised(damage.evidence)
}
