//! The chunks of one snapshot that were read, and that the follower has not stored yet.
//!
//! A follower stores chunks only in order, so all chunks after a lost one are resent (go-back-N).
//! The window grows only while the round-trip time stays close to its minimum, as in TCP Vegas. A
//! transfer therefore fills a long link, but builds no queue that would delay the other followers.

use std::collections::VecDeque;

use littleraft_core::message::InstallSnapshot;

use crate::snapshots::source::ChunkReader;

/// The maximum number of chunks in a window, which limits its memory to 8 MiB.
const CHUNKS_MAX: usize = 16;

pub(super) struct Window {
    pub(super) reader: ChunkReader,
    /// The follower's offset, once it has replied.
    offset: Option<u64>,
    /// Consecutive chunks from that offset. They are kept because a view cannot be read backwards.
    chunks: VecDeque<InstallSnapshot>,
    /// The number of chunks at the front that are in flight.
    sent: usize,
    /// The unanswered messages, oldest first.
    requests: VecDeque<Request>,
    size: usize,
    round_trip_min: u64,
    is_reading: bool,
}

struct Request {
    number: u64,
    sent_at: u64,
    /// The offset that the reply reports unless a chunk was lost.
    end: u64,
}

impl Window {
    pub(super) fn new(reader: ChunkReader) -> Self {
        Self {
            reader,
            offset: None,
            chunks: VecDeque::new(),
            sent: 0,
            requests: VecDeque::new(),
            size: 1,
            round_trip_min: u64::MAX,
            is_reading: false,
        }
    }

    /// Requests the next chunk if the window has room for it.
    pub(super) fn read(&mut self) {
        let may_read = !self.is_reading && self.chunks.len() < self.size;
        if let Some(offset) = self.next_offset().filter(|_| may_read) {
            self.is_reading = true;
            self.reader.read(offset);
        }
    }

    pub(super) fn add(&mut self, chunk: InstallSnapshot) {
        if self.reader.label.is_of(&chunk) {
            self.is_reading = false;
            // The follower may have reported another offset during the read.
            if self.next_offset() == Some(chunk.offset) {
                self.chunks.push_back(chunk);
            }
        }
    }

    fn next_offset(&self) -> Option<u64> {
        match self.chunks.back() {
            Some(last) => (!last.done).then(|| last.end()),
            None => self.offset,
        }
    }

    pub(super) fn can_send(&self) -> bool {
        self.sent < self.chunks.len().min(self.size)
    }

    /// Returns the next chunk, which requires [`can_send`](Self::can_send).
    pub(super) fn send(&mut self, now: u64, number: u64) -> InstallSnapshot {
        let chunk = InstallSnapshot {
            number,
            ..self.chunks[self.sent].clone()
        };
        self.sent += 1;
        self.requests.push_back(Request {
            number,
            sent_at: now,
            end: chunk.end(),
        });
        chunk
    }

    /// Returns a probe, unless nothing is outstanding. It reuses the number of the latest message,
    /// if there is one, so that only one of their replies counts.
    pub(super) fn probe(&mut self, now: u64, number: u64) -> Option<InstallSnapshot> {
        if self.offset.is_none() && self.requests.is_empty() {
            self.requests.push_back(Request {
                number,
                sent_at: now,
                end: 0,
            });
        }
        let number = self.requests.back()?.number;
        Some(InstallSnapshot {
            number,
            ..self.reader.label.chunk(0, bytes::Bytes::new(), false)
        })
    }

    /// Returns whether the message with this number is unanswered.
    pub(super) fn awaits(&self, number: u64) -> bool {
        self.requests.iter().any(|request| request.number == number)
    }

    /// Handles the reply that the follower has stored all bytes before `offset`.
    pub(super) fn stored(&mut self, now: u64, number: u64, offset: u64) {
        self.requests.retain(|request| request.number >= number);
        let request = self.requests.pop_front().expect("reply should be awaited");
        let round_trip = now - request.sent_at;
        self.round_trip_min = self.round_trip_min.min(round_trip);
        self.offset = Some(offset);
        let next = self.chunks.iter().position(|chunk| chunk.offset == offset);
        let count = self
            .chunks
            .drain(..next.unwrap_or(self.chunks.len()))
            .count();
        if offset != request.end || count == 0 {
            self.requests.clear();
            (self.sent, self.size) = (0, 1);
        } else {
            self.sent -= count;
            let has_queue = round_trip >= 2 * self.round_trip_min;
            let size = if has_queue {
                self.size - 1
            } else {
                self.size + 1
            };
            self.size = size.clamp(1, CHUNKS_MAX);
        }
    }
}
