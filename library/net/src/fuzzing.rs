//! Exposes this crate's decoders to `testing/fuzz`. This module requires the `fuzzing` feature and
//! is not part of the public API.

use std::io::Read;

use bytes::Bytes;
use littleraft_core::Message;
use littleraft_core::message::MessageClass;

use crate::frame::{self, End, Frames};
use crate::hello::{
    Greeting, HEAD_BYTES, HandshakeReply, answer_head, check_body, check_version, greeting_head,
};
use crate::{Options, Reason};

/// Encodes a message as a frame.
pub fn frame(message: &Message) -> Bytes {
    frame::encode(message)
}

/// Reads frames until the end of the stream and returns their payloads.
///
/// # Errors
/// Fails if a frame is invalid.
pub fn frames(source: &mut impl Read, options: &Options) -> Result<Vec<Bytes>, Reason> {
    let mut frames = Frames::new(options);
    let mut payloads = Vec::new();
    loop {
        match frames.next(source) {
            Ok(payload) => payloads.push(payload),
            Err(End::Closed) => return Ok(payloads),
            Err(End::Fault(reason)) => return Err(reason),
        }
    }
}

/// Encodes a dialer's greeting.
pub fn greeting(endpoint: u64) -> Bytes {
    Greeting {
        endpoint,
        class: MessageClass::Urgent,
    }
    .encode()
}

/// Decodes a greeting and returns the dialer's endpoint ID.
///
/// # Errors
/// Fails if the bytes are not a valid greeting.
pub fn read_greeting(bytes: &[u8]) -> Result<u64, Reason> {
    let (head, rest) = split(bytes)?;
    let (version, length) = greeting_head(head)?;
    check_version(version)?;
    let body = check_body(head, part(rest, length)?)?;
    Greeting::decode(body).map(|greeting| greeting.endpoint)
}

/// Encodes an acceptor's answer, which is either its endpoint ID or a rejection message.
pub fn answer(answer: Result<u64, String>) -> Bytes {
    match answer {
        Ok(endpoint) => HandshakeReply::Welcome(endpoint).encode(),
        Err(text) => HandshakeReply::Rejected(text).encode(),
    }
}

/// Decodes an acceptor's answer.
///
/// # Errors
/// Fails if the bytes are not a valid answer.
pub fn read_answer(bytes: &[u8]) -> Result<Result<u64, String>, Reason> {
    let (head, rest) = split(bytes)?;
    let (version, length) = answer_head(head)?;
    let body = check_body(head, part(rest, length)?)?;
    Ok(match HandshakeReply::decode(version, body)? {
        HandshakeReply::Welcome(endpoint) => Ok(endpoint),
        HandshakeReply::Rejected(text) => Err(text),
    })
}

fn split(bytes: &[u8]) -> Result<([u8; HEAD_BYTES], &[u8]), Reason> {
    let (head, rest) = bytes.split_first_chunk().ok_or(Reason::Unfinished)?;
    Ok((*head, rest))
}

fn part(rest: &[u8], length: usize) -> Result<Vec<u8>, Reason> {
    let part = rest.get(..length).ok_or(Reason::Unfinished)?;
    Ok(part.to_vec())
}
