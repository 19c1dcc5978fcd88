//! The KV service: range, put, delete, txn and compaction.
//!
//! The key index is in memory, but records may be in the database file. A read of up to [`SMALL_KEYS_MAX`]
//! keys runs on the runtime's thread, where it causes few page faults. A larger read is a list, which
//! [`ListCall`] builds on another thread. Its records are then encoded piece by piece as the client reads them.

use std::sync::Arc;
use std::time::Instant;

use apply::{DeleteRangeOutcome, OpOutcome, TxnOutcome};
use mvcc::{
    Compare, CompareTarget, KeyRange, RangeQuery, RangeResult, RangeStream, Revision, SortTarget,
    StreamChunk, Txn, View, Want,
};
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};
use server::offload::{INLINE_BYTES_MAX, INLINE_ITEMS_MAX, is_bulky, offload_if};
use server::{ReadMode, Server};

use super::rpcs;
use crate::context::{OnLearner, Services};
use crate::grpc::router::Summarize;
use crate::grpc::{Call, Message, Outbound, Router, Status};
use crate::request::check;
use crate::response::delivery::Progress;
use crate::response::draft::Draft;
use crate::response::list::{ListCall, SHORT_KEYS_MAX, SMALL_KEYS_MAX, past_revision};
use crate::response::lookup_pool;
use crate::response::wire::{self, RangeParts};

const SERVICE: &str = "etcdserverpb.KV";
/// Comparing this many bytes of two values counts as one more key, because it reads one more page.
const COMPARED_BYTES_PER_KEY: usize = 4096;

pub(super) fn register(services: &Services, router: &mut Router) {
    rpcs!(services, router, SERVICE, {
        "Range" => summarized_unary(range),
        "Put" => summarized_unary(put),
        "DeleteRange" => summarized_unary(delete_range),
        "Txn" => summarized_unary(txn),
        "Compact" => summarized_unary(compact),
        "RangeStream" => server_stream(range_stream),
    });
}

fn read_mode(serializable: bool) -> ReadMode {
    if serializable { ReadMode::Serializable } else { ReadMode::Linearizable }
}

impl Services {
    async fn range(&self, call: Call, request: RangeRequest) -> Result<Message, Status> {
        let on_learner = if request.serializable { OnLearner::Served } else { OnLearner::Refused };
        self.admit_unary(&call, on_learner)?;
        check::range(&request)?;
        let begun_at = Instant::now();
        let result = self.read(&call, &request).await;
        let success = if result.is_ok() { "true" } else { "false" };
        let seconds = begun_at.elapsed().as_secs_f64();
        let metrics = &self.server.metrics().server;
        metrics.request_duration.with_label_values(&["Range", success]).observe(seconds);
        self.server.warn_when_slow(begun_at.elapsed(), "read-only range ", || {
            let size = |(message, records): &(Message, usize)| {
                format!("range_response_count:{records} size:{}", message.payload_len())
            };
            (request.summarize().content, result.as_ref().map(size).unwrap_or_default())
        });
        result.map(|(message, _)| message)
    }

    /// Returns the response to a range, and the number of its records.
    async fn read(&self, call: &Call, request: &RangeRequest) -> Result<(Message, usize), Status> {
        let view = self.server.view_for(read_mode(request.serializable)).await?;
        let server = self.server_for(call).await?;
        server.may_read(&request.key, &request.range_end)?;
        let metrics = self.server.metrics();
        metrics.mvcc.range.inc();
        let begun_at = Instant::now();
        call.connection.prefix_watchers.note_read(request, view.revision());
        let result = self.range_message(call, &server, view, request).await;
        let success = if result.is_ok() { "true" } else { "false" };
        let seconds = begun_at.elapsed().as_secs_f64();
        metrics.server.range_duration.with_label_values(&[success]).observe(seconds);
        result
    }

