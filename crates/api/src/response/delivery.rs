//! Supervises a large response until its client has taken it.
//!
//! A response is not polled while its client is not reading, so a separate task deals with slow clients:
//!
//! - Unsent records hold a read transaction open, which prevents the database file from reusing freed pages.
//!   The task copies them into memory once the budget has room. Records that exceed the whole budget stay in the file.
//!   A response that cannot be copied is registered as a pin of the file.
//! - The task discards the response if the client has stalled while another list, or the copy, waits for room.
//!   A chunk of a stream is small, so it is copied and leaves the lists' shares instead, if it can.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use server::{FilePin, Server};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::pacing::Pacing;
use super::segments::Segments;
use crate::budget::{Budget, Growth, Room};
use crate::grpc::Status;
use crate::grpc::call::Connection;
use crate::grpc::message::PieceSource;

/// The time before each attempt to copy a response's records.
const COPY_INTERVAL: Duration = Duration::from_secs(2);
/// A client that takes nothing for this long has stalled.
const STALL_TIME: Duration = Duration::from_secs(30);

/// Limits copying to one response at a time.
static COPYING: Semaphore = Semaphore::const_new(1);

/// The time at which a call last made progress. The chunks of a stream share it.
#[derive(Clone)]
pub(crate) struct Progress {
    last: Arc<Mutex<Instant>>,
    /// The client's connection and the member, to name the client in logs and conditions. `None` only in tests.
    client: Option<(Arc<Connection>, Server)>,
    is_stream: bool,
}

impl Progress {
    pub(crate) fn of(connection: &Arc<Connection>, server: &Server) -> Progress {
        Progress::new(Some((Arc::clone(connection), server.clone())))
    }

    fn new(client: Option<(Arc<Connection>, Server)>) -> Progress {
        Progress { last: Arc::new(Mutex::new(Instant::now())), client, is_stream: false }
    }

    /// Marks the call as a stream of chunks.
    pub(super) fn streaming(self) -> Progress {
        Progress { is_stream: true, ..self }
    }

    fn pin_file(&self) -> Option<FilePin> {
        self.client.as_ref().map(|(connection, server)| server.file().pins.pin(&connection.remote, "list"))
    }

    fn record(&self) {
        *self.last.lock() = Instant::now();
    }

    fn stalls_at(&self) -> Instant {
        *self.last.lock() + STALL_TIME
    }
}

pub(super) struct Unsent {
    pub(super) segments: Segments,
    /// The remaining size of the payload.
    pub(super) bytes: usize,
    /// The size of the records, sent or not, that `room` does not cover because they are in the database file.
    pub(super) file_bytes: usize,
    pub(super) room: Room,
}

impl Unsent {
    /// Takes room for a copy of the unsent records. Returns the missing bytes if there is none.
    fn reserve_copy(&mut self, growth: Growth) -> Result<(), usize> {
        let bytes = self.file_bytes.min(self.bytes);
        if !self.room.budget().could_hold(bytes) || !self.room.resize(self.room.bytes() + bytes, growth) {
            return Err(bytes);
        }
        self.file_bytes = 0;
        Ok(())
    }

    /// Takes room for a copy outside the lists' shares. Returns `false` if there is none.
    fn reserve_exempt_copy(&mut self) -> bool {
        let fits = self.room.make_exempt(self.room.bytes() + self.file_bytes.min(self.bytes));
        if fits {
            self.file_bytes = 0;
        }
        fits
    }
}

/// `None` once the response has been sent, cancelled or ended.
type SharedUnsent = Arc<Mutex<Option<Unsent>>>;

pub(super) struct Delivery {
    unsent: SharedUnsent,
    progress: Progress,
    /// `None` for a small read.
    pacing: Option<Pacing>,
    supervisor: JoinHandle<()>,
}

