//! Exposes this crate's decoders to `testing/fuzz`. This module requires the `fuzzing` feature and
//! is not part of the public API.

use std::io::Read;

use bytes::Bytes;
use littleraft_core::Message;
use littleraft_core::message::MessageClass;

use crate::error::Failure;
use crate::frame::{self, Frames};
use crate::hello::{Greeting, HandshakeReply};
use crate::{Options, Reason, handshake};

/// Encodes a message as a frame.
pub fn frame(message: &Message) -> Bytes {
    frame::encode(message)
}

/// Reads frames until the end of the stream and returns their payloads.
///
/// # Errors
/// Fails if a frame is invalid.
pub fn frames(source: &mut impl Read, options: &Options) -> Result<Vec<Bytes>, Reason> {
    let mut frames = Frames::new(source, options);
    std::iter::from_fn(|| frames.next().transpose()).collect()
}

/// Encodes a dialer's greeting.
pub fn greeting(endpoint: u64) -> Bytes {
    Greeting { endpoint, class: MessageClass::Urgent, address_hash: 0 }.encode()
}

/// Decodes a greeting and returns the dialer's endpoint ID.
///
/// # Errors
/// Fails if the bytes are not a valid greeting.
pub fn read_greeting(mut bytes: &[u8]) -> Result<u64, Reason> {
    let greeting = handshake::read_greeting(&mut bytes).map_err(reason)?;
    Ok(greeting.endpoint)
}

/// Encodes an acceptor's reply, which is either its endpoint ID or a rejection message.
pub fn reply(reply: Result<u64, String>) -> Bytes {
    match reply {
        Ok(endpoint) => HandshakeReply::Welcome(endpoint).encode(),
        Err(text) => HandshakeReply::Rejected(text).encode(),
    }
}

/// Decodes an acceptor's reply.
///
/// # Errors
/// Fails if the bytes are not a valid reply.
pub fn read_reply(mut bytes: &[u8]) -> Result<Result<u64, String>, Reason> {
    Ok(match handshake::read_reply(&mut bytes).map_err(reason)? {
        HandshakeReply::Welcome(endpoint) => Ok(endpoint),
        HandshakeReply::Rejected(text) => Err(text),
    })
}

fn reason(failure: Failure) -> Reason {
    match failure {
        Failure::Io(_) => Reason::Unfinished,
        Failure::Rejected(reason) => reason,
    }
}
