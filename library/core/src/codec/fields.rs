//! The fields of the public types, in encoding order. Messages and private types list their fields
//! next to their definitions.

use alloc::string::String;

use bytes::{Bytes, BytesMut};

use crate::*;

// These types appear in messages and on disk.

codec_enum! {
    EntryKind as "entry kind" { Noop = 0, Command = 1, Membership = 2, Version = 3, Session = 4, Digest = 5, Wake = 6, Skip = 7 }
    Role as "member role" { Voter = 0, Learner = 1 }
    Rejection as "refusal" {
        NoLeader = 0, Transferring = 1, Busy = 2, DiskFull = 3, VersionMismatch(version) = 4, Change(error) = 5, Gap(last) = 6,
        Witness = 7, PrefixInUse = 8, ApplyPaused = 9,
    }
    Change as "change" {
        Add(member) = 0, Remove(id) = 1, SetRole(id, role) = 2, SetAddress(id, address) = 3,
        SetPriority(id, priority) = 4, Bind(id, directory_id) = 5, SetTiming(timing) = 6, Readmit(id, last) = 7,
        SetMetadata(id, metadata) = 8, Fence = 9,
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
    SnapshotMeta { position, membership, terms }
}

const HAS_TOKEN_HASH: u8 = 1;
const IS_FENCED: u8 = 2;

impl Codec for Membership {
    wire_by_default!();
    fn encode_as(&self, format: Format, out: &mut BytesMut) {
        self.version.encode_as(format, out);
        self.members.encode_as(format, out);
        (self.timing, self.instance).encode_as(format, out);
        let flags = (u8::from(self.token_hash.is_some()) * HAS_TOKEN_HASH)
            | (u8::from(self.is_fenced) * IS_FENCED);
        flags.encode(out);
        if let Some(hash) = self.token_hash {
            hash.encode_as(format, out);
        }
    }
    fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        let (version, members) = Codec::decode_as(format, input)?;
        let (timing, instance) = Codec::decode_as(format, input)?;
        let flags = u8::decode(input)?;
        if flags & !(HAS_TOKEN_HASH | IS_FENCED) != 0 {
            return Err(DecodeError::Unknown("membership flags", flags.into()));
        }
        let token_hash = (flags & HAS_TOKEN_HASH != 0).then(|| u64::decode_as(format, input));
        Ok(Self {
            version,
            members,
            timing,
            instance,
            token_hash: token_hash.transpose()?,
            is_fenced: flags & IS_FENCED != 0,
        })
    }
}

impl Codec for Entry {
    wire_by_default!();
    fn encode_as(&self, format: Format, out: &mut BytesMut) {
        self.position.encode_as(format, out);
        self.kind.encode(out);
        0u8.encode(out); // Flags; none are defined yet.
        self.time.encode_as(format, out);
        if format == Format::Wire {
            self.checksum.encode(out);
            8u32.encode(out); // Length of the extensions, currently only the proposal number.
            self.proposal.encode(out);
        }
        self.payload
            .encode_as(self.kind.payload_format(format), out);
    }
    fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        let (position, kind) = <(LogId, EntryKind)>::decode_as(format, input)?;
        if let flags @ 1.. = u8::decode(input)? {
            return Err(DecodeError::Unknown("entry flags", flags.into()));
        }
        let time = u64::decode_as(format, input)?;
        let (checksum, mut extensions) = match format {
            Format::Wire => <(u32, Bytes)>::decode(input)?,
            Format::Record => (0, Bytes::new()),
        };
        Ok(Self {
            position,
            proposal: u64::decode(&mut extensions).unwrap_or(0),
            kind,
            time,
            checksum,
            payload: Bytes::decode_as(kind.payload_format(format), input)?,
        })
    }
}

impl Codec for Proposal {
    wire_by_default!();
    fn encode_as(&self, format: Format, out: &mut BytesMut) {
        self.kind.encode(out);
        // The flight recorder omits the checksum, which would leak information about the command.
        let checksum = if format == Format::Wire {
            self.checksum
        } else {
            0
        };
        checksum.encode_as(format, out);
        self.payload
            .encode_as(self.kind.payload_format(format), out);
        (self.after, self.members_version).encode_as(format, out);
    }
    fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        let kind = EntryKind::decode(input)?;
        Ok(Self {
            kind,
            checksum: Codec::decode_as(format, input)?,
            payload: Codec::decode_as(kind.payload_format(format), input)?,
            after: Codec::decode_as(format, input)?,
            members_version: Codec::decode_as(format, input)?,
        })
    }
}

