//! Thins out the warnings that peers and clients cause by retrying, often ten times a second. They would push the
//! line that names the cause out of sight.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Level;
use super::line::Record;

/// Each of these is logged once per [`PAUSE`] for each peer and error.
const MESSAGES: [&str; 11] = [
    "failed to find remote peer in cluster",
    "failed to reach the peer URL; its version is not known",
    "failed version compatibility check",
    "ignored streaming request; ID mismatch",
    "prober found high clock drift",
    "prober found high latency",
    "refused a list because other responses hold the memory budget",
    "rejected connection on peer endpoint",
    "rejected stream from remote peer because it was removed",
    "request cluster ID mismatch",
    "failed to open a stream of a peer",
];
/// These are thinned out in the same way, but only while a condition explains them.
const SYMPTOMS: &[&str] = &[
    "/health error",
    "Health check error",
    "a linearizable read failed",
    "apply request took too long",
    "failed to apply request",
    "failed to publish local member to cluster through raft",
    "failed to revoke lease",
    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk",
    "message exceeded backend quota; raising alarm",
    "rejected connection on client endpoint",
    "request stats",
    "serving /health false due to an alarm",
    "serving /health false; Range fails",
    "serving /health false; no leader",
    "slow fdatasync",
    "timed out waiting for read index response (local node might have slow network)",
    "waiting for ReadIndex response took too long, retrying",
];
const PAUSE: Duration = Duration::from_secs(30);

/// Limit on the remembered warnings. Further ones are not thinned out here, only sampled.
const REMEMBERED_MAX: usize = 256;
const KEY_CHARS_MAX: usize = 512;

#[derive(Default)]
pub struct Retries {
    last_logged: Mutex<HashMap<String, Instant>>,
}

impl Retries {
    /// Returns whether to log the record. `are_failures_explained` is whether a condition makes requests fail now.
    pub fn admits(&self, record: &Record<'_>, are_failures_explained: bool, now: Instant) -> bool {
        let is_explained =
            are_failures_explained && record.level >= Level::Warn && SYMPTOMS.contains(&record.message);
        if !is_explained && !MESSAGES.contains(&record.message) {
            return true;
        }
        let mut last_logged = self.last_logged.lock();
        last_logged.retain(|_, logged| now < *logged + PAUSE);
        let key = key(record);
        let is_new = !last_logged.contains_key(&key);
        if is_new && last_logged.len() < REMEMBERED_MAX {
            last_logged.insert(key, now);
        }
        is_new
    }
}

/// Returns the parts of a record that stay the same from one retry to the next.
fn key(record: &Record<'_>) -> String {
    let mut key = record.message.to_owned();
    for (name, value) in record.fields {
        let text = value.as_str().unwrap_or_default();
        match name.as_str() {
            // An error may contain the time or a port.
            "error" => key.extend(text.chars().filter(|c| !c.is_ascii_digit())),
            "remote-addr" => key += text.rsplit_once(':').map_or(text, |(host, _)| host),
            name if name.starts_with("remote-") => key += text,
            _ => {}
        }
    }
    key.chars().take(KEY_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logging::line::Caller;

    #[test]
    fn symptoms_are_thinned_out_only_while_their_cause_holds() {
        let (retries, start) = (Retries::default(), Instant::now());
        let logged_of_three = |message, is_explained| {
            let caller = Caller { file: file!(), line: line!() };
            let record = Record { level: Level::Warn, logger: None, caller, message, fields: &[] };
            (0..3).filter(|_| retries.admits(&record, is_explained, start)).count()
        };
        assert_eq!(
            [false, true, true, false].map(|holds| logged_of_three("request stats", holds)),
            [3, 1, 0, 3]
        );
        assert_eq!(logged_of_three("another line", true), 3);
    }

    #[test]
    fn a_retry_is_logged_again_after_30_seconds_or_with_another_peer_or_error() {
        let (retries, start) = (Retries::default(), Instant::now());
        for (secs, side, address, error, is_logged) in [
            (0, "peer", "10.0.0.1:4001", "expired at 12:00", true),
            (29, "peer", "10.0.0.1:4002", "expired at 12:01", false),
            (29, "peer", "10.0.0.2:4002", "expired at 12:01", true),
            (29, "peer", "10.0.0.1:4003", "unknown authority", true),
            (30, "peer", "10.0.0.1:4004", "expired at 12:02", true),
            (30, "client", "10.0.0.1:4005", "expired", true),
            (30, "client", "10.0.0.1:4005", "expired", true),
        ] {
            let record = Record {
                level: Level::Warn,
                logger: None,
                caller: Caller { file: file!(), line: line!() },
                message: &format!("rejected connection on {side} endpoint"),
                fields: &[("remote-addr".to_owned(), address.into()), ("error".to_owned(), error.into())],
            };
            assert_eq!(
                retries.admits(&record, false, start + Duration::from_secs(secs)),
                is_logged,
                "{address} {error}"
            );
        }
    }
}