    async fn range_message(
        &self,
        call: &Call,
        server: &Server,
        view: Arc<View>,
        request: &RangeRequest,
    ) -> Result<(Message, usize), Status> {
        let query = apply::range_query(request);
        if keys_to_read(&view, &query) <= SMALL_KEYS_MAX {
            let (draft, records) = self.range_draft(&view, &query)?;
            if let Some(message) = self.deliver_small(call, draft)? {
                return Ok((message, records));
            }
        }
        let queries = vec![query.clone()];
        let authorize = || server.may_read(&request.key, &request.range_end);
        let read = move |services: &Services, view: &View| services.range_draft(view, &query);
        // Boxed, so that it does not enlarge the future of every small read.
        Box::pin(ListCall::new(self, call, None).build(view, queries, authorize, read)).await
    }

    fn deliver_small(&self, call: &Call, draft: Draft) -> Result<Option<Message>, Status> {
        draft.deliver_small(&self.budget, call.encoding, || Progress::of(&call.connection, &self.server))
    }

    fn range_draft(&self, view: &View, query: &RangeQuery) -> Result<(Draft, usize), Status> {
        let result = view.range(query).map_err(|error| self.server.read_error(error))?;
        let (parts, records) = (RangeParts::of(&result, self.header(result.revision)), result.records.len());
        Ok((wire::range_response(result, parts), records))
    }

    /// Runs a query of the lock and election services, outside the budget.
    pub(crate) async fn read_view(&self, view: Arc<View>, query: RangeQuery) -> Result<RangeResult, Status> {
        let keys = keys_to_read(&view, &query);
        let read = move || view.range(&query);
        let result = match keys {
            ..=SHORT_KEYS_MAX => offload_if(keys > SMALL_KEYS_MAX, read).await?,
            _ => lookup_pool::run(read).await?,
        };
        Ok(result.map_err(|error| self.server.read_error(error))?)
    }

    async fn range_stream(&self, call: Call, request: RangeRequest, out: Outbound) -> Result<(), Status> {
        self.admit_stream(&call, OnLearner::Refused)?;
        check::range_stream(&request)?;
        let mut view = self.server.view_for(read_mode(request.serializable)).await?;
        let server = self.server_for(&call).await?;
        self.server.metrics().mvcc.range.inc();
        let mut stream = RangeStream::new(apply::range_query(&request), self.max_request_bytes);
        let list = ListCall::new(self, &call, Some(&out));
        let authorize = || server.may_read(&request.key, &request.range_end);
        while let Some(query) = stream.next_query() {
            authorize()?;
            let read = move |services: &Services, view: &View| {
                let chunk = stream.next_chunk(view).map_err(|error| services.server.read_error(error))?;
                Ok((services.chunk_draft(chunk.expect("the stream had a next query")), stream))
            };
            let (message, advanced) = list.build(view, vec![query], authorize, read).await?;
            stream = advanced;
            out.send(message).await?;
            // Each chunk is read from the newest view, so that a slow client pins no old one.
            view = self.server.view();
        }
        Ok(())
    }

    fn chunk_draft(&self, chunk: StreamChunk) -> Draft {
        let parts = match chunk.last {
            None => RangeParts { header: None, more: false, count: 0 },
            Some(last) => RangeParts {
                header: Some(self.header(last.revision)),
                more: last.more,
                count: last.count as u64,
            },
        };
        wire::range_stream_response(chunk.result, parts)
    }

    async fn put(&self, call: Call, request: PutRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        check::put(&request)?;
        let server = self.server_for(&call).await?;
        let outcome = server.put(request).await?;
        server.count_for_client(outcome.revision, 1, || call.connection.client_name());
        Ok(self.charged(wire::put_response(&self.header(outcome.revision), &outcome)))
    }

    async fn delete_range(&self, call: Call, request: DeleteRangeRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        check::delete_range(&request)?;
        let outcome = self.delete_for(&call, request).await?;
        let (header, is_long) = (self.header(outcome.revision), is_bulky(&outcome.previous));
        Ok(self.charged(offload_if(is_long, move || wire::delete_range_response(&header, &outcome)).await?))
    }

