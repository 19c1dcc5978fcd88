//! Uses the watch hub without blocking the runtime's workers.
//!
//! Opening, changing and closing a stream take the hub's lock, which a publish holds throughout. One delete or lease
//! revoke can publish a million events.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use mvcc::watch::Stream;
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::context::Services;

/// Most publishes end within this many yields. A longer one is polled after each [`PAUSE`].
const YIELDS_MAX: usize = 16;
const PAUSE: Duration = Duration::from_millis(1);

/// A stream that is closed on another thread if that may take long.
pub(crate) struct HubStream(Option<Stream>);

impl Services {
    pub(crate) async fn open_hub_stream(&self) -> HubStream {
        self.hub_is_free().await;
        HubStream(Some(self.server.watch_hub().open_stream()))
    }

    /// Resolves when the hub's lock is free. Call this right before a method that takes it.
    pub(crate) async fn hub_is_free(&self) {
        let mut yields = 0;
        while self.server.watch_hub().is_busy() {
            if yields < YIELDS_MAX {
                yields += 1;
                yield_now().await;
            } else {
                sleep(PAUSE).await;
            }
        }
    }
}

impl Deref for HubStream {
    type Target = Stream;

    fn deref(&self) -> &Stream {
        self.0.as_ref().expect("only `drop` takes the stream")
    }
}

impl DerefMut for HubStream {
    fn deref_mut(&mut self) -> &mut Stream {
        self.0.as_mut().expect("only `drop` takes the stream")
    }
}

impl Drop for HubStream {
    fn drop(&mut self) {
        if let Some(stream) = self.0.take().filter(Stream::is_slow_to_close)
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn_blocking(move || drop(stream));
        }
    }
}
