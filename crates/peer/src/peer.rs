//! One peer: its URLs, its outgoing channels and its connection status.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use links::Packets;
use membership::MemberId;
use parking_lot::Mutex;
use raft::{Message, MessageType};
use server::Note;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::activity::{Activity, Contact};
use crate::codec::note;
use crate::local::Local;
use crate::meter::Meter;
use crate::metrics::UNKNOWN_LABEL;
use crate::outlet::{Enqueued, Outlet};
use crate::stream_kind::StreamKind;

/// Capacity of the pipeline's queue. Further messages are dropped, and the peer is reported unreachable.
/// Source: etcd `server/etcdserver/api/rafthttp/pipeline.go`.
const PIPELINE_QUEUE: usize = 64;

/// The shortest time between two examinations of a remote, which calls about twenty times a second.
const EXAMINATION_PAUSE: Duration = Duration::from_secs(1);

/// Whether a peer is in this member's view of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Known,
    /// An unknown sender, probably a new member that this lagging member has not learned of. It gets
    /// responses through the pipeline, so that it can help this member catch up. It gets no streams or
    /// probes.
    Remote,
}

/// Another member.
pub struct Peer {
    pub id: MemberId,
    standing: Mutex<Standing>,
    urls: Mutex<Vec<String>>,
    /// Index of the URL to try first, modulo the number of URLs.
    preferred: AtomicUsize,
    message_stream: Slot,
    append_stream: Slot,
    /// The meters of the outgoing streams. Each ends with its stream.
    meters: Mutex<Vec<Weak<Meter>>>,
    pipeline: mpsc::Sender<Message>,
    pipeline_inbox: Mutex<Option<mpsc::Receiver<Message>>>,
    activity: Mutex<Activity>,
    /// Time of the last request from a remote. Used for eviction.
    last_seen: Mutex<Instant>,
    last_examined: Mutex<Option<Instant>>,
    /// Whether the peer answered the last request for a stream by saying that it does not know this member.
    disowns_us: AtomicBool,
    has_readers: AtomicBool,
    is_stopped: AtomicBool,
    tasks: Mutex<JoinSet<()>>,
}

/// The outgoing stream of one kind, if the peer has opened it.
type Slot = Mutex<Option<Arc<Outlet>>>;

impl Peer {
    pub fn new(id: MemberId, standing: Standing, urls: Vec<String>) -> Peer {
        let (pipeline, inbox) = mpsc::channel(PIPELINE_QUEUE);
        Peer {
            id,
            standing: Mutex::new(standing),
            urls: Mutex::new(urls),
            preferred: AtomicUsize::new(0),
            message_stream: Slot::default(),
            append_stream: Slot::default(),
            meters: Mutex::default(),
            pipeline,
            pipeline_inbox: Mutex::new(Some(inbox)),
            activity: Mutex::default(),
            last_seen: Mutex::new(Instant::now()),
            last_examined: Mutex::new(None),
            disowns_us: AtomicBool::new(false),
            has_readers: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            tasks: Mutex::default(),
        }
    }

    /// Turns a remote into a known member and keeps its queued messages. The caller must start its readers.
    pub fn make_known(&self) {
        *self.standing.lock() = Standing::Known;
    }

    /// Returns the receiving end of the pipeline's queue on the first call, and `None` afterwards.
    pub fn take_pipeline_inbox(&self) -> Option<mpsc::Receiver<Message>> {
        self.pipeline_inbox.lock().take()
    }

    /// Returns true on the first call after the peer became known. The caller must then start its readers.
    pub fn claim_readers(&self) -> bool {
        self.is_known() && !self.has_readers.swap(true, Ordering::SeqCst)
    }

    fn is_known(&self) -> bool {
        *self.standing.lock() == Standing::Known
    }

    /// Returns the peer's metric label. All remotes share one.
    pub fn label(&self) -> String {
        if self.is_known() { self.id.to_string() } else { UNKNOWN_LABEL.to_owned() }
    }

