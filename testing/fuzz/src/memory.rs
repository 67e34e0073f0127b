//! A limit on the memory that decoding allocates.

use std::alloc::System;

use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static GLOBAL: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Runs `decode`, and panics if it allocates more than `max_bytes` bytes in total. Memory that has
/// been freed again still counts toward the total.
pub fn with_allocation_limit<T>(max_bytes: usize, decode: impl FnOnce() -> T) -> T {
    let region = Region::new(GLOBAL);
    let decoded = decode();
    let bytes = region.change().bytes_allocated;
    assert!(
        bytes <= max_bytes,
        "{bytes} bytes were allocated, but the limit for this input is {max_bytes}"
    );
    decoded
}
