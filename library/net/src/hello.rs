//! Encoding and validation of the two handshake messages, the greeting and the answer. `FORMAT.md`
//! specifies their format.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use little_raft_core::ReplicaId;
use little_raft_core::message::Class;

use crate::{Reason, Report};

/// The version of the handshake and frame formats. It is checked before anything else.
pub const WIRE_VERSION: u16 = 7;

const GREETING: [u8; 4] = *b"LRhi";
const ANSWER: [u8; 4] = *b"LRan";
/// The size of the header: magic, version and length of the remainder.
pub(crate) const HEAD_BYTES: usize = 8;
/// The maximum number of bytes after the header.
pub(crate) const BODY_BYTES_MAX: usize = 4096;
const TEXT_BYTES_MAX: usize = 512;
/// The size of a greeting's body, excluding the dialer's address.
const GREETING_BYTES: usize = 41;
const ADDRESS_BYTES_MAX: usize = 512;
const HELLO_BYTES: usize = 32;
/// The size of a report, excluding the address.
const REPORT_BYTES: usize = 18;
const CHECKSUM_BYTES: usize = 4;

/// The identity of a replica in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The cluster ID.
    pub cluster: u64,
    /// The replica ID.
    pub replica: ReplicaId,
    /// The ID of the replica's data directory.
    pub directory_id: u64,
    /// The incarnation number, which distinguishes this run of the replica from earlier runs.
    pub incarnation: u64,
}

/// The dialer's handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Greeting {
    pub who: Hello,
    pub wanted: ReplicaId,
    pub purpose: Purpose,
    /// The dialer's advertised address. Empty if the dialer does not consider itself a member.
    pub address: String,
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The connection carries messages of this class.
    Carry(Class),
    /// The dialer only requests the acceptor's identity.
    Identify,
    /// The connection carries requests and their responses.
    Call,
}

impl Purpose {
    fn code(self) -> u8 {
        match self {
            Self::Carry(class) => class as u8,
            Self::Identify => 3,
            Self::Call => 4,
        }
    }

    fn of_code(code: u8) -> Option<Self> {
        Some(match code {
            0 => Self::Carry(Class::Urgent),
            1 => Self::Carry(Class::Bulk),
            2 => Self::Carry(Class::Snapshot),
            3 => Self::Identify,
            4 => Self::Call,
            _ => return None,
        })
    }
}

/// The acceptor's handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeReply {
    /// The acceptor's identity and the addresses of members that have moved.
    Welcome(Hello, Vec<Report>),
    Rejected(String),
    /// The acceptor is not the replica that the dialer expected.
    Another(String),
}

