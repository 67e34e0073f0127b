//! Lets small commands share an allocation, like those that a follower receives in one message.
//!
//! It is slow to free commands one by one on another thread, so the caller's thread copies each of
//! them. The Raft thread copies each one that it sends once more, because the log's cache would
//! otherwise keep its rejected neighbors in memory.

use bytes::{Bytes, BytesMut};

use crate::state_machine::encoding::SMALL_BYTES;

const BUFFER_BYTES: usize = 4 * SMALL_BYTES;

#[derive(Default)]
pub(super) struct Arena(BytesMut);

impl Arena {
    /// Returns a copy of a small payload, or a large one unchanged.
    pub(super) fn store(&mut self, payload: Bytes) -> Bytes {
        if payload.len() > SMALL_BYTES {
            return payload;
        }
        let buffer = &mut self.0;
        if buffer.capacity() < payload.len() {
            *buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        buffer.extend_from_slice(&payload);
        buffer.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_machine::encoding::Encoding;

    #[test]
    fn small_commands_share_a_buffer_until_they_are_decoded() {
        let mut arena = Arena::default();
        let [first, second] = ["a", "b"].map(|command| arena.store(command.into()));
        assert_eq!(first.as_ptr_range().end, second.as_ptr());
        let decoded = Encoding::BYTES.decode(&second).unwrap();
        assert_eq!(decoded, "b");
        assert!(decoded.is_unique());
    }
}
