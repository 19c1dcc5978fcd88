//! Requests that validate, enable and cancel a downgrade. `tasks/cluster_version.rs` carries the downgrade out.

use apply::{Command, Outcome};
use membership::Version;
use proto::membershippb::DowngradeInfoSetRequest;

use crate::error::Error;
use crate::requests::server::Server;
use crate::state::version::downgrade_target;

impl Server {
    /// Returns whether a downgrade is in progress, after a linearizable read.
    pub async fn is_downgrading(&self) -> Result<bool, Error> {
        self.linearizable_view().await?;
        Ok(downgrade_target(&self.cluster()).is_some())
    }

    /// Checks that the cluster can be downgraded to `target` (`X.Y` or a full version). Returns the current
    /// cluster version.
    pub async fn downgrade_validate(&self, target: &str) -> Result<Version, Error> {
        self.checked_downgrade(target).await.map(|(present, _)| present)
    }

    /// Starts a downgrade to `target`. Returns the cluster version before the downgrade.
    pub async fn downgrade_enable(&self, target: &str) -> Result<Version, Error> {
        let (present, target) = self.checked_downgrade(target).await?;
        self.set_downgrade(true, target.to_string()).await?;
        Ok(present)
    }

    /// Cancels a downgrade. Compat: succeeds even if none is in progress.
    pub async fn downgrade_cancel(&self) -> Result<Version, Error> {
        self.linearizable_view().await?;
        let cluster = self.cluster();
        if downgrade_target(&cluster).is_none() {
            tracing::warn!(error = "etcdserver: no inflight downgrade job", "failed to cancel downgrade");
        }
        self.set_downgrade(false, String::new()).await?;
        self.cluster().version().ok_or(Error::ClusterVersionUnavailable)
    }

    async fn checked_downgrade(&self, target: &str) -> Result<(Version, Version), Error> {
        let target = Version::parse_loose(target).ok_or(Error::WrongDowngradeVersionFormat)?.without_patch();
        // This member may lag, so catch up before checking.
        self.linearizable_view().await?;
        let cluster = self.cluster();
        let present = cluster.version().ok_or(Error::ClusterVersionUnavailable)?;
        if !target.is_one_minor_below(present) {
            return Err(Error::InvalidDowngradeTargetVersion);
        }
        if downgrade_target(&cluster).is_some() {
            return Err(Error::DowngradeInProcess);
        }
        Ok((present, target))
    }

    async fn set_downgrade(&self, enabled: bool, ver: String) -> Result<(), Error> {
        match self.propose(Command::DowngradeInfoSet(DowngradeInfoSetRequest { enabled, ver })).await? {
            Outcome::Done => Ok(()),
            other => unreachable!("a downgrade was answered {other:?}"),
        }
    }
}
