//! Estimates how much a request adds to the database file, and checks the estimate against the quota.
//!
//! Source: etcd `server/storage/quota.go`. A rough estimate is enough to stop writes well before the disk is
//! full.

use apply::Command;
use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op};
use space::Level;

use crate::config::{Config, Maintenance};
use crate::state::shared::Files;

/// Estimated bytes per record in addition to its key and value.
const KV_OVERHEAD: u64 = 256;

const LEASE_GRANT_COST: u64 = 64;

/// Returns the estimated bytes that a command adds, or 0 for a command that the quota does not limit.
pub fn cost(command: &Command) -> u64 {
    match command {
        Command::Put(put) => put_cost(put),
        Command::Txn(txn) => txn_cost(txn),
        Command::LeaseGrant(_) => LEASE_GRANT_COST,
        _ => 0,
    }
}

fn put_cost(request: &PutRequest) -> u64 {
    KV_OVERHEAD + request.key.len() as u64 + request.value.len() as u64
}

/// Returns the cost of the more expensive branch; 0 if the transaction has no puts.
fn txn_cost(request: &TxnRequest) -> u64 {
    branch_cost(&request.success).max(branch_cost(&request.failure))
}

fn branch_cost(ops: &[RequestOp]) -> u64 {
    ops.iter().filter_map(|op| op.request.as_ref()).map(op_cost).sum()
}

fn op_cost(op: &request_op::Request) -> u64 {
    match op {
        request_op::Request::RequestPut(put) => put_cost(put),
        request_op::Request::RequestTxn(txn) => txn_cost(txn),
        request_op::Request::RequestRange(_) | request_op::Request::RequestDeleteRange(_) => 0,
    }
}

/// Returns whether a write of this cost may pass without the NOSPACE alarm. A cost of 0 always passes.
pub fn has_room(config: &Config, files: &Files, cost: u64) -> bool {
    match config.quota() {
        None => true,
        Some(_) if cost == 0 => true,
        Some(_) if config.maintenance == Maintenance::Auto => files.space.level() < Level::Full,
        Some(quota) => files.database.size().saturating_add(cost as i64) < quota,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(len: usize) -> RequestOp {
        let put = PutRequest { key: "k".into(), value: vec![0; len].into(), ..PutRequest::default() };
        RequestOp { request: Some(request_op::Request::RequestPut(put)) }
    }

    #[test]
    fn a_txn_costs_its_more_expensive_branch() {
        let nested = TxnRequest { success: vec![put(10)], failure: vec![put(30)], ..TxnRequest::default() };
        let txn = TxnRequest {
            success: vec![put(1), RequestOp { request: Some(request_op::Request::RequestTxn(nested)) }],
            failure: vec![put(2)],
            ..TxnRequest::default()
        };
        assert_eq!(txn_cost(&txn), 257 + 1 + 257 + 30);
        assert_eq!(txn_cost(&TxnRequest::default()), 0);
    }
}
