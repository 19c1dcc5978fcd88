//! Expires the checks of the database file's pages. This is no work for the backend stage, which a failing disk blocks.

use std::sync::Arc;
use std::time::Duration;

use crate::state::shared::Local;

/// A page that is damaged within this time after its check can still be served.
const VALIDITY: Duration = Duration::from_secs(1);

pub async fn expire_periodically(local: Arc<Local>) {
    loop {
        local.clock.next_beat(VALIDITY).await;
        local.page_checks.expire();
    }
}