impl Delivery {
    /// Spawns the supervising task. Must be called inside a tokio runtime.
    pub(super) fn start(unsent: Unsent, progress: Progress) -> Delivery {
        progress.record();
        let budget = Arc::clone(unsent.room.budget());
        let pacing = (!unsent.room.is_exempt()).then(|| Pacing::new(Arc::clone(&budget)));
        let unsent = Arc::new(Mutex::new(Some(unsent)));
        let supervisor = tokio::spawn(supervise(Arc::clone(&unsent), budget, progress.clone()));
        Delivery { unsent, progress, pacing, supervisor }
    }
}

impl PieceSource for Delivery {
    fn fill(&mut self, out: &mut BytesMut) -> Result<bool, Status> {
        let mut unsent = self.unsent.lock();
        let unsent = unsent.as_mut().ok_or(server::Error::TooManyRequests)?;
        let before = out.len();
        let has_more = unsent.segments.fill(out).inspect_err(|_| {
            if let (Some(damage), Some((_, server))) = (unsent.segments.damage(), &self.progress.client) {
                server.read_error(damage.clone().into());
            }
        })?;
        unsent.bytes = unsent.bytes.saturating_sub(out.len() - before);
        Ok(has_more)
    }

    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.progress.record();
        self.pacing.as_mut().map_or(Poll::Ready(()), |pacing| pacing.poll_turn(cx))
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.supervisor.abort();
        *self.unsent.lock() = None;
    }
}

async fn supervise(unsent: SharedUnsent, budget: Arc<Budget>, progress: Progress) {
    tokio::select! {
        () = release_file(&unsent, &budget, &progress) => stalled(&progress, &budget).await,
        () = stalled(&progress, &budget) => {}
    }
    if progress.is_stream && unsent.lock().as_mut().is_some_and(Unsent::reserve_exempt_copy) {
        return copy(&unsent).await;
    }
    let Some(ended) = unsent.lock().take() else { return };
    budget.metrics.stalled.inc();
    tracing::warn!(
        "remote-addr" = progress.client.as_ref().map(|(client, _)| client.remote.as_str()),
        "held-bytes" = ended.room.bytes(),
        "ended a list because its client stopped reading and the memory budget is full"
    );
}

/// Resolves when the client has stalled and a list waits for room.
async fn stalled(progress: &Progress, budget: &Budget) {
    loop {
        sleep_until(progress.stalls_at()).await;
        budget.contended().await;
        if progress.stalls_at() <= Instant::now() {
            return;
        }
    }
}

/// Copies the unsent records into memory. Retries until there is room.
///
/// The copy for a client that still reads uses only spare room, because that response cannot be ended to free it.
async fn release_file(unsent: &SharedUnsent, budget: &Budget, progress: &Progress) {
    let (mut waiting, mut pin) = (None, None::<FilePin>);
    loop {
        let stalled_at = progress.stalls_at();
        sleep(COPY_INTERVAL).await;
        if let Some(pin) = &pin
            && progress.stalls_at() > stalled_at
        {
            pin.note_read();
        }
        let _one_at_a_time = COPYING.acquire().await;
        drop(waiting.take());
        let growth = if Instant::now() < progress.stalls_at() { Growth::IfSpare } else { Growth::IfFits };
        let Some(reserved) = unsent.lock().as_mut().map(|unsent| unsent.reserve_copy(growth)) else { return };
        if let Err(bytes) = reserved {
            waiting =
                (growth == Growth::IfFits && budget.could_hold(bytes)).then(|| budget.begin_waiting(bytes));
            pin = pin.or_else(|| progress.pin_file());
            continue;
        }
        return copy(unsent).await;
    }
}