    /// Aborts the peer's tasks and closes its streams.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.tasks.lock().abort_all();
        for slot in [&self.message_stream, &self.append_stream] {
            if let Some(stream) = slot.lock().take() {
                stream.close();
            }
        }
    }

    pub fn mark_seen(&self) {
        *self.last_seen.lock() = Instant::now();
    }

    pub fn last_seen(&self) -> Instant {
        *self.last_seen.lock()
    }

    /// Returns true at most once per [`EXAMINATION_PAUSE`].
    pub fn claim_examination(&self) -> bool {
        let mut last = self.last_examined.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= EXAMINATION_PAUSE);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    pub fn disowns_us(&self) -> bool {
        self.disowns_us.load(Ordering::Relaxed)
    }

    pub fn set_disowns_us(&self, disowns_us: bool) {
        self.disowns_us.store(disowns_us, Ordering::Relaxed);
    }

    pub fn set_urls(&self, urls: &[String]) {
        let mut known = self.urls.lock();
        if known.as_slice() != urls {
            *known = urls.to_vec();
            self.preferred.store(0, Ordering::Relaxed);
        }
    }

    /// Returns the URL to try next, or `None` if the peer has no URL.
    pub fn url(&self) -> Option<String> {
        let urls = self.urls.lock();
        let at = self.preferred.load(Ordering::Relaxed);
        urls.get(at % urls.len().max(1)).cloned()
    }

    pub fn urls(&self) -> Vec<String> {
        self.urls.lock().clone()
    }

    pub fn url_count(&self) -> usize {
        self.urls.lock().len()
    }

    /// Switches to the next URL after `url` failed, unless another task has already switched.
    pub fn rotate_url(&self, url: &str) {
        if self.url().as_deref() == Some(url) {
            self.preferred.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Queues a message on the first open channel: the append stream (appends only), the message stream, or
    /// the pipeline. Never blocks. Call [`Peer::try_flush`] after the last message of a batch.
    pub fn enqueue(&self, message: Message) -> Enqueued {
        let message = match message.kind {
            MessageType::App => match enqueue_on(&self.append_stream, message) {
                Ok(sent) => return sent,
                Err(message) => message,
            },
            _ => message,
        };
        let message = match enqueue_on(&self.message_stream, message) {
            Ok(sent) => return sent,
            Err(message) => message,
        };
        match self.pipeline.try_send(message) {
            Ok(()) => Enqueued::Queued,
            Err(_) => Enqueued::Dropped,
        }
    }

    /// Queues a note on the message stream. Drops it if that stream is closed or full.
    pub fn enqueue_note(&self, note: Note) {
        enqueue_on(&self.message_stream, note::wrap(note)).ok();
    }

    pub fn has_message_stream(&self) -> bool {
        self.message_stream.lock().is_some()
    }

    pub fn add_meter(&self, meter: &Arc<Meter>) {
        let mut meters = self.meters.lock();
        meters.retain(|meter| meter.strong_count() > 0);
        meters.push(Arc::downgrade(meter));
    }

    /// Returns the packets of the outgoing streams since the last call.
    pub fn take_packets(&self) -> Packets {
        let meters = self.meters.lock();
        meters
            .iter()
            .filter_map(Weak::upgrade)
            .map(|meter| meter.take())
            .fold(Packets::default(), Packets::plus)
    }

    /// Returns true if [`Peer::enqueue`] would accept a message, other than an append, with a payload of
    /// `bytes`.
    pub fn has_room(&self, bytes: u64) -> bool {
        match self.message_stream.lock().as_ref() {
            Some(stream) => stream.has_room(bytes),
            None => self.pipeline.capacity() > 0,
        }
    }

    /// Starts writing the queued messages of both streams. Never blocks.
    pub fn try_flush(&self) {
        for slot in [&self.append_stream, &self.message_stream] {
            let stream = slot.lock().clone();
            if let Some(stream) = stream {
                stream.try_flush();
            }
        }
    }

    /// Installs a stream that the peer has opened, and closes the previous one of that kind.
    pub fn attach(&self, kind: StreamKind, stream: Arc<Outlet>) {
        let older = self.slot(kind).lock().replace(stream.clone());
        if let Some(older) = older {
            older.close();
        }
        // If `stop` ran after the caller looked this peer up, it missed the new stream.
        if self.is_stopped.load(Ordering::SeqCst) {
            stream.close();
        }
    }

    /// Forgets a stream that has ended. Returns false if a newer stream has replaced it.
    pub fn detach(&self, kind: StreamKind, stream: &Arc<Outlet>) -> bool {
        self.slot(kind).lock().take_if(|attached| Arc::ptr_eq(attached, stream)).is_some()
    }

    fn slot(&self, kind: StreamKind) -> &Slot {
        match kind {
            StreamKind::Message => &self.message_stream,
            StreamKind::Append => &self.append_stream,
        }
    }

    /// Spawns a task that is aborted when this peer is stopped.
    pub fn spawn(&self, local: &Local, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task, &local.runtime);
    }

    /// Records a contact, and reports it if the peer becomes active or inactive.
    pub fn record(&self, local: &Local, contact: Contact<'_>) {
        // An unknown sender must not create metric series.
        let is_unknown = contact == Contact::MessageAccepted && !self.is_known();
        if is_unknown || self.is_stopped.load(Ordering::SeqCst) {
            return;
        }
        let mut activity = self.activity.lock();
        let was_active = activity.since().is_some();
        activity.record(contact);
        let is_active = activity.since().is_some();
        drop(activity);
        match (was_active, is_active, contact) {
            (false, true, _) => local.report_active(self.id),
            (true, false, Contact::StreamBroke { error } | Contact::AttemptFailed { error }) => {
                local.report_inactive(self.id, error)
            }
            _ => {}
        }
    }

    pub fn active_for(&self) -> Option<Duration> {
        self.activity.lock().since().map(|since| since.elapsed())
    }
}