impl Greeting {
    /// Returns a greeting that specifies neither a cluster nor an expected replica, for a dialer
    /// that has no cluster ID yet.
    pub(crate) fn of_unknown_peer(replica: ReplicaId, purpose: Purpose) -> Self {
        let who = Hello {
            cluster: 0,
            replica,
            directory_id: 0,
            incarnation: 0,
        };
        Self {
            who,
            wanted: ReplicaId(0),
            purpose,
            address: String::new(),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut body = BytesMut::new();
        put_hello(&mut body, &self.who);
        body.put_u64_le(self.wanted.0);
        body.put_u8(self.purpose.code());
        if self.address.len() <= ADDRESS_BYTES_MAX {
            body.extend_from_slice(self.address.as_bytes());
        }
        with_checksum(GREETING, WIRE_VERSION, &body)
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<Self, Reason> {
        if body.len() < GREETING_BYTES || body.len() > GREETING_BYTES + ADDRESS_BYTES_MAX {
            return Err(Reason::Foreign);
        }
        let (who, wanted) = (take_hello(&mut body), ReplicaId(body.get_u64_le()));
        let purpose = Purpose::of_code(body.get_u8()).ok_or(Reason::Foreign)?;
        let address = String::from_utf8(body.to_vec()).map_err(|_| Reason::Foreign)?;
        Ok(Self {
            who,
            wanted,
            purpose,
            address,
        })
    }

    /// Returns the reason to reject the dialer, if any.
    pub(crate) fn reason_to_reject(
        &self,
        me: &Hello,
        is_member: impl Fn(ReplicaId) -> bool,
    ) -> Option<Reason> {
        if self.who.cluster != me.cluster {
            return Some(Reason::OtherCluster {
                ours: me.cluster,
                theirs: self.who.cluster,
            });
        }
        // The address may have been reassigned, and its new owner must not receive messages
        // intended for the previous one.
        if self.wanted != me.replica {
            return Some(Reason::OtherReplica {
                wanted: self.wanted,
                found: me.replica,
            });
        }
        let replica = self.who.replica;
        (!is_member(replica)).then_some(Reason::NotMember { replica })
    }
}

impl HandshakeReply {
    pub(crate) fn encode(&self) -> Bytes {
        let mut body = BytesMut::new();
        match self {
            Self::Welcome(hello, moved) => {
                body.put_u8(0);
                put_hello(&mut body, hello);
                moved
                    .iter()
                    .for_each(|report| put_report(&mut body, report));
            }
            Self::Rejected(text) => put_text(&mut body, 1, text),
            Self::Another(text) => put_text(&mut body, 2, text),
        }
        with_checksum(ANSWER, WIRE_VERSION, &body)
    }

    /// Decodes an answer. Rejections have the same format in every wire version, so their reason
    /// can be decoded even if the versions differ.
    pub(crate) fn decode(version: u16, mut body: Bytes) -> Result<Self, Reason> {
        if !body.has_remaining() {
            return Err(Reason::Foreign);
        }
        let text = |body: &Bytes| String::from_utf8_lossy(body).into_owned();
        match body.get_u8() {
            0 => check_version(version)?,
            2 => return Ok(Self::Another(text(&body))),
            _ => return Ok(Self::Rejected(text(&body))),
        }
        if body.len() < HELLO_BYTES {
            return Err(Reason::Foreign);
        }
        let hello = take_hello(&mut body);
        let mut moved = Vec::new();
        while !body.is_empty() {
            moved.push(take_report(&mut body).ok_or(Reason::Foreign)?);
        }
        Ok(Self::Welcome(hello, moved))
    }
}

pub(crate) fn check_version(theirs: u16) -> Result<(), Reason> {
    if theirs == WIRE_VERSION {
        Ok(())
    } else {
        Err(Reason::OtherVersion {
            ours: WIRE_VERSION,
            theirs,
        })
    }
}

/// Decodes a greeting's header into the wire version and the length of the remainder.
pub(crate) fn greeting_head(head: [u8; HEAD_BYTES]) -> Result<(u16, usize), Reason> {
    decode_head(GREETING, head)
}

/// Decodes an answer's header into the wire version and the length of the remainder.
pub(crate) fn answer_head(head: [u8; HEAD_BYTES]) -> Result<(u16, usize), Reason> {
    decode_head(ANSWER, head)
}

/// Verifies and strips the checksum at the end of `rest`, and returns the body.
pub(crate) fn check_body(head: [u8; HEAD_BYTES], mut rest: Vec<u8>) -> Result<Bytes, Reason> {
    let body = rest
        .len()
        .checked_sub(CHECKSUM_BYTES)
        .ok_or(Reason::Foreign)?;
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&head), &rest[..body]);
    if rest[body..] != checksum.to_le_bytes() {
        return Err(Reason::Damaged("checksum mismatch in the handshake"));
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

fn decode_head(magic: [u8; 4], head: [u8; HEAD_BYTES]) -> Result<(u16, usize), Reason> {
    let mut rest = &head[4..];
    let (version, length) = (rest.get_u16_le(), usize::from(rest.get_u16_le()));
    if head[..4] != magic || length > BODY_BYTES_MAX {
        return Err(Reason::Foreign);
    }
    Ok((version, length))
}

fn put_hello(out: &mut BytesMut, hello: &Hello) {
    out.put_u64_le(hello.cluster);
    out.put_u64_le(hello.replica.0);
    out.put_u64_le(hello.directory_id);
    out.put_u64_le(hello.incarnation);
}

/// Consumes a [`Hello`] from the front of `body`. Panics if `body` is shorter than 32 bytes.
fn take_hello(body: &mut Bytes) -> Hello {
    Hello {
        cluster: body.get_u64_le(),
        replica: ReplicaId(body.get_u64_le()),
        directory_id: body.get_u64_le(),
        incarnation: body.get_u64_le(),
    }
}

fn put_text(out: &mut BytesMut, code: u8, text: &str) {
    out.put_u8(code);
    let mut end = text.len().min(TEXT_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    out.extend_from_slice(&text.as_bytes()[..end]);
}

/// Appends a report if it fits. Omitting it is safe because each replica also advertises its own
/// address.
fn put_report(out: &mut BytesMut, report: &Report) {
    let address = report.address.as_bytes();
    let bytes = REPORT_BYTES + address.len();
    if address.len() <= ADDRESS_BYTES_MAX && out.len() + bytes + CHECKSUM_BYTES <= BODY_BYTES_MAX {
        out.put_u64_le(report.replica.0);
        out.put_u64_le(report.incarnation);
        out.put_u16_le(address.len() as u16);
        out.extend_from_slice(address);
    }
}

fn take_report(body: &mut Bytes) -> Option<Report> {
    if body.len() < REPORT_BYTES {
        return None;
    }
    let (replica, incarnation) = (ReplicaId(body.get_u64_le()), body.get_u64_le());
    let length = usize::from(body.get_u16_le());
    if body.len() < length {
        return None;
    }
    let address = String::from_utf8(body.split_to(length).to_vec()).ok()?;
    Some(Report {
        replica,
        incarnation,
        address,
    })
}
