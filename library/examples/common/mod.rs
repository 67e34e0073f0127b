//! The counter that the examples replicate: that of `counter.rs`, and able to answer retries.
use std::io;

use little_raft::state_machine::{Question, ResponseCodec};
use little_raft::{Bytes, Entry, StateMachine};

/// Counts commands.
#[derive(Default)]
pub struct Counter(pub u64);

impl StateMachine for Counter {
    type Response = u64;
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _entry: Entry<'_>) -> u64 {
        self.0 += 1;
        self.0
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.to_string().into_bytes())
    }
    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let count = io::read_to_string(snapshot)?;
        self.0 = count.parse().map_err(io::Error::other)?;
        Ok(())
    }
    /// Sessions store responses as bytes.
    fn response_codec() -> Option<ResponseCodec<u64>> {
        Some(ResponseCodec::new())
    }
    /// The leader answers programs outside of the group.
    fn answer(&self, _question: &Question) -> Bytes {
        self.0.to_string().into()
    }
}
