//! Reads the handshake messages, which `hello.rs` defines, from a connection.

use std::io::{self, ErrorKind, Read};

use crate::error::Failure;
use crate::hello::{
    Greeting, HEADER_BYTES, HandshakeReply, check_body, check_version, decode_answer_header,
    decode_greeting_header,
};

/// Reads the dialer's message.
pub(crate) fn read_greeting(channel: &mut impl Read) -> Result<Greeting, Failure> {
    let mut header = [0; HEADER_BYTES];
    fill(channel, &mut header)?;
    let (version, length) = decode_greeting_header(header)?;
    let mut rest = vec![0; length];
    fill(channel, &mut rest)?;
    check_version(version)?;
    Ok(Greeting::decode(check_body(header, rest)?)?)
}

/// Reads the acceptor's message.
pub(crate) fn read_reply(channel: &mut impl Read) -> Result<HandshakeReply, Failure> {
    let mut header = [0; HEADER_BYTES];
    fill(channel, &mut header)?;
    let (version, length) = decode_answer_header(header)?;
    let mut rest = vec![0; length];
    fill(channel, &mut rest)?;
    Ok(HandshakeReply::decode(version, check_body(header, rest)?)?)
}

/// Like `read_exact`, but reports a closed connection in terms that an operator recognizes.
fn fill(channel: &mut impl Read, buffer: &mut [u8]) -> io::Result<()> {
    channel.read_exact(buffer).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => ErrorKind::ConnectionReset.into(),
        _ => error,
    })
}
