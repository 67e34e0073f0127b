//! Checks periodically that a replica can serve a read.

use std::time::Instant;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use littleraft::Replica;
use littleraft::error::ReadError;
use littleraft::raw::RawStateMachine;

use crate::diagnosis::{READ_TIMEOUT, read_barrier};

/// Starts one read per timeout.
#[derive(Default)]
pub struct Probe {
    read: Option<(Instant, LocalBoxFuture<'static, Result<(), ReadError>>)>,
    has_failed: bool,
}

impl Probe {
    /// Starts the next read if it is due.
    pub fn update<M: RawStateMachine>(&mut self, replica: &Replica<M>) {
        let is_due = |(started_at, _): &mut (Instant, _)| started_at.elapsed() >= READ_TIMEOUT;
        if let Some((_, read)) = self.read.take_if(is_due) {
            self.has_failed = !matches!(read.now_or_never(), Some(Ok(())));
        }
        self.read.get_or_insert_with(|| (Instant::now(), read_barrier(replica).boxed_local()));
    }

    /// Returns whether the last read has failed or timed out.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }
}
