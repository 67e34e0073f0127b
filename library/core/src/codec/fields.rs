//! The fields of the public types, in encoding order. Messages and private types list their fields
//! next to their definitions.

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
        SetPriority(id, priority) = 4, Claim(id) = 5, SetTiming(timing) = 6, SetMetadata(id, metadata) = 7,
    }
    ChangeError as "change error" {
        InProgress = 0, MemberNotFound(id) = 1, AlreadyMember(id) = 2, AddressInUse(address, by) = 3, NoVoters = 4,
        Lagging(id, entries) = 5, Timing(timing) = 6, Unreadable = 7,
        NoQuorum(absent) = 8, Witness(id) = 9, NoEligibleLeader = 10, StillActive(id) = 11, Unconfirmed = 12,
    }
}

codec_struct! {
    ReplicaId { 0 }
    LogId { term, index }
    Timing { heartbeat, election }
    Identity { cluster, replica, directory_id }
    HardState { term, vote, committed, diverged_at, lost_up_to }
    MemberId { replica, directory_id }
    Replacement { directory_id, is_promoted }
    Member {
        id, directory_id, replacement, address, role, next_role, promote_when_caught_up, replaces, priority,
        witness, metadata
    }
    Membership { version, members, timing, cluster, token_hash, settings_hash }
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
