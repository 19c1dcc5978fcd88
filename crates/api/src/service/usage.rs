//! Kelson's Usage service: what fills the store, and who writes it.

use bytes::Bytes;
use proto::kelsonpb::{UsageReport, UsageRequest};

use super::rpcs;
use crate::context::{OnLearner, Services};
use crate::grpc::{Call, Code, Message, Router, Status};

const SERVICE: &str = "kelsonpb.Usage";
/// As both ends of a range, this key selects all keys.
const LOWEST_KEY: &[u8] = b"\0";

pub(super) fn register(services: &Services, router: &mut Router) {
    rpcs!(services, router, SERVICE, {
        "Report" => unary(usage_report),
    });
}

impl Services {
    /// Answers from the member's last count, so it needs no quorum.
    async fn usage_report(&self, call: Call, _: UsageRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Served)?;
        let server = self.server_for(&call).await?;
        server.may_read(LOWEST_KEY, &Bytes::from_static(LOWEST_KEY))?;
        server.update_usage().await;
        server.update_sizes().await;
        let report = server.usage().ok_or_else(|| {
            Status::new(Code::Unavailable, "the member has just started, and is still counting its keys")
        })?;
        Ok(self.charged(Message::encode(&UsageReport {
            header: Some(self.header(report.revision).to_proto()),
            db_size_bytes: server.file().size(),
            db_size_in_use_bytes: server.file().size_in_use(),
            quota_bytes: server.config().quota().unwrap_or_default(),
            growth_seconds: server.growth_span(&report).as_secs() as i64,
            ..report.details.clone()
        })))
    }
}
