//! Reads the handshake messages, which `hello.rs` defines, from a connection.

use std::io::{self, ErrorKind, Read};

use crate::error::Failure;
use crate::hello::{
    Greeting, HEAD_BYTES, HandshakeReply, answer_head, check_body, check_version, greeting_head,
};

/// Reads the dialer's message.
pub(crate) fn read_greeting(channel: &mut impl Read) -> Result<Greeting, Failure> {
    let mut head = [0; HEAD_BYTES];
    fill(channel, &mut head)?;
    let (version, length) = greeting_head(head)?;
    let mut rest = vec![0; length];
    fill(channel, &mut rest)?;
    check_version(version)?;
    Ok(Greeting::decode(check_body(head, rest)?)?)
}

/// Reads the acceptor's message.
pub(crate) fn read_reply(channel: &mut impl Read) -> Result<HandshakeReply, Failure> {
    let mut head = [0; HEAD_BYTES];
    fill(channel, &mut head)?;
    let (version, length) = answer_head(head)?;
    let mut rest = vec![0; length];
    fill(channel, &mut rest)?;
    Ok(HandshakeReply::decode(version, check_body(head, rest)?)?)
}

/// Like `read_exact`, but reports a closed connection in terms that an operator recognizes.
fn fill(channel: &mut impl Read, buffer: &mut [u8]) -> io::Result<()> {
    channel
        .read_exact(buffer)
        .map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => ErrorKind::ConnectionReset.into(),
            _ => error,
        })
}
