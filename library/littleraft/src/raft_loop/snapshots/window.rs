//! The unanswered messages of a snapshot transfer.
//!
//! A follower stores chunks only in order, so all chunks after a lost one are resent (go-back-N).
//! The window grows only while the round-trip time stays close to its minimum, as in TCP Vegas. A
//! transfer therefore fills a long link, but builds no queue that would delay the other followers.
//! The core and the pings track only the maximum round trip, which includes that queue.

use std::collections::VecDeque;
use std::time::Duration;

use littleraft_core::Instant;
use littleraft_core::message::InstallSnapshot;

/// The maximum number of chunks in a window, which limits its memory to 8 MiB.
const CHUNKS_MAX: usize = 16;

pub(super) struct Window {
    /// Oldest first.
    in_flight: VecDeque<InFlight>,
    /// The offset of the next chunk. There is none before the first reply and after the last chunk.
    next_offset: Option<u64>,
    /// The number of bytes that the follower has stored.
    stored: u64,
    size: usize,
    round_trip_min: Option<Duration>,
}

struct InFlight {
    rpc_id: u64,
    sent_at: Instant,
    /// The offset that the reply to a chunk reports, unless a chunk was lost.
    end: Option<u64>,
    /// What the follower had stored when this was sent.
    stored: u64,
}

impl Window {
    /// Creates a window that waits for the reply to the probe with this `rpc_id`.
    pub(super) fn new(rpc_id: u64, now: Instant) -> Self {
        let probe = InFlight { rpc_id, sent_at: now, end: None, stored: 0 };
        Self {
            in_flight: [probe].into(),
            next_offset: None,
            stored: 0,
            size: 1,
            round_trip_min: None,
        }
    }

    /// Returns the offset of the next chunk, if the window has room for it.
    pub(super) fn next_offset(&self) -> Option<u64> {
        self.next_offset.filter(|_| self.in_flight.len() < self.size)
    }

    /// Returns the `rpc_id` of the newest unanswered message.
    pub(super) fn last_in_flight(&self) -> Option<u64> {
        Some(self.in_flight.back()?.rpc_id)
    }

    /// Returns whether a reply with this `rpc_id` is expected, rather than late or a duplicate.
    pub(super) fn is_awaiting(&self, rpc_id: u64) -> bool {
        self.in_flight.iter().any(|message| message.rpc_id == rpc_id)
    }

    pub(super) fn stored(&self) -> u64 {
        self.stored
    }

    pub(super) fn record_chunk(&mut self, now: Instant, chunk: &InstallSnapshot) {
        self.next_offset = (!chunk.done).then(|| chunk.end());
        self.in_flight.push_back(InFlight {
            rpc_id: chunk.rpc_id,
            sent_at: now,
            end: Some(chunk.end()),
            stored: self.stored,
        });
    }

    /// Handles the awaited reply that the follower has stored all bytes before `offset`.
    pub(super) fn handle_reply(&mut self, now: Instant, rpc_id: u64, offset: u64) {
        self.in_flight.retain(|message| message.rpc_id >= rpc_id);
        let message = self.in_flight.pop_front().expect("reply should be awaited");
        // A chunk that has overtaken another reports an outdated offset. Going back to that would
        // write the snapshot again, which may then have other bytes.
        let has_lost_data = offset < message.stored;
        self.stored = if has_lost_data { offset } else { offset.max(self.stored) };
        let round_trip = now - message.sent_at;
        let round_trip_min = self.round_trip_min.map_or(round_trip, |min| min.min(round_trip));
        self.round_trip_min = Some(round_trip_min);
        if message.end != Some(offset) {
            self.in_flight.clear();
            self.size = 1;
        } else if round_trip < 2 * round_trip_min {
            self.size = CHUNKS_MAX.min(self.size + 1);
        } else {
            self.size = 1.max(self.size - 1);
        }
        if self.in_flight.is_empty() {
            self.next_offset = Some(self.stored);
        }
    }
}

#[cfg(test)]
mod tests {
    use littleraft_core::message::Content;

    use super::*;

    const NOW: Instant = Instant::ZERO;

    fn send(window: &mut Window, rpc_id: u64, offset: u64) {
        let (base, content, data) = (Default::default(), Content::Streamed(1), vec![0; 10].into());
        window.record_chunk(
            NOW,
            &InstallSnapshot { rpc_id, base, content, offset, data, done: false },
        );
    }

    #[test]
    fn transfer_goes_back_only_if_the_follower_has_lost_data() {
        let mut window = Window::new(1, NOW);
        window.handle_reply(NOW, 1, 0);
        send(&mut window, 2, 0);
        send(&mut window, 3, 10);
        window.handle_reply(NOW, 2, 10);
        window.handle_reply(NOW, 3, 0);
        assert_eq!(window.next_offset(), Some(10));
        send(&mut window, 4, 10);
        window.handle_reply(NOW, 4, 0);
        assert_eq!(window.next_offset(), Some(0));
    }
}
