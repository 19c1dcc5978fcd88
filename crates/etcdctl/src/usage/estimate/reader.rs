//! Reads at one revision, and pauses between the reads so that the server spends little time on them.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use client::Error;
use prost::Message;
use proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use proto::mvccpb::KeyValue;
use tokio::time::{Instant, sleep, sleep_until};

use super::census::KeyRange;
use super::{Estimate, KIB_COST};

/// The server works on the reads for one part in this many of the time.
const DUTY_DIVISOR: u32 = 20;

/// The server's CPU time for the cheapest read. The clock cannot tell it from the time in the network.
const CALL_COST: Duration = Duration::from_micros(500);

/// A call that takes longer has probably been stalled, and did not keep the server busy.
const COST_MAX: Duration = Duration::from_secs(3);

/// Unused time of this length is credited, so that a small store is read without a pause.
const CREDIT: Duration = Duration::from_secs(6);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub struct Reader<'e> {
    estimate: &'e Estimate,
    /// The header that named the revision to read at.
    pinned: Option<ResponseHeader>,
    has_moved: bool,
    /// The duration of the fastest call, which stands for the time in the network.
    fastest: Duration,
    next_call: Instant,
}

impl Reader<'_> {
    pub fn new(estimate: &Estimate) -> Reader<'_> {
        Reader { estimate, pinned: None, has_moved: false, fastest: Duration::MAX, next_call: credited_now() }
    }

    pub fn header(&self) -> ResponseHeader {
        self.pinned.unwrap_or_default()
    }

    /// Returns whether the reads have used more than one revision.
    pub fn has_moved(&self) -> bool {
        self.has_moved
    }

    /// Returns the number of keys in a range, and the first `limit` of them.
    pub async fn first_keys(&mut self, range: KeyRange, limit: u64) -> (u64, Vec<Bytes>) {
        let (key, range_end) = (range.start.into(), range.end.unwrap_or(vec![0]).into());
        let request =
            RangeRequest { key, range_end, limit: limit as i64, keys_only: true, ..RangeRequest::default() };
        let response = self.read(request).await;
        (response.count.unsigned_abs(), response.kvs.into_iter().map(|kv| kv.key).collect())
    }

    pub async fn get(&mut self, key: &[u8]) -> Option<KeyValue> {
        self.read(RangeRequest { key: key.to_vec().into(), ..RangeRequest::default() }).await.kvs.pop()
    }

    /// Retries until the read succeeds, on the next server after a failure. Publishes an error that lasts.
    async fn read(&mut self, request: RangeRequest) -> RangeResponse {
        let mut failures = 0;
        loop {
            let (at, server) = self.estimate.server();
            let error = match self.attempt(&server.client, request.clone()).await {
                Ok(response) => {
                    self.estimate.findings().count_error = None;
                    return response;
                }
                Err(error) => error,
            };
            failures += 1;
            if self.estimate.is_lasting(failures) {
                self.estimate.findings().count_error = Some(server.explain(&error));
            }
            self.estimate.leave(at);
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Reads at the pinned revision or, if that is compacted or this server has not reached it, at the current one.
    async fn attempt(
        &mut self,
        client: &client::Client,
        request: RangeRequest,
    ) -> Result<RangeResponse, Error> {
        if self.pinned.is_none() {
            // Go's grpc-proxy caches serializable reads. Only a key that it has not seen gets the current revision.
            let nanos = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
            let probe = RangeRequest {
                key: format!("top-{nanos}").into(),
                count_only: true,
                ..RangeRequest::default()
            };
            self.pinned = self.call(client, probe).await?.header;
        }
        match self.call(client, RangeRequest { revision: self.header().revision, ..request.clone() }).await {
            // Go's grpc-proxy keeps the text of an error, but not its code.
            Err(error) if error.message().starts_with("etcdserver: mvcc: required revision") => {
                // A revision that is pinned first could be compacted before the read, again and again.
                let response = self.call(client, request).await?;
                (self.pinned, self.has_moved) = (response.header, true);
                Ok(response)
            }
            outcome => outcome,
        }
    }

    async fn call(&mut self, client: &client::Client, request: RangeRequest) -> Result<RangeResponse, Error> {
        sleep_until(self.next_call).await;
        let (started, is_one_key) = (Instant::now(), request.range_end.is_empty());
        let response = client.range(RangeRequest { serializable: true, ..request }).await;
        let took = started.elapsed();
        let cost = match &response {
            Ok(response) => {
                self.fastest = self.fastest.min(took);
                // The work for one key is known, and a longer duration is only waiting. A range can hide work: its
                // deleted keys are visited too, and an old server reads values that it does not send.
                match is_one_key {
                    true => KIB_COST.mul_f64(response.encoded_len() as f64 / 1024.0),
                    false => (took - self.fastest).min(COST_MAX),
                }
            }
            // A read that has timed out may have kept the server busy, unless it was never sent.
            Err(Error::DeadlineExceeded { unanswered: Some(_), .. }) => took.min(COST_MAX) / 4,
            Err(_) => Duration::ZERO,
        };
        self.next_call = self.next_call.max(credited_now()) + (cost + CALL_COST) * DUTY_DIVISOR;
        response
    }
}

fn credited_now() -> Instant {
    let now = Instant::now();
    now.checked_sub(CREDIT).unwrap_or(now)
}
