//! Keeps the member's conditions up to date, so that they are logged even if no client asks for them.

use std::time::Duration;

use crate::requests::server::Server;

/// A fraction of the default election timeout, which is the shortest duration in the definition of any
/// condition.
const INTERVAL: Duration = Duration::from_millis(500);

pub async fn diagnose_periodically(server: Server) {
    loop {
        server.next_beat(INTERVAL).await;
        server.diagnose();
    }
}
