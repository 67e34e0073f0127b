//! The message that a transport carries.

use std::io;

use bytes::Bytes;
use littleraft_core::Codec;
use littleraft_core::message::MessageClass;

/// A message from one replica to another. Its contents are private, and its encoding is
/// compatible between neighboring versions of the library.
///
/// Cloning does not copy the commands or the snapshot data that it contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message(pub(crate) Box<littleraft_core::Message>);

impl Message {
    /// Returns the encoding of this message, which has no length prefix and no checksum.
    pub fn to_bytes(&self) -> Bytes {
        self.0.to_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). The message shares the memory of
    /// `bytes`.
    ///
    /// # Errors
    /// Fails with [`InvalidData`](io::ErrorKind::InvalidData) if the input is not exactly one
    /// message that this version can read. Drop such input, which a newer peer may have sent.
    pub fn from_bytes(bytes: Bytes) -> io::Result<Self> {
        match littleraft_core::Message::from_bytes(bytes) {
            Ok(message) => Ok(message.into()),
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }

    /// Returns the delivery class, which determines the messages that this one may overtake.
    pub fn class(&self) -> MessageClass {
        self.0.class()
    }

    /// Returns the approximate encoded size in bytes, for limiting a queue.
    pub fn size(&self) -> usize {
        self.0.bytes()
    }

    /// Returns the contents, for our own transports and tests.
    #[doc(hidden)]
    pub fn contents(&self) -> &littleraft_core::Message {
        &self.0
    }

    /// Returns the contents by value.
    #[doc(hidden)]
    pub fn into_contents(self) -> littleraft_core::Message {
        *self.0
    }
}

#[doc(hidden)]
impl From<littleraft_core::Message> for Message {
    fn from(contents: littleraft_core::Message) -> Self {
        Self(Box::new(contents))
    }
}