/// Queues a message on the slot's stream. Returns the message as the error if no stream is open.
#[expect(clippy::result_large_err, reason = "the message goes on to the next channel")]
fn enqueue_on(slot: &Slot, message: Message) -> Result<Enqueued, Message> {
    match slot.lock().as_ref() {
        Some(stream) => stream.enqueue(message),
        None => Err(message),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use prometheus::Counter;
    use tokio::io::DuplexStream;

    use super::*;
    use crate::codec::message::MessageEncoder;
    use crate::outlet::{self, Framing};

    fn peer() -> Peer {
        Peer::new(MemberId(1), Standing::Known, vec!["http://a:1".to_owned(), "http://b:1".to_owned()])
    }

    fn message(kind: MessageType) -> Message {
        Message::new(kind, 1)
    }

    /// Returns an outlet without a running task, and the receiving end of its connection.
    fn stream() -> (Arc<Outlet>, DuplexStream) {
        let (wire, far_end) = tokio::io::duplex(1024);
        let sent_bytes = Counter::new("bytes", "sent").unwrap();
        let encoder = Box::new(MessageEncoder);
        let stream = Outlet::new(Box::new(wire), BytesMut::new(), Framing::Plain, encoder, sent_bytes);
        (Arc::new(stream), far_end)
    }

    #[test]
    fn messages_use_the_first_open_channel() {
        let peer = peer();
        let mut pipeline = peer.take_pipeline_inbox().unwrap();
        assert_eq!(peer.enqueue(message(MessageType::App)), Enqueued::Queued);
        assert_eq!(pipeline.try_recv().unwrap().kind, MessageType::App);
        let (messages, _far_end) = stream();
        peer.attach(StreamKind::Message, messages.clone());
        assert_eq!(peer.enqueue(message(MessageType::App)), Enqueued::Queued);
        assert_eq!(messages.waiting(), [MessageType::App]);
        let (appends, _far_end) = stream();
        peer.attach(StreamKind::Append, appends.clone());
        peer.enqueue(message(MessageType::App));
        peer.enqueue(message(MessageType::Heartbeat));
        assert_eq!(appends.waiting(), [MessageType::App]);
        assert_eq!(messages.waiting(), [MessageType::App, MessageType::Heartbeat]);
        // A newer stream replaces the older one. Detaching the older one then has no effect.
        let (newer, _far_end) = stream();
        peer.attach(StreamKind::Append, newer.clone());
        peer.detach(StreamKind::Append, &appends);
        peer.enqueue(message(MessageType::App));
        assert_eq!(appends.waiting().len(), 1);
        assert_eq!(newer.waiting(), [MessageType::App]);
        assert_eq!(
            appends.enqueue(message(MessageType::App)).map_err(|message| message.kind),
            Err(MessageType::App)
        );
        // A closed stream is skipped.
        newer.close();
        peer.enqueue(message(MessageType::App));
        assert_eq!(messages.waiting().len(), 3);
        // A stream that is attached to a stopped peer is closed at once.
        peer.stop();
        let (late, _far_end) = stream();
        peer.attach(StreamKind::Message, late.clone());
        assert_eq!(peer.enqueue(message(MessageType::Heartbeat)), Enqueued::Queued);
        assert_eq!(late.waiting(), []);
        assert_eq!(pipeline.try_recv().unwrap().kind, MessageType::Heartbeat);
    }

    /// A proposal may already be queued for a leader that this member knows only as a remote.
    #[test]
    fn a_remote_keeps_its_queue_when_it_becomes_known() {
        let peer = Peer::new(MemberId(1), Standing::Remote, vec!["http://a:1".to_owned()]);
        let mut pipeline = peer.take_pipeline_inbox().unwrap();
        peer.enqueue(message(MessageType::Prop));
        peer.make_known();
        peer.enqueue(message(MessageType::AppResp));
        assert_eq!(pipeline.try_recv().unwrap().kind, MessageType::Prop);
        assert_eq!(pipeline.try_recv().unwrap().kind, MessageType::AppResp);
    }

    #[test]
    fn a_note_is_never_posted() {
        let peer = peer();
        peer.enqueue_note(Note::Proposal { term: raft::Term(2), data: "request".into() });
        assert!(!peer.has_message_stream() && peer.take_pipeline_inbox().unwrap().is_empty());
    }

    #[test]
    fn a_full_queue_drops() {
        let peer = peer();
        let (messages, _far_end) = stream();
        peer.attach(StreamKind::Message, messages);
        let sent = (0..=outlet::QUEUE).map(|_| peer.enqueue(message(MessageType::Heartbeat)));
        let dropped = sent.filter(|sent| *sent == Enqueued::Dropped).count();
        assert_eq!(dropped, 1);
    }

    #[test]
    fn urls_are_tried_in_turn() {
        let peer = peer();
        assert_eq!(peer.url().as_deref(), Some("http://a:1"));
        peer.rotate_url("http://a:1");
        peer.rotate_url("http://a:1");
        assert_eq!(peer.url().as_deref(), Some("http://b:1"));
        peer.set_urls(&["http://c:1".to_owned()]);
        assert_eq!(peer.url().as_deref(), Some("http://c:1"));
        peer.set_urls(&[]);
        assert_eq!(peer.url(), None);
    }
}