    async fn txn(&self, call: Call, request: TxnRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        check::txn(&request, self.max_txn_ops)?;
        if check::is_read_only(&request) {
            return self.read_txn(&call, request).await;
        }
        let guarded_key = call.connection.prefix_watchers.guarded_key(&request);
        let (revision, outcome) = self.txn_for(&call, request).await?;
        if let Some(key) = guarded_key.filter(|_| !outcome.succeeded) {
            call.connection.prefix_watchers.note_conflict(&key, revision);
        }
        let (header, is_long) = (self.header(revision), Allowance::FULL.after(&outcome).is_none());
        Ok(self.charged(offload_if(is_long, move || wire::txn_response(&header, &outcome)).await?))
    }

    /// Deletes keys as the call's user, and counts them for its client.
    pub(crate) async fn delete_for(
        &self,
        call: &Call,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeOutcome, Status> {
        let server = self.server_for(call).await?;
        let outcome = server.delete_range(request).await?;
        server.count_for_client(outcome.revision, outcome.deleted, || call.connection.client_name());
        Ok(outcome)
    }

    /// Runs a txn as the call's user, and counts its writes for the call's client.
    pub(crate) async fn txn_for(
        &self,
        call: &Call,
        request: TxnRequest,
    ) -> Result<(Revision, TxnOutcome), Status> {
        let server = self.server_for(call).await?;
        let (revision, outcome) = server.txn(request).await?;
        server.count_for_client(revision, outcome.written_keys(), || call.connection.client_name());
        Ok((revision, outcome))
    }

    /// Serves a read-only txn from a view, without proposing it.
    async fn read_txn(&self, call: &Call, request: TxnRequest) -> Result<Message, Status> {
        let begun_at = Instant::now();
        let serializable = check::ranges(&request).all(|range| range.serializable);
        let view = self.server.view_for(read_mode(serializable)).await?;
        let server = self.server_for(call).await?;
        server.may_read_txn(&request)?;
        let sizes = (request.compare.len(), request.success.len(), request.failure.len());
        let outcome = self.read_txn_message(call, &server, view, &request).await;
        let success = if outcome.is_ok() { "true" } else { "false" };
        let seconds = begun_at.elapsed().as_secs_f64();
        let metrics = self.server.metrics();
        metrics.server.request_duration.with_label_values(&["ReadonlyTxn", success]).observe(seconds);
        self.server.warn_when_slow(begun_at.elapsed(), "read-only txn ", || {
            (format!("compare:{} success:{} failure:{}", sizes.0, sizes.1, sizes.2), String::new())
        });
        let (message, ranges) = outcome?;
        metrics.mvcc.range.inc_by(ranges as u64);
        // Compat: a txn of one operation counts as that operation only.
        if ranges > 1 {
            metrics.mvcc.txn.inc();
        }
        Ok(message)
    }

    /// Returns the response to a read-only txn, and the number of its ranges.
    async fn read_txn_message(
        &self,
        call: &Call,
        server: &Server,
        mut view: Arc<View>,
        request: &TxnRequest,
    ) -> Result<(Message, usize), Status> {
        let txn = apply::txn(request.clone());
        let queries = || check::ranges(request).map(apply::range_query);
        let compared: usize = txn.compares.iter().map(|compare| keys_to_compare(&view, compare)).sum();
        let read: usize = queries().map(|query| keys_to_read(&view, &query)).sum();
        if compared.max(read) <= SMALL_KEYS_MAX {
            let (draft, ranges) = self.read_txn_draft(&view, &txn)?;
            if let Some(message) = self.deliver_small(call, draft)? {
                return Ok((message, ranges));
            }
        }
        let queries = queries().collect();
        let authorize = || server.may_read_txn(request);
        let read = move |services: &Services, view: &View| services.read_txn_draft(view, &txn);
        let mut list = ListCall::new(self, call, None);
        if compared > SHORT_KEYS_MAX {
            drop(view);
            list = Box::pin(list.with_compare_thread()).await;
            view = self.server.view();
            authorize()?;
        }
        Box::pin(list.build(view, queries, authorize, read)).await
    }

    fn read_txn_draft(&self, view: &View, txn: &Txn) -> Result<(Draft, usize), Status> {
        let result = view.read_txn(txn).map_err(|error| self.server.read_error(error))?;
        let ranges = result.responses.len();
        Ok((wire::read_txn_response(&self.header(result.revision), result), ranges))
    }

    async fn compact(&self, call: Call, request: CompactionRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        self.server_for_admin(&call).await?.compact(request).await?;
        Ok(Message::encode(&CompactionResponse { header: Some(self.header_now().to_proto()) }))
    }
}

/// Estimates how many records or index entries the query visits, erring on the high side.
fn keys_to_read(view: &View, query: &RangeQuery) -> usize {
    if matches!(query.keys, KeyRange::One(_)) {
        return 1;
    }
    if past_revision(view, query).is_some() {
        return SMALL_KEYS_MAX + 1;
    }
    if query.want == Want::Count {
        return 1;
    }
    // Such a sort may read all of each value.
    if query.sort.target == SortTarget::Value {
        return view.count(&query.keys).saturating_mul(SMALL_KEYS_MAX);
    }
    let sorted = query.sort != mvcc::Sort::default() || query.filters != mvcc::RevisionFilters::default();
    match query.limit {
        Some(limit) if limit <= SMALL_KEYS_MAX && !sorted => limit,
        _ => view.count(&query.keys),
    }
}

/// Estimates the work of a compare, in keys.
fn keys_to_compare(view: &View, compare: &Compare) -> usize {
    let keys = if matches!(compare.keys, KeyRange::One(_)) { 1 } else { view.count(&compare.keys) };
    match &compare.target {
        CompareTarget::Value(given) => keys * (1 + given.len() / COMPARED_BYTES_PER_KEY),
        _ => keys,
    }
}

/// The part of a write's response that may still be encoded on the runtime's thread.
#[derive(Clone, Copy)]
struct Allowance {
    items: usize,
    bytes: usize,
}

impl Allowance {
    const FULL: Allowance = Allowance { items: INLINE_ITEMS_MAX, bytes: INLINE_BYTES_MAX };

