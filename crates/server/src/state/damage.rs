//! What a running member knows about damage in its database file.
//!
//! A read that meets a bad page only raises a suspicion. The scrubber then reads the file again, and either
//! corrects the page or confirms the damage. Confirmed damage starts a repair from the other members.

use crate::state::shared::Local;

/// The state of the database file. The texts say where the damage is, and name no key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FileHealth {
    #[default]
    Sound,
    Suspect(String),
    Damaged(String),
}

impl FileHealth {
    /// Returns the page that a suspicion names, as in `corrupt database: page 7: …`.
    pub fn suspected_page(&self) -> Option<u64> {
        let FileHealth::Suspect(evidence) = self else { return None };
        evidence.split("page ").find_map(|rest| rest.split_once(':')?.0.parse().ok())
    }
}

impl Local {
    /// Reports a page that failed its check. Does nothing if damage is already suspected or confirmed.
    pub fn suspect_damage(&self, evidence: String) {
        let is_new = self.file_health.send_if_modified(|health| {
            let is_new = *health == FileHealth::Sound;
            if is_new {
                tracing::error!(error = evidence, "found a damaged page in the database file");
                *health = FileHealth::Suspect(evidence);
            }
            is_new
        });
        if is_new {
            self.suspicion_bell.ring();
        }
    }

    /// Ends confirmed damage, because a snapshot has replaced the file. A suspicion is left to the scrubber.
    pub fn forget_damage(&self) {
        self.file_health.send_if_modified(|health| {
            let was_damaged = matches!(health, FileHealth::Damaged(_));
            if was_damaged {
                tracing::info!("a snapshot has replaced the damaged database file");
                *health = FileHealth::Sound;
            }
            was_damaged
        });
    }
}
