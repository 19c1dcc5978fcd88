//! Keeps work of unbounded size off the runtime's threads, which all clients share.

use tokio::task::spawn_blocking;

use crate::error::Error;

/// A thread of the runtime copies, checks or encodes at most this many keys or ids at a time, which takes under a millisecond.
pub const INLINE_ITEMS_MAX: usize = 4096;
/// A thread of the runtime copies at most this many bytes at a time. With the default request size limit, any
/// single record is smaller.
pub const INLINE_BYTES_MAX: usize = 4 << 20;

/// Runs `work` on a blocking thread if `is_long`, and otherwise at once on this thread.
pub async fn offload_if<T: Send + 'static>(
    is_long: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    if !is_long {
        return Ok(work());
    }
    spawn_blocking(work).await.map_err(|_| Error::Stopped)
}

/// Returns whether these pieces are too many or too large for a thread of the runtime. Stops iterating at the
/// first limit that is exceeded.
pub fn is_bulky<'a>(pieces: impl IntoIterator<Item = &'a bytes::Bytes>) -> bool {
    let mut bytes = 0;
    pieces.into_iter().enumerate().any(|(count, piece)| {
        bytes += piece.len();
        count >= INLINE_ITEMS_MAX || bytes > INLINE_BYTES_MAX
    })
}

#[cfg(test)]
mod tests {
    use std::iter::{repeat, repeat_n};
    use std::thread;

    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn only_long_work_changes_threads() {
        let here = thread::current().id();
        assert_eq!(offload_if(false, || thread::current().id()).await, Ok(here));
        assert_ne!(offload_if(true, || thread::current().id()).await, Ok(here));
    }

    #[test]
    fn pieces_are_bulky_by_count_or_by_size() {
        let (empty, large) = (Bytes::new(), Bytes::from(vec![0; INLINE_BYTES_MAX / 2]));
        assert!(!is_bulky(repeat_n(&empty, INLINE_ITEMS_MAX)) && !is_bulky(repeat_n(&large, 2)));
        assert!(is_bulky(repeat(&empty)) && is_bulky(repeat_n(&large, 3)));
    }
}
