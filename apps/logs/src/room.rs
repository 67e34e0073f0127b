//! The memory for messages that have begun to arrive, and are not answered yet.

use std::sync::Arc;

use thiserror::Error;
use tokio::sync::Semaphore;

/// The bytes of all such messages together.
pub const ROOM_BYTES: usize = 256 << 20;
/// The bytes of each message that don't count. Small messages get through while large ones fill the room.
const FREE_BYTES: usize = 64 << 10;

/// The memory that all connections share.
#[derive(Debug)]
pub struct Room(Arc<Semaphore>);

/// The part of the room that one message has. It is free again when this is dropped.
#[derive(Debug)]
pub struct Share {
    room: Arc<Semaphore>,
    bytes: usize,
}

/// There is no room for a message.
#[derive(Debug, Error)]
#[error("too many large messages are under way: send this one again later")]
pub struct Full;

impl Room {
    /// Returns an empty room.
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(ROOM_BYTES)))
    }

    /// Returns an empty share for a new message.
    pub fn share(&self) -> Share {
        let room = Arc::clone(&self.0);
        Share { room, bytes: 0 }
    }
}

impl Share {
    /// Takes more of the room. It doesn't wait: messages that each hold a part could wait for each other for ever.
    ///
    /// # Errors
    /// If the room is full.
    pub fn grow(&mut self, more: usize) -> Result<(), Full> {
        let needed = counted(self.bytes + more) - counted(self.bytes);
        let needed = needed.try_into().map_err(|_| Full)?;
        let taken = self.room.try_acquire_many(needed).map_err(|_| Full)?;
        taken.forget();
        self.bytes += more;
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.room.add_permits(counted(self.bytes));
    }
}

fn counted(bytes: usize) -> usize {
    bytes.saturating_sub(FREE_BYTES)
}
