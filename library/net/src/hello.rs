//! Encoding and validation of the two handshake messages, the greeting and the answer. `FORMAT.md`
//! specifies their format.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use littleraft_core::message::MessageClass;

use crate::Reason;

/// The version of the handshake and frame formats, which is checked before anything else. It
/// changes only for an incompatible change, and not for a field that is appended to a handshake
/// message, because decoders ignore such fields.
pub const WIRE_VERSION: u16 = 16;

const GREETING_MAGIC: [u8; 4] = *b"LRhi";
const ANSWER_MAGIC: [u8; 4] = *b"LRan";
/// The size of the header: magic, version and length of the remainder.
pub(crate) const HEADER_BYTES: usize = 8;
/// The maximum number of bytes after the header.
pub(crate) const BODY_BYTES_MAX: usize = 4096;
const TEXT_BYTES_MAX: usize = 512;
const GREETING_BYTES: usize = 13;
const CHECKSUM_BYTES: usize = 4;

/// A random, nonzero number that identifies an endpoint until it stops. It relates the connections
/// that an endpoint has dialed to those that it has accepted.
pub(crate) type EndpointId = u64;

/// The dialer's handshake message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Greeting {
    /// The dialer.
    pub endpoint: EndpointId,
    /// The class of the messages that the connection carries.
    pub class: MessageClass,
    /// Identifies the dialed address, because several may lead to the same acceptor.
    pub address_hash: u32,
}

/// The acceptor's handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeReply {
    Welcome(EndpointId),
    Rejected(String),
}

impl Greeting {
    pub(crate) fn encode(self) -> Bytes {
        let mut body = BytesMut::new();
        body.put_u64_le(self.endpoint);
        body.put_u8(self.class as u8);
        body.put_u32_le(self.address_hash);
        with_checksum(GREETING_MAGIC, WIRE_VERSION, &body)
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<Self, Reason> {
        if body.len() < GREETING_BYTES {
            return Err(Reason::Foreign);
        }
        let endpoint = body.get_u64_le();
        let class = match body.get_u8() {
            0 => MessageClass::Urgent,
            1 => MessageClass::Bulk,
            2 => MessageClass::Snapshot,
            _ => return Err(Reason::Foreign),
        };
        Ok(Self { endpoint, class, address_hash: body.get_u32_le() })
    }
}

impl HandshakeReply {
    pub(crate) fn encode(&self) -> Bytes {
        let mut body = BytesMut::new();
        match self {
            Self::Welcome(endpoint) => {
                body.put_u8(0);
                body.put_u64_le(*endpoint);
            }
            Self::Rejected(text) => {
                body.put_u8(1);
                body.extend_from_slice(&text.as_bytes()[..text.len().min(TEXT_BYTES_MAX)]);
            }
        }
        with_checksum(ANSWER_MAGIC, WIRE_VERSION, &body)
    }

    /// Decodes an answer. Rejections have the same format in every wire version, so their reason
    /// can be decoded even if the versions differ.
    pub(crate) fn decode(version: u16, mut body: Bytes) -> Result<Self, Reason> {
        if !body.has_remaining() {
            return Err(Reason::Foreign);
        }
        if body.get_u8() != 0 {
            return Ok(Self::Rejected(String::from_utf8_lossy(&body).into_owned()));
        }
        check_version(version)?;
        let endpoint = body.try_get_u64_le().map_err(|_| Reason::Foreign)?;
        Ok(Self::Welcome(endpoint))
    }
}

pub(crate) fn check_version(theirs: u16) -> Result<(), Reason> {
    if theirs == WIRE_VERSION {
        Ok(())
    } else {
        Err(Reason::VersionMismatch { ours: WIRE_VERSION, theirs })
    }
}

/// Decodes a greeting's header into the wire version and the length of the remainder.
pub(crate) fn decode_greeting_header(header: [u8; HEADER_BYTES]) -> Result<(u16, usize), Reason> {
    decode_header(GREETING_MAGIC, header)
}

/// Decodes an answer's header into the wire version and the length of the remainder.
pub(crate) fn decode_answer_header(header: [u8; HEADER_BYTES]) -> Result<(u16, usize), Reason> {
    decode_header(ANSWER_MAGIC, header)
}

/// Verifies and strips the checksum at the end of `rest`, and returns the body.
pub(crate) fn check_body(header: [u8; HEADER_BYTES], mut rest: Vec<u8>) -> Result<Bytes, Reason> {
    let body = rest.len().checked_sub(CHECKSUM_BYTES).ok_or(Reason::Foreign)?;
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&header), &rest[..body]);
    if rest[body..] != checksum.to_le_bytes() {
        return Err(Reason::Corrupt("checksum mismatch in the handshake"));
    }
    rest.truncate(body);
    Ok(Bytes::from(rest))
}

fn with_checksum(magic: [u8; 4], version: u16, body: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    out.extend_from_slice(&magic);
    out.put_u16_le(version);
    out.put_u16_le((body.len() + CHECKSUM_BYTES) as u16);
    out.extend_from_slice(body);
    let checksum = crc32c::crc32c(&out);
    out.put_u32_le(checksum);
    out.freeze()
}

fn decode_header(magic: [u8; 4], header: [u8; HEADER_BYTES]) -> Result<(u16, usize), Reason> {
    let mut rest = &header[4..];
    let version = rest.get_u16_le();
    let length = usize::from(rest.get_u16_le());
    if header[..4] != magic || length > BODY_BYTES_MAX {
        return Err(Reason::Foreign);
    }
    Ok((version, length))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the body of a handshake message, with the additional field of a later version.
    fn extended_body(message: &[u8]) -> Bytes {
        let body = &message[HEADER_BYTES..message.len() - CHECKSUM_BYTES];
        [body, b"new"].concat().into()
    }

    #[test]
    fn appended_fields_are_ignored() {
        let greeting = Greeting { endpoint: 7, class: MessageClass::Bulk, address_hash: 8 };
        let body = extended_body(&greeting.encode());
        assert_eq!(Greeting::decode(body), Ok(greeting));

        let welcome = HandshakeReply::Welcome(7);
        let body = extended_body(&welcome.encode());
        assert_eq!(HandshakeReply::decode(WIRE_VERSION, body), Ok(welcome));
    }
}
