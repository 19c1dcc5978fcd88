//! Publishes this member's name and client URLs at start.

use std::time::Duration;

use apply::Command;
use proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use tokio::time::sleep;

use crate::error::Error;
use crate::requests::server::Server;

/// Pause after a failed attempt.
const RETRY: Duration = Duration::from_millis(100);

/// Proposes this member's name and client URLs, retrying until they are applied or the member stops.
pub async fn publish(server: Server) {
    let config = server.config();
    let member_id = server.member_id();
    let local_member_attributes =
        format!("{{Name:{} ClientURLs:[{}]}}", config.name, config.advertise_client_urls.join(" "));
    loop {
        let request = ClusterMemberAttrSetRequest {
            member_id: member_id.0,
            member_attributes: Some(Attributes {
                name: config.name.clone(),
                client_urls: config.advertise_client_urls.clone(),
            }),
        };
        match server.propose(Command::MemberAttrSet(request)).await {
            Ok(_) => {
                tracing::info!(
                    local_member_id = %member_id,
                    cluster_id = %server.cluster_id(),
                    publish_timeout = ?config.request_timeout(),
                    local_member_attributes,
                    "published local member to cluster through raft"
                );
                return;
            }
            Err(Error::Stopped) => return,
            Err(error) => {
                tracing::warn!(
                    %error,
                    local_member_id = %member_id,
                    local_member_attributes,
                    publish_timeout = ?config.request_timeout(),
                    "failed to publish local member to cluster through raft"
                );
                sleep(RETRY).await;
            }
        }
    }
}