/// Copies in steps, and lets all other tasks run between them. A low-priority thread could be preempted while it
/// holds the lock, and block a thread of the runtime.
async fn copy(unsent: &SharedUnsent) {
    while unsent.lock().as_mut().is_some_and(|unsent| unsent.segments.copy_some()) {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use mvcc::{CompactionsOnFile, KeyRange, MemorySource, RangeQuery, Record, RecordKey, RecordWriter};
    use mvcc::{FileRef, SourceError};
    use mvcc::{Revision, RevisionPair, Store};

    use super::*;
    use crate::budget::wait_deadline;
    use crate::grpc::Message;
    use crate::grpc::framing::Encoding;
    use crate::response::wire::{RangeParts, range_response};

    const MIB: usize = 1 << 20;
    /// A budget that holds a copy of all records, but no second one.
    const TIGHT_BYTES: usize = 5 * MIB;

    /// Returns a source with `len` records, starting at revision 2.
    fn file(len: u64, value_bytes: usize) -> MemorySource {
        let mut writer = RecordWriter::default();
        let value = vec![7; value_bytes];
        let record = |main: u64| {
            let at = RevisionPair { main: Revision::new(main).unwrap(), sub: 0 };
            let (key, revision) = (main.to_be_bytes(), main as i64);
            let record = Record {
                key: &key,
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                value: &value,
                lease: 0,
            };
            (RecordKey::put(at).to_bytes().to_vec(), writer.write(&record).to_vec())
        };
        MemorySource::new((2..2 + len).map(record))
    }

    /// Returns a budget, and a file with 3 MiB of records.
    fn setup(budget_bytes: usize) -> (Arc<Budget>, Arc<MemorySource>) {
        (Budget::new(Some(budget_bytes), &prometheus::Registry::new()).unwrap(), Arc::new(file(3_000, 1024)))
    }

    fn list(budget: &Arc<Budget>, file: &Arc<MemorySource>) -> Message {
        response(budget, file, Progress::new(None))
    }

    fn response(
        budget: &Arc<Budget>,
        file: &Arc<impl mvcc::RecordSource + 'static>,
        progress: Progress,
    ) -> Message {
        let restored = Store::restore(file.clone(), CompactionsOnFile::default(), &mut |_, _| {}).unwrap();
        let result = restored.store.cell().load().range(&RangeQuery::latest(KeyRange::all())).unwrap();
        let draft = range_response(result, RangeParts { header: None, more: false, count: 3_000 });
        let room = budget.try_reserve(draft.needed_bytes(Encoding::Identity)).unwrap();
        draft.deliver(room, Encoding::Identity, progress).unwrap()
    }

    async fn take_piece(message: &mut Message) -> Result<Option<bytes::Bytes>, Status> {
        std::future::poll_fn(|cx| message.poll_turn(cx)).await;
        message.next_piece()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_does_not_pin_the_database_file() {
        // The copy uses spare room in the first budget, and passes alone in the second.
        for budget_bytes in [100 * MIB, TIGHT_BYTES] {
            let (budget, file) = setup(budget_bytes);
            let mut message = list(&budget, &file);
            let mut taken = take_piece(&mut message).await.unwrap().unwrap().to_vec();
            assert_eq!(Arc::strong_count(&file), 2);
            assert!(budget.metrics.held_bytes.get() < 400_000);
            while Arc::strong_count(&file) > 1 {
                sleep(COPY_INTERVAL).await;
            }
            assert!(budget.metrics.held_bytes.get() > 3_000_000);
            // No other list waits, so the client may pause for any time.
            sleep(10 * STALL_TIME).await;
            while let Some(piece) = take_piece(&mut message).await.unwrap() {
                taken.extend(piece);
            }
            assert!(taken[5..] == list(&budget, &file).into_payload());
            assert_eq!(budget.metrics.held_bytes.get(), 0);
        }
    }

    /// A file whose pages fail every check after the lookup.
    struct Decaying(MemorySource);

    impl mvcc::RecordSource for Decaying {
        fn find(&self, key: &[u8], hint: &mut mvcc::FindHint) -> Result<Option<FileRef>, SourceError> {
            self.0.find(key, hint)
        }

        fn bytes(&self, at: FileRef) -> &[u8] {
            self.0.bytes(at)
        }

        fn recheck(&self, _: FileRef) -> Result<(), SourceError> {
            Err(SourceError::Unreadable("page 7".to_owned()))
        }

        fn scan(&self, from: &[u8], visit: &mut mvcc::Visit<'_>) -> Result<(), SourceError> {
            self.0.scan(from, visit)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_record_that_was_damaged_after_its_lookup_is_neither_sent_nor_copied() {
        let (budget, _) = setup(100 * MIB);
        for pause in [Duration::ZERO, 2 * COPY_INTERVAL] {
            let mut message = response(&budget, &Arc::new(Decaying(file(100, 1024))), Progress::new(None));
            sleep(pause).await;
            assert!(take_piece(&mut message).await.unwrap_err().message.contains("damaged"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_copy_for_a_steady_reader_leaves_room_for_other_lists() {
        let (budget, file) = setup(TIGHT_BYTES);
        let mut message = list(&budget, &file);
        for _ in 0..4 {
            take_piece(&mut message).await.unwrap();
            sleep(STALL_TIME / 2).await;
        }
        assert!(budget.try_reserve(3 * MIB).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn the_copy_of_a_short_list_does_not_block_a_list_that_exceeds_the_budget() {
        let (budget, file) = setup(100 * MIB);
        let _message = list(&budget, &file);
        while Arc::strong_count(&file) > 1 {
            sleep(COPY_INTERVAL).await;
        }
        assert!(budget.try_reserve(200 * MIB).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_that_exceeds_the_budget_is_never_copied() {
        let (budget, file) = setup(MIB);
        let message = list(&budget, &file);
        sleep(10 * STALL_TIME).await;
        assert!(budget.metrics.held_bytes.get() < 400_000);
        assert!(message.into_payload() == list(&budget, &file).into_payload());
    }

    #[tokio::test(start_paused = true)]
    async fn the_room_covers_the_record_that_is_being_sent() {
        let (budget, _) = setup(100 * MIB);
        let _message = list(&budget, &Arc::new(file(3, MIB)));
        assert_eq!(budget.metrics.held_bytes.get() as usize / MIB, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_is_ended_after_thirty_idle_seconds_while_another_waits() {
        let (budget, file) = setup(MIB);
        let mut message = list(&budget, &file);
        for _ in 0..5 {
            assert!(budget.reserve(MIB, wait_deadline(None)).await.is_err());
            take_piece(&mut message).await.unwrap();
        }
        let last_taken = Instant::now();
        sleep(Duration::from_secs(25)).await;
        let _room = budget.reserve(MIB, wait_deadline(None)).await.unwrap();
        assert_eq!(last_taken.elapsed().as_secs(), 30);
        assert_eq!((budget.metrics.stalled.get(), Arc::strong_count(&file)), (1, 1));
        assert_eq!(take_piece(&mut message).await.unwrap_err().message, "etcdserver: too many requests");
    }

    #[tokio::test(start_paused = true)]
    async fn paused_streams_make_way_and_keep_their_chunks_up_to_a_limit() {
        let (budget, file) = setup(MIB);
        let mut chunks = Vec::new();
        // Each takes 3.3 MiB of 32.
        for _ in 0..10 {
            assert_eq!(budget.metrics.stalled.get(), 0);
            chunks.push(response(&budget, &file, Progress::new(None).streaming()));
            drop(budget.reserve(MIB, None).await.unwrap());
        }
        sleep(COPY_INTERVAL).await;
        assert_eq!((budget.metrics.stalled.get(), Arc::strong_count(&file)), (1, 1));
        assert!(chunks.remove(0).into_payload() == list(&budget, &file).into_payload());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_lists_without_room_for_a_copy_do_not_pin_the_file_for_ever() {
        let (budget, file) = setup(TIGHT_BYTES);
        let _messages = [list(&budget, &file), list(&budget, &file)];
        sleep(Duration::from_secs(29)).await;
        assert_eq!(Arc::strong_count(&file), 3);
        while Arc::strong_count(&file) > 1 {
            sleep(COPY_INTERVAL).await;
        }
        assert!(budget.metrics.stalled.get() > 0);
    }
}
