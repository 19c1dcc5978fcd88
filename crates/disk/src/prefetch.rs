//! Asks the processor to load mapped bytes into its cache before they are read.

const CACHE_LINE_BYTES: usize = 64;

/// Starts loading `bytes` into the processor's cache, and returns at once. It never causes a page fault, so it
/// does nothing for bytes that are still on disk.
#[inline]
pub fn prefetch_cache_lines(bytes: &[u8]) {
    bytes.iter().step_by(CACHE_LINE_BYTES).for_each(prefetch_line);
    // Unaligned bytes can reach into one more line.
    if let Some(last) = bytes.last() {
        prefetch_line(last);
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch_line(byte: &u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 processor has SSE, and a prefetch has no effect that the program can observe.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(byte).cast()) }
}

/// Stable Rust has no prefetch function for other processors.
#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn prefetch_line(_: &u8) {}
