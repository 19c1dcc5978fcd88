//! Delays clients at the first start of a lone member.
//!
//! The flags of kubeadm's first member list only itself, so it founds a new cluster after it has lost its data. Its
//! earlier peers keep calling, and their calls stop it. The delay lets that happen before it serves an empty store.

use std::time::Duration;

use server::{Config, StopReason};
use tokio::sync::watch;

use crate::member_config::MemberData;
use crate::url::Url;

/// Earlier peers retry ten times a second.
const WAIT: Duration = Duration::from_secs(1);

/// Waits until the earlier peers have had time to call, or until the member stops. A member at this machine's own
/// loopback address, as in development, does not wait.
pub async fn wait(config: &Config, data: MemberData, mut stopping: watch::Receiver<Option<StopReason>>) {
    let is_local = |url: &String| {
        Url::parse(url).is_ok_and(|url| {
            url.scheme().is_unix() || matches!(url.host_port(), Some(("localhost" | "127.0.0.1" | "::1", _)))
        })
    };
    if data == MemberData::Absent
        && config.named_members.len() == 1
        && !config.initial_advertise_peer_urls.iter().all(is_local)
    {
        let _ = tokio::time::timeout(WAIT, stopping.wait_for(Option::is_some)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founder() -> Config {
        let initial_advertise_peer_urls = vec!["https://master-1:2380".to_owned()];
        Config { initial_advertise_peer_urls, ..Config::single("a", "/data".into()) }
    }

    /// Returns whether clients are let in before a peer's call stops the member, on a simulated clock.
    async fn serves_before_a_call_at(call_ms: u64, config: Config, data: MemberData) -> bool {
        let (stop, stopping) = watch::channel(None);
        let call = async {
            tokio::time::sleep(Duration::from_millis(call_ms)).await;
            stop.send_replace(Some(StopReason::Restart));
        };
        let start = async {
            wait(&config, data, stopping).await;
            stop.borrow().is_none()
        };
        tokio::join!(call, start).1
    }

    #[tokio::test(start_paused = true)]
    async fn an_emptied_first_member_serves_nobody_before_its_peers_can_call() {
        assert!(!serves_before_a_call_at(900, founder(), MemberData::Absent).await);
        assert!(serves_before_a_call_at(1100, founder(), MemberData::Absent).await);
    }

    #[tokio::test(start_paused = true)]
    async fn other_starts_are_not_delayed() {
        let one_of_two = Config { named_members: vec!["a".to_owned(), "b".to_owned()], ..founder() };
        for (config, data) in [
            (founder(), MemberData::Present),
            (one_of_two, MemberData::Absent),
            (Config::single("a", "/data".into()), MemberData::Absent),
        ] {
            assert!(serves_before_a_call_at(1, config, data).await);
        }
    }
}
