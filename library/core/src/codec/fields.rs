//! The fields of the public types, in encoding order. Messages and private types list their fields
//! next to their definitions.

use alloc::string::String;

use bytes::{Bytes, BytesMut};

use crate::*;

codec_enum! {
    EntryKind as "entry kind" {
        Noop = 0, Command = 1, Membership = 2, Session = 3, Digest = 4, Wake = 5,
    }
    Role as "member role" { Voter = 0, Learner = 1 }
    Rejection as "refusal" {
        NoLeader = 0, Transferring = 1, Busy = 2, DiskFull = 3, VersionMismatch(version) = 4, Change(error) = 5, Gap(last) = 6,
        Witness = 7, PrefixInUse = 8, ApplyPaused = 9,
    }
    Change as "change" {
        Add(member) = 0, Remove(id) = 1, SetRole(id, role) = 2, SetAddress(id, address) = 3,
        SetPriority(id, priority) = 4, Bind(id, directory_id) = 5, SetTiming(timing) = 6, Readmit(id, last) = 7,
        SetMetadata(id, metadata) = 8,
    }
    ChangeError as "change error" {
        InProgress = 0, MemberNotFound(id) = 1, AlreadyMember(id) = 2, AddressInUse(address, by) = 3, NoVoters = 4,
        Lagging(id, entries) = 5, Timing(timing) = 6, Unreadable = 7,
        NoQuorum(absent) = 8, Witness(id) = 9, NoEligibleLeader = 10, StillActive(id) = 11, NewerLog(id) = 12,
        Unconfirmed = 13,
    }
}

codec_struct! {
    ReplicaId { 0 }
    LogId { term, index }
    Timing { heartbeat, election }
    Identity { cluster, replica, directory_id, incarnation, initial_members }
    HardState { term, vote, committed, replaced_in, diverged_at, lost_up_to, is_rolled_back }
    Vote { candidate, directory_id }
    Membership { version, members, timing, instance, token_hash }
    SnapshotMeta { position, membership, terms }
    Proposal { kind, checksum, payload, after, members_version }
}

impl Codec for Entry {
    fn encode(&self, out: &mut BytesMut) {
        self.position.encode(out);
        self.kind.encode(out);
        0u8.encode(out); // Flags; none are defined yet.
        self.time.encode(out);
        self.checksum.encode(out);
        8u32.encode(out); // Length of the extensions, currently only the proposal number.
        self.proposal.encode(out);
        self.payload.encode(out);
    }
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let (position, kind) = Codec::decode(input)?;
        if let flags @ 1.. = u8::decode(input)? {
            return Err(DecodeError::Unknown("entry flags", flags.into()));
        }
        let (time, checksum, mut extensions) = <(u64, u32, Bytes)>::decode(input)?;
        Ok(Self {
            position,
            proposal: u64::decode(&mut extensions).unwrap_or(0),
            kind,
            time,
            checksum,
            payload: Bytes::decode(input)?,
        })
    }
}

const WITNESS: u8 = 1;
const HAS_METADATA: u8 = 2;

/// A byte of flags follows the fixed fields, and the metadata follows it unless it is empty.
impl Codec for Member {
    fn encode(&self, out: &mut BytesMut) {
        self.id.encode(out);
        self.directory_id.encode(out);
        self.address.encode(out);
        (self.role, self.next_role, self.promote_when_caught_up).encode(out);
        (self.replaces, self.priority).encode(out);
        let has_metadata = !self.metadata.is_empty();
        (u8::from(self.witness) * WITNESS + u8::from(has_metadata) * HAS_METADATA).encode(out);
        if has_metadata {
            self.metadata.encode(out);
        }
    }

    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let (id, directory_id, address) = Codec::decode(input)?;
        let (role, next_role, promote_when_caught_up) = Codec::decode(input)?;
        let (replaces, priority) = Codec::decode(input)?;
        let flags = u8::decode(input)?;
        let mut metadata = String::new();
        if flags & HAS_METADATA != 0 {
            metadata = Codec::decode(input)?;
        }
        if flags > WITNESS + HAS_METADATA || metadata.is_empty() == (flags >= HAS_METADATA) {
            return Err(DecodeError::Unknown("member flags", flags.into()));
        }
        let witness = flags & WITNESS != 0;
        Ok(Self {
            id,
            directory_id,
            address,
            role,
            next_role,
            promote_when_caught_up,
            replaces,
            priority,
            witness,
            metadata,
        })
    }
}
