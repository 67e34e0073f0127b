//! The payloads of the frames between two hosts. `littleraft-net` adds the length and the checksum.
//!
//! | First byte | Remainder |
//! |---|---|
//! | 0 | A [`HostHeartbeat`], in CBOR |
//! | 1 | Any number of messages, each after its group (`u64`) and its length (`u32`), little-endian |
//!
//! A message that starts with 255 is a [`Notice`] in CBOR.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use littleraft_core::{Codec, DecodeError, Instant, Message};
use minicbor::{Decode, Encode};

use crate::cbor::to_cbor;
use crate::departure::Notice;

const HEARTBEAT: u8 = 0;
const MESSAGES: u8 = 1;
const NOTICE: u8 = 255;

/// The heartbeat of a host.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub(super) struct HostHeartbeat {
    #[n(0)]
    pub(super) host: u64,
    /// A random number that changes when the host restarts.
    #[n(1)]
    pub(super) process: u64,
    /// The sender's clock.
    #[n(2)]
    pub(super) sent: Instant,
    /// The recipient's clock in its last heartbeat, plus the time since that arrived. The recipient
    /// computes the round trip from it.
    #[n(3)]
    pub(super) echo: Option<Instant>,
    #[n(4)]
    pub(super) report: Report,
}

/// The status that a host sends to its peers.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub(crate) struct Report {
    /// The number of groups that it leads.
    #[n(0)]
    pub(crate) leaders: u64,
    #[n(1)]
    pub(crate) is_draining: bool,
    /// The range of its recent latencies.
    #[n(2)]
    pub(crate) min_latency: Duration,
    #[n(3)]
    pub(crate) max_latency: Duration,
    #[n(4)]
    pub(crate) admin_port: Option<u16>,
    /// The version of its state machine.
    #[n(5)]
    pub(crate) version: u32,
    /// The hosts whose heartbeats it misses.
    #[n(6)]
    pub(crate) unreachable: Vec<u64>,
    /// Its latency without short peaks.
    #[n(7)]
    pub(crate) sustained_latency: Duration,
    /// The major and minor version of its library.
    #[n(8)]
    pub(crate) release: Option<(u32, u32)>,
    /// Whether its reserve has not been enough for a deletion.
    #[n(9)]
    pub(crate) is_disk_full: Option<bool>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Frame {
    HostHeartbeat(HostHeartbeat),
    /// The encoded messages, each with its group.
    Messages(Vec<(u64, Bytes)>),
}

impl HostHeartbeat {
    pub(super) fn to_frame(&self) -> Vec<u8> {
        to_cbor(&[HEARTBEAT], self)
    }
}

/// Appends a message to a frame, which may be empty.
pub(super) fn append(frame: &mut BytesMut, group: u64, message: &Message) {
    append_with(frame, group, |frame| Codec::encode(message, frame));
}

pub(super) fn append_notice(frame: &mut BytesMut, group: u64, notice: &Notice) {
    append_with(frame, group, |frame| frame.put_slice(&to_cbor(&[NOTICE], notice)));
}

/// Returns `None` for any other message, including a kind of notice that is too new.
pub(super) fn decode_notice(message: &[u8]) -> Option<Notice> {
    minicbor::decode(message.strip_prefix(&[NOTICE])?).ok()
}

fn append_with(frame: &mut BytesMut, group: u64, encode: impl FnOnce(&mut BytesMut)) {
    if frame.is_empty() {
        frame.put_u8(MESSAGES);
    }
    frame.put_u64_le(group);
    frame.put_u32_le(0);
    let start = frame.len();
    encode(frame);
    let length = u32::try_from(frame.len() - start).expect("message should be smaller than 4 GiB");
    frame[start - size_of::<u32>()..start].copy_from_slice(&length.to_le_bytes());
}

pub(super) fn decode(frame: &[u8]) -> Result<Frame, DecodeError> {
    match frame.split_first() {
        Some((&HEARTBEAT, heartbeat)) => minicbor::decode(heartbeat)
            .map(Frame::HostHeartbeat)
            .map_err(|error| DecodeError::Invalid(error.to_string())),
        Some((&MESSAGES, messages)) => {
            split(messages).map(Frame::Messages).ok_or(DecodeError::Truncated)
        }
        _ => Err(DecodeError::Invalid("the peer does not use `littleraft-groups`".into())),
    }
}

fn split(mut rest: &[u8]) -> Option<Vec<(u64, Bytes)>> {
    let mut messages = Vec::new();
    while !rest.is_empty() {
        let group = rest.try_get_u64_le().ok()?;
        let length = rest.try_get_u32_le().ok()?;
        // The copy keeps one group's entry from retaining the messages of all others.
        messages.push((group, Bytes::copy_from_slice(rest.split_off(..length as usize)?)));
    }
    Some(messages)
}