impl EntryKind {
    /// The flight recorder stores memberships in full, because the algorithm inspects them.
    fn payload_format(self, format: Format) -> Format {
        match self {
            Self::Membership => Format::Wire,
            _ => format,
        }
    }
}

// These types appear only in the flight recorder.

codec_struct! {
    Leases { longest, drift }
    Config {
        cluster, id, directory_id, incarnation, has_joined, timing, witness, leases, bootstrap_wait, requests_readmission, seed, max_message_bytes,
        max_in_flight_bytes, max_in_flight_messages, max_uncommitted_bytes, max_cache_bytes, max_apply_bytes, is_restored, token_hash
    }
    Now { monotonic, wall }
    LeaderQuery { from, number, term, index, time, query }
    Outputs {
        messages, write, acknowledgement, install, apply, rejected, reads, queries, answers, fetch, chunks, snapshot_replies, events
    }
    Write { number, hard_state, base, entries }
    Fetch { to, first, last, max_bytes }
}

codec_enum! {
    State as "state" { Follower = 0, PreCandidate = 1, Candidate = 2, Leader = 3 }
    Input as "input" {
        Wake = 0, Message(message) = 1, Unreachable(peer) = 2, Propose { number, proposal } = 3, Read(ticket) = 4,
        Query(number, query) = 5, Answer(query, answer) = 6, Synced(write) = 7, Applied(index) = 8,
        Fetched(to, entries) = 9, SetTiming(timing) = 10, Compact(index) = 11, SnapshotStored(base) = 12,
        HasDiskSpace(has_disk_space) = 13, TransferLeadership(to) = 14, ApplyStalled(is_stalled) = 15, ApplyPaused(is_paused) = 16, FoundOriginal(peer) = 17,
        Crashed(peer) = 18
    }
    Apply as "batch" { Nothing = 0, Entries(slices) = 1, Stored { first, last } = 2 }
    RaftEvent as "event" {
        Leadership { term, leader, state } = 0, ElectionStarted(campaign) = 1, VoteRejected(candidate, reason) = 2,
        SteppedDown(reason) = 3, Removed = 4, Replaced(version) = 5, ClusterLostEntries(at) = 6, StaleIncarnation = 7, FollowerMatched(member) = 8,
        LostEntries(member, at) = 9, WitnessMismatch = 10, Ignored(from, reason) = 11, Duplicate(peer) = 12,
        RolledBack = 13
    }
    Campaign as "campaign" { Silence(leader, time) = 0, Transfer(leader) = 1, Crash(leader) = 2 }
    VoteRejection as "vote rejection reason" { HasLeader(leader) = 0, StaleLog(last) = 1, StaleTerm = 2, Voted(other) = 3, MayNotVote = 4 }
    StepDown as "step-down reason" {
        Transferred(to) = 0, HigherTerm(by) = 1, NoContact = 2, SlowDisk = 3, NoProgress = 4, NotAVoter = 5, RivalLeader(rival) = 6
    }
    IgnoreReason as "ignore reason" {
        RecipientMismatch = 0, SenderDirectoryId = 1, RecipientDirectoryId = 2, StaleIncarnation = 3, DistantTerm = 4,
        InstanceMismatch = 5,
        RolledBack = 6
    }
}

const WITNESS: u8 = 1;
const HAS_METADATA: u8 = 2;

/// A byte of flags follows the fixed fields, and the metadata follows it unless it is empty.
impl Codec for Member {
    crate::wire_by_default!();

    fn encode_as(&self, format: Format, out: &mut BytesMut) {
        self.id.encode_as(format, out);
        self.directory_id.encode_as(format, out);
        self.address.encode_as(format, out);
        (self.role, self.next_role, self.promote_when_caught_up).encode_as(format, out);
        (self.replaces, self.priority).encode_as(format, out);
        let has_metadata = !self.metadata.is_empty();
        (u8::from(self.witness) * WITNESS + u8::from(has_metadata) * HAS_METADATA).encode(out);
        if has_metadata {
            self.metadata.encode_as(format, out);
        }
    }

    fn decode_as(format: Format, input: &mut Bytes) -> Result<Self, DecodeError> {
        let (id, directory_id, address) = Codec::decode_as(format, input)?;
        let (role, next_role, promote_when_caught_up) = Codec::decode_as(format, input)?;
        let (replaces, priority) = Codec::decode_as(format, input)?;
        let flags = u8::decode(input)?;
        let mut metadata = String::new();
        if flags & HAS_METADATA != 0 {
            metadata = Codec::decode_as(format, input)?;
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
