//! Keeps transactions out of the log that members of etcd 3.6 and older would apply differently.
//!
//! Compat: such a member drops the top-level ranges of a transaction that it did not propose, before any
//! check (etcd 3.6 `server/etcdserver/server.go`, `removeNeedlessRangeReqs`). If one of those ranges makes
//! the transaction fail, the old member applies the writes while all other members reject them, and the
//! cluster diverges for good. docs/mixed-clusters.md lists the cases that this check cannot prevent.

use membership::Version;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};

use crate::error::Error;
use crate::requests::server::Server;

/// The first release in which every member checks the ranges of a transaction that it did not propose.
const RANGES_ARE_CHECKED: Version = Version::new(3, 7);

impl Server {
    /// Rejects a writing transaction with a range that would fail, while the cluster may have old members.
    pub(crate) async fn check_txn_for_old_members(&self, txn: &TxnRequest) -> Result<(), Error> {
        if self.shared.consensus.cluster.load().version() >= Some(RANGES_ARE_CHECKED) {
            return Ok(());
        }
        // Both branches count, because the compares may come out differently when the transaction is applied.
        let branches = [&txn.success[..], &txn.failure[..]];
        let may_read = || {
            branches
                .into_iter()
                .flat_map(ranges)
                .try_for_each(|range| self.may_read(&range.key, &range.range_end))
        };
        let writing = branches.into_iter().filter(|branch| ranges(branch).count() < branch.len());
        let at_revisions: Vec<_> = writing.flat_map(ranges).filter(|range| range.revision != 0).collect();
        // A JWT can be newer than the permissions that this member has applied.
        let knows_permissions = self.caller.auth_revision <= self.shared.accounts.auth.load().revision();
        if at_revisions.is_empty() && knows_permissions && may_read().is_ok() {
            return Ok(());
        }
        // This member may lag, and must not reject a revision or a permission that it has yet to apply.
        let view = self.linearizable_view().await?;
        may_read()?;
        let check = |range| view.check_in_txn(apply::range_query(range).at);
        at_revisions.into_iter().try_for_each(check).map_err(|error| self.read_error(error))
    }
}

fn ranges(branch: &[RequestOp]) -> impl Iterator<Item = &RangeRequest> {
    branch.iter().filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    })
}