#[cfg(test)]
mod tests {
    use littleraft_core::message::Body;
    use littleraft_core::{Identity, MemberId, ReplicaId};
    use littleraft_test_support::fixtures::{from_hex, release_texts, to_hex};

    use super::*;
    use crate::departure::{Departure, End};

    fn message() -> Message {
        let id = MemberId::new(1, 2);
        Message { cluster: 3, from: id, to: id, process: 4, term: 5, body: Body::Stopped }
    }

    fn two_messages() -> BytesMut {
        let mut frame = BytesMut::new();
        append(&mut frame, 7, &message());
        append(&mut frame, u64::MAX, &message());
        frame
    }

    #[test]
    fn frames_survive_a_round_trip() {
        let encoded = message().to_bytes();
        let expected = Frame::Messages(vec![(7, encoded.clone()), (u64::MAX, encoded)]);
        assert_eq!(decode(&two_messages()).unwrap(), expected);
        let heartbeat =
            HostHeartbeat { host: 2, echo: Some(Instant::ZERO), ..HostHeartbeat::default() };
        assert_eq!(decode(&heartbeat.to_frame()).unwrap(), Frame::HostHeartbeat(heartbeat));
    }

    #[test]
    fn frames_since_0_4_0_are_readable() {
        let report = Report {
            leaders: 5,
            is_draining: true,
            min_latency: Duration::from_millis(6),
            max_latency: Duration::from_millis(7),
            admin_port: Some(8),
            version: 9,
            unreachable: vec![10, 11],
            sustained_latency: Duration::from_millis(12),
            release: None,
            is_disk_full: None,
        };
        let [sent, echo] = [3, 4].map(Instant::from_nanos);
        let heartbeat = HostHeartbeat { host: 1, process: 2, sent, echo: Some(echo), report };
        let expected = [Frame::HostHeartbeat(heartbeat.clone()), decode(&two_messages()).unwrap()];
        let create = || format!("{}\n{}\n", to_hex(&heartbeat.to_frame()), to_hex(&two_messages()));
        // The first fixture is that of 0.3.0, whose hosts cannot share a group with this version.
        for fixture in &release_texts("frames", create)[1..] {
            let frames: Vec<_> =
                fixture.lines().map(|line| decode(&from_hex(line)).unwrap()).collect();
            assert_eq!(frames, expected);
        }
    }

    #[test]
    fn notices_of_each_release_are_readable() {
        let identity = Identity { cluster: 1, replica: ReplicaId(2), directory_id: 3 };
        let departure = Departure::of(identity, vec!["one:7001".into(), "two:7002".into()]);
        let mut notices = vec![Notice::Inquiry(identity, "three:7003".into())];
        for end in [None, Some(End::Deleted), Some(End::Restored)] {
            notices.push(Notice::Departure(Departure { end, ..departure.clone() }));
        }
        let create = || {
            let mut frame = BytesMut::new();
            for notice in &notices {
                append_notice(&mut frame, 7, notice);
            }
            format!("{}\n", to_hex(&frame))
        };
        for fixture in release_texts("notices", create) {
            let frame = decode(&from_hex(fixture.trim_end()));
            let Ok(Frame::Messages(messages)) = frame else { panic!("{frame:?}") };
            let decoded = messages.iter().map(|(_, message)| decode_notice(message).unwrap());
            assert_eq!(decoded.collect::<Vec<_>>(), notices);
        }
    }

    #[test]
    fn notice_is_not_mistaken_for_a_message() {
        let notice = Notice::Departure(Default::default());
        let mut frame = BytesMut::new();
        append_notice(&mut frame, 7, &notice);
        let Ok(Frame::Messages(messages)) = decode(&frame) else { panic!("{frame:?}") };
        assert_eq!(decode_notice(&messages[0].1), Some(notice));
        assert!(Message::from_bytes(messages[0].1.clone()).is_err());
        assert_eq!(decode_notice(&message().to_bytes()), None);
    }

    #[test]
    fn message_of_a_single_replica_is_rejected_with_the_reason() {
        let error = decode(&message().to_bytes()).unwrap_err();
        assert!(error.to_string().contains("does not use `littleraft-groups`"), "{error}");
    }

    #[test]
    fn corrupted_frames_never_panic() {
        let mut random = fastrand::Rng::with_seed(1);
        for frame in [two_messages().to_vec(), HostHeartbeat::default().to_frame()] {
            for _ in 0..20_000 {
                let mut frame = frame[..random.usize(1..=frame.len())].to_vec();
                let at = random.usize(..frame.len());
                frame[at] = random.u8(..);
                drop(decode(&frame));
            }
        }
    }
}
