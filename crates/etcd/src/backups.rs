//! Starts the member's backups. A backup that cannot start is a condition, and never keeps the member from serving.

use std::time::Duration;

use archive::options::Place;
use backup::{Backups, Config};
use server::{Condition, ConditionKind, Server};
use tokio::runtime::Handle;

const UNTIL_RESTART: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Returns `None` if no backup runs.
pub fn start(settings: settings::Backups, server: &Server) -> Option<Backups> {
    let settings::Backups { place, keys, snapshots, archive, mut problems } = settings;
    let place_dir = match &place {
        Some(Place::Directory(dir)) => Some(dir.clone()),
        Some(Place::Bucket(_)) | None => None,
    };
    let place = place.and_then(|place| place.open().map_err(|error| problems.push(error.to_string())).ok());
    let archive = archive.filter(|_| place.is_some());
    let config =
        Config { place, place_dir, memory_limit_bytes: api::memory_limit_bytes(), keys, snapshots, archive };
    let archives = config.archive.is_some();
    let backups = (archives || config.snapshots.is_some())
        .then(|| Backups::start(server.clone(), config, Handle::current()))
        .and_then(|started| started.map_err(|error| problems.push(format!("start a thread: {error}"))).ok());
    if !archives || backups.is_none() {
        server.keep_log_from(raft::Index::MAX);
    }
    if !problems.is_empty() {
        let help =
            "correct the setting, or remove it if it was not meant for this member, and restart the member";
        let condition =
            Condition::new(ConditionKind::Archive, "a backup is off because of its settings", help);
        server
            .conditions()
            .report(condition.about("settings").summarised(problems.join("; ")), UNTIL_RESTART);
    }
    backups
}