    /// Subtracts the operations and records of `txn`. Returns `None` as soon as they exceed the allowance.
    fn after(mut self, txn: &TxnOutcome) -> Option<Allowance> {
        for op in &txn.responses {
            let records = match op {
                OpOutcome::Range(range) => &range.records[..],
                OpOutcome::Put(put) => put.previous.as_slice(),
                OpOutcome::DeleteRange(delete) => &delete.previous[..],
                OpOutcome::Txn(nested) => {
                    self = self.after(nested)?;
                    &[]
                }
            };
            self.items = self.items.checked_sub(1 + records.len())?;
            self.bytes = self.bytes.checked_sub(records.iter().map(|record| record.len()).sum())?;
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use apply::RangeOutcome;
    use bytes::Bytes;

    use super::*;

    #[test]
    fn the_allowance_counts_nested_operations_records_and_bytes() {
        let txn = |responses| TxnOutcome { succeeded: true, responses };
        let range = |count, len| {
            OpOutcome::Range(RangeOutcome {
                records: vec![Bytes::from(vec![0; len]); count],
                ..Default::default()
            })
        };
        let fits =
            |op: OpOutcome| Allowance::FULL.after(&txn(vec![OpOutcome::Txn(txn(vec![op; 2]))])).is_some();
        assert!(fits(range(2_000, 1_000)));
        assert!(!fits(range(2_100, 1)));
        assert!(!fits(range(3, 1 << 20)));
        assert!(!fits(OpOutcome::Txn(txn(vec![range(0, 0); 2_100]))));
    }
}
