//! Tests that this version works with a next version whose types have additional optional fields.

// The code that `tag` generates refers to this crate.
extern crate alloc;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use littleraft::Cluster;
use littleraft::raw::Bytes;
use littleraft::transport::{self, Inbox, MemoryCluster};
use littleraft_core::message::Body;
use littleraft_core::{Codec, MemberId, Message};
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::common::{Journal, Journals, until, wait};
use crate::message_examples::messages;

/// The number of the additional fields, which no type has used.
const NEW_FIELD: u64 = 20;

/// The next version's [`Message`].
#[derive(Encode, Decode)]
#[cbor(context_bound = "AsRef<Bytes>", tag(14))]
struct NextMessage {
    #[n(0)]
    cluster: u64,
    #[n(1)]
    from: MemberId,
    #[n(2)]
    to: MemberId,
    #[n(3)]
    process: u64,
    #[n(4)]
    term: u64,
    #[n(5)]
    body: Body,
    #[n(20)]
    note: Option<String>,
}

/// Adds a field to the struct that `path` leads to. Each step is a position in an array. Does
/// nothing if there is no array at that path.
fn add_field(bytes: &mut Vec<u8>, path: &[u64]) -> Option<()> {
    let mut decoder = Decoder::new(bytes);
    if decoder.datatype().ok()? == Type::Tag {
        decoder.tag().ok()?;
    }
    for step in path {
        decoder.array().ok()?.filter(|length| step < length)?;
        for _ in 0..*step {
            decoder.skip().unwrap();
        }
    }
    let start = decoder.position();
    let length = decoder.array().ok()??;
    for _ in 0..length {
        decoder.skip().unwrap();
    }
    let end = decoder.position();

    let mut added = Encoder::new(Vec::new());
    for _ in length..NEW_FIELD {
        added.null().unwrap();
    }
    added.str("new").unwrap();
    bytes.splice(end..end, added.into_writer());
    // The header of a short array is one byte that contains its length.
    bytes[start] += (NEW_FIELD + 1 - length) as u8;
    Some(())
}

/// Encodes a message with additional fields in its envelope, sender, body and entries.
fn encode_as_next_version(message: &Message) -> Bytes {
    let mut bytes = message.to_bytes().to_vec();
    if let Body::AppendEntries(append) = &message.body {
        for entry in 0..append.entries.len() as u64 {
            add_field(&mut bytes, &[5, 1, 0, 4, entry]).expect("entry should be a struct");
        }
    }
    if let Body::Forward(forwards) = &message.body {
        for forward in 0..forwards.len() as u64 {
            add_field(&mut bytes, &[5, 1, 0, forward]).expect("forward should be a struct");
        }
    } else {
        // The first field of the body's variant is a struct in most kinds of messages.
        add_field(&mut bytes, &[5, 1, 0]);
    }
    for path in [&[5, 1][..], &[1], &[]] {
        add_field(&mut bytes, path).expect("value should be a struct");
    }
    bytes.into()
}

/// Decodes a message of this version as the next version does.
fn decode_as_next_version(bytes: Bytes) -> Message {
    let next = NextMessage::from_bytes(bytes).expect("next version should decode the message");
    assert_eq!(next.note, None);
    Message {
        cluster: next.cluster,
        from: next.from,
        to: next.to,
        process: next.process,
        term: next.term,
        body: next.body,
    }
}

#[test]
fn every_message_is_understood_in_both_directions() {
    for message in messages() {
        let newer = encode_as_next_version(&message);
        assert_eq!(Message::from_bytes(newer.clone()).as_ref(), Ok(&message));
        let note = NextMessage::from_bytes(newer).unwrap().note;
        assert_eq!(note.as_deref(), Some("new"));
        assert_eq!(decode_as_next_version(message.to_bytes()), message);
    }
}

/// The replica that runs the next version.
const NEWER: u64 = 3;

/// A transport that encodes each message in the sender's version and decodes it in the recipient's.
struct MixedVersions<C> {
    link: C,
    undecodable: Arc<AtomicUsize>,
}

impl<C: Cluster> Cluster for MixedVersions<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.link.start(inbox)
    }

    fn send(&self, address: &str, message: transport::Message) {
        let message = message.into_contents();
        let received = if message.from.replica == NEWER.into() {
            Message::from_bytes(encode_as_next_version(&message))
        } else if address == NEWER.to_string() {
            Ok(decode_as_next_version(message.to_bytes()))
        } else {
            Message::from_bytes(message.to_bytes())
        };
        match received {
            Ok(message) => self.link.send(address, message.into()),
            Err(_) => drop(self.undecodable.fetch_add(1, Ordering::Relaxed)),
        }
    }

    fn max_message_bytes(&self) -> usize {
        self.link.max_message_bytes()
    }
}

#[test]
fn next_version_follows_and_leads_in_the_same_cluster() {
    let hub = MemoryCluster::new();
    let undecodable = Arc::<AtomicUsize>::default();
    let started = AtomicU64::new(0);
    let cluster = Journals::with(3, |builder| {
        builder.cluster(MixedVersions {
            link: hub.link(started.fetch_add(1, Ordering::Relaxed) + 1),
            undecodable: undecodable.clone(),
        })
    });
    let mut expected = Vec::new();
    for leader in [1, NEWER] {
        until("leadership is transferred", || {
            let current = cluster.leader();
            if current != leader {
                let _ = wait(cluster.at(current).transfer_leadership(Some(leader.into())));
            }
            current == leader
        });
        for id in 1..=3 {
            let command = format!("proposed on {id} while {leader} leads");
            wait(cluster.at(id).propose(command.clone().into())).unwrap();
            expected.push(command);
        }
        for replica in cluster.running() {
            let commands = wait(replica.read(|journal: &Journal| journal.commands.clone()));
            assert_eq!(commands.as_ref(), Ok(&expected));
        }
    }
    assert_eq!(undecodable.load(Ordering::Relaxed), 0);
}
