//! Keeps the member's conditions up to date, so that they reach the log even if no client asks.

use std::time::Duration;

use crate::requests::server::Server;

/// A fraction of the default election timeout, the shortest time by which a condition is defined.
const INTERVAL: Duration = Duration::from_millis(250);

pub async fn diagnose_periodically(server: Server) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        server.diagnose();
    }
}
