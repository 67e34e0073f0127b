//! The inputs, the outputs and the whole state of a replica as bytes, for the record of what has happened to it.
//!
//! A [`Raft`](crate::Raft) is deterministic. So a copy of its state and the inputs since are enough to compute all that it did. Commands are
//! recorded by their length only, because the algorithm never looks into them. Only the program that has written a record reads it, so
//! the encoding may change with each version.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, Content, Forward, Heartbeat,
    InstallSnapshot, InstallSnapshotReply, Message, RequestVote, RequestVoteReply, SnapshotOutcome,
    Stamp, VoteKind,
};
use crate::{
    Apply, Base, Campaign, ChangeError, Conditions, Config, DecodeError, Entry, EntryKind, Event,
    Fetch, HardState, IgnoreReason, Input, Leases, Member, Membership, Now, Outputs, Position,
    Proposal, Question, Refusal, ReplicaId, Role, State, StepDown, Timing, VoteRefusal, Write,
};

/// The longest payload. A damaged record could claim more.
const PAYLOAD_MAX: usize = 1 << 30;

/// A type that a record can have.
pub trait Record: Sized {
    /// Appends the value to `out`.
    fn write(&self, out: &mut BytesMut);

    /// Takes a value off the front of `input`.
    ///
    /// # Errors
    /// If the record is damaged, or another version has written it.
    fn read(input: &mut Bytes) -> Result<Self, DecodeError>;
}

/// Implements [`Record`] for structs, by the list of their fields.
macro_rules! record_struct {
    ($($name:ident { $($field:tt),* $(,)? })*) => {$(
        impl $crate::record::Record for $name {
            fn write(&self, out: &mut bytes::BytesMut) {
                $($crate::record::Record::write(&self.$field, out);)*
            }
            fn read(input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                Ok(Self { $($field: $crate::record::Record::read(input)?),* })
            }
        }
    )*};
}
pub(crate) use record_struct;

/// Implements [`Record`] for enums, by the list of their variants. A number says which variant it is.
macro_rules! record_enum {
    ($($name:ident {
        $($variant:ident $(($($held:ident),*))? $({ $($field:ident),* })? = $tag:literal),* $(,)?
    })*) => {$(
        impl $crate::record::Record for $name {
            fn write(&self, out: &mut bytes::BytesMut) {
                match self {$(
                    Self::$variant $(($($held),*))? $({ $($field),* })? => {
                        out.extend_from_slice(&[$tag]);
                        $($($crate::record::Record::write($held, out);)*)?
                        $($($crate::record::Record::write($field, out);)*)?
                    }
                )*}
            }
            fn read(input: &mut bytes::Bytes) -> Result<Self, $crate::DecodeError> {
                match <u8 as $crate::record::Record>::read(input)? {
                    $($tag => {
                        $($(let $held = $crate::record::Record::read(input)?;)*)?
                        $($(let $field = $crate::record::Record::read(input)?;)*)?
                        Ok(Self::$variant $(($($held),*))? $({ $($field),* })?)
                    })*
                    other => Err($crate::DecodeError::Unknown(stringify!($name), other.into())),
                }
            }
        }
    )*};
}
pub(crate) use record_enum;

/// A number takes a byte for each seven bits.
impl Record for u64 {
    fn write(&self, out: &mut BytesMut) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.put_u8(rest as u8);
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = input.try_get_u8().or(Err(DecodeError::Short("a number")))?;
            number |= Self::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(DecodeError::Unknown("number", number))
    }
}

macro_rules! record_numbers {
    ($($number:ty),*) => {$(
        impl Record for $number {
            fn write(&self, out: &mut BytesMut) {
                (*self as u64).write(out);
            }
            fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
                let number = u64::read(input)?;
                number.try_into().or(Err(DecodeError::Unknown("number", number)))
            }
        }
    )*};
}

record_numbers! { u8, u32, usize }

impl Record for bool {
    fn write(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(*self));
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        u8::read(input).map(|byte| byte != 0)
    }
}

impl Record for Duration {
    fn write(&self, out: &mut BytesMut) {
        (self.as_nanos() as u64).write(out);
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        u64::read(input).map(Self::from_nanos)
    }
}

/// A payload that nobody looks into. Only its length is recorded, and zeros take its place.
impl Record for Bytes {
    fn write(&self, out: &mut BytesMut) {
        self.len().write(out);
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        match usize::read(input)? {
            length if length <= PAYLOAD_MAX => Ok(vec![0; length].into()),
            length => Err(DecodeError::Unknown("length", length as u64)),
        }
    }
}

fn write_whole(bytes: &[u8], out: &mut BytesMut) {
    bytes.len().write(out);
    out.extend_from_slice(bytes);
}

fn read_whole(input: &mut Bytes) -> Result<Bytes, DecodeError> {
    let length = usize::read(input)?;
    if input.len() < length {
        return Err(DecodeError::Short("a payload"));
    }
    Ok(input.split_to(length))
}

impl Record for String {
    fn write(&self, out: &mut BytesMut) {
        write_whole(self.as_bytes(), out);
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        let text = read_whole(input)?;
        let length = text.len() as u64;
        Self::from_utf8(text.to_vec()).or(Err(DecodeError::Unknown("text of bytes", length)))
    }
}

/// The payload of an entry or a proposal. The algorithm looks into memberships only.
fn write_payload(kind: EntryKind, payload: &Bytes, out: &mut BytesMut) {
    match kind {
        EntryKind::Membership => write_whole(payload, out),
        _ => payload.write(out),
    }
}

fn read_payload(kind: EntryKind, input: &mut Bytes) -> Result<Bytes, DecodeError> {
    match kind {
        EntryKind::Membership => read_whole(input),
        _ => Bytes::read(input),
    }
}

impl Record for Entry {
    fn write(&self, out: &mut BytesMut) {
        self.position.write(out);
        self.kind.write(out);
        self.time.write(out);
        write_payload(self.kind, &self.payload, out);
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        let (position, kind) = (Position::read(input)?, EntryKind::read(input)?);
        Ok(Self {
            position,
            kind,
            time: u64::read(input)?,
            checksum: 0,
            payload: read_payload(kind, input)?,
        })
    }
}

impl Record for Proposal {
    fn write(&self, out: &mut BytesMut) {
        self.kind.write(out);
        write_payload(self.kind, &self.payload, out);
        self.conditions.write(out);
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        let kind = EntryKind::read(input)?;
        Ok(Self {
            payload: read_payload(kind, input)?,
            conditions: Conditions::read(input)?,
            ..Self::new(kind, 0, Bytes::new())
        })
    }
}

impl<T: Record> Record for Option<T> {
    fn write(&self, out: &mut BytesMut) {
        self.is_some().write(out);
        self.iter().for_each(|value| value.write(out));
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        bool::read(input)?.then(|| T::read(input)).transpose()
    }
}

impl<T: Record, E: Record> Record for Result<T, E> {
    fn write(&self, out: &mut BytesMut) {
        self.is_ok().write(out);
        match self {
            Ok(value) => value.write(out),
            Err(error) => error.write(out),
        }
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match bool::read(input)? {
            true => Ok(T::read(input)?),
            false => Err(E::read(input)?),
        })
    }
}

impl<T: Record> Record for Box<T> {
    fn write(&self, out: &mut BytesMut) {
        (**self).write(out);
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        T::read(input).map(Self::new)
    }
}

macro_rules! record_tuples {
    ($(($($part:ident $at:tt),*))*) => {$(
        impl<$($part: Record),*> Record for ($($part),*) {
            fn write(&self, out: &mut BytesMut) {
                $(self.$at.write(out);)*
            }
            fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
                Ok(($($part::read(input)?),*))
            }
        }
    )*};
}

record_tuples! { (A 0, B 1) (A 0, B 1, C 2) }

macro_rules! record_lists {
    ($($list:ident $(<$key:ident>)? [$($of:tt)*])*) => {$(
        impl<$($of)*> Record for record_lists!(@type $list $(<$key>)?) {
            fn write(&self, out: &mut BytesMut) {
                self.len().write(out);
                self.iter().for_each(|item| item.write(out));
            }
            fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
                (0..usize::read(input)?).map(|_| Record::read(input)).collect()
            }
        }
    )*};
    (@type Arc) => { Arc<[T]> };
    (@type $list:ident) => { $list<T> };
}

record_lists! { Vec[T: Record] VecDeque[T: Record] Arc[T: Record] BTreeSet[T: Record + Ord] }

impl<K: Record + Ord, V: Record> Record for BTreeMap<K, V> {
    fn write(&self, out: &mut BytesMut) {
        self.len().write(out);
        for (key, value) in self {
            key.write(out);
            value.write(out);
        }
    }
    fn read(input: &mut Bytes) -> Result<Self, DecodeError> {
        (0..usize::read(input)?)
            .map(|_| Record::read(input))
            .collect()
    }
}

record_struct! {
    ReplicaId { 0 }
    Position { term, index }
    Member { id, incarnation, address, role, next_role, promote_when_caught_up, replaces, priority, witness }
    Membership { version, members, timing }
    Timing { heartbeat, election }
    Leases { longest, drift }
    Conditions { leader_term, members_version, index_max }
    HardState { term, vote, committed, replaced_in, diverged_at, lost_up_to }
    Base { position, membership, terms }
    Config {
        cluster, id, incarnation, boot, timing, witness, leases, founding_wait, seed, message_bytes_max, in_flight_bytes_max,
        in_flight_messages_max, uncommitted_bytes_max, cache_bytes_max, apply_bytes_max
    }
    Now { monotonic, wall }
    Question { from, number, term, index, time, question }
    Message { cluster, from, to, from_incarnation, to_incarnation, boot, term, body }
    Stamp { number, sent, round }
    RequestVote { number, kind, last }
    RequestVoteReply { number, kind, granted }
    AppendEntries { stamp, prev, committed, compact_to, entries, time, acknowledged }
    Heartbeat { stamp, committed }
    AppendEntriesReply { stamp, promise, is_fit, outcome }
    InstallSnapshot { number, base, content, offset, data, done }
    InstallSnapshotReply { number, outcome }
    Forward { sequence, proposal }
    Outputs {
        messages, write, install, apply, proposed, reads, questions, answers, fetch, pieces, snapshot_replies, events
    }
    Write { number, hard_state, base, entries }
    Fetch { to, first, last, bytes_max }
}

record_enum! {
    EntryKind { Noop = 0, Command = 1, Membership = 2, Commands = 3, Session = 4, Digest = 5, Wake = 6, Skip = 7 }
    Role { Voter = 0, Learner = 1 }
    State { Follower = 0, PreCandidate = 1, Candidate = 2, Leader = 3 }
    Input {
        Wake = 0, Message(message) = 1, Unreachable(peer) = 2, Propose { ticket, proposal } = 3, Read(ticket) = 4,
        Ask(ticket, question) = 5, Answer(question, answer) = 6, Flushed(write) = 7, Applied(index) = 8,
        Fetched(to, entries) = 9, SetTiming(timing) = 10, Compact(index) = 11, SnapshotStored(base) = 12,
        Accepting(accepting) = 13, TransferLeadership(to) = 14
    }
    VoteKind { PreVote = 0, Vote = 1, Transfer = 2 }
    AppendOutcome { Matched(index) = 0, Rejected { prev, hint } = 1, Heartbeat = 2 }
    Content { Streamed(number) = 0, Stored { length, checksum } = 1 }
    SnapshotOutcome { Stored(offset) = 0, Received = 1, Refused = 2 }
    Body {
        RequestVote(request) = 1, RequestVoteReply(reply) = 2, AppendEntries(append) = 3, AppendEntriesReply(reply) = 4,
        InstallSnapshot(piece) = 5, InstallSnapshotReply(reply) = 6, Forward(forward) = 7,
        ForwardReply(sequence, outcome) = 8, ReadIndex(number) = 9, ReadIndexReply { number, index } = 10,
        TimeoutNow = 11, Removed(version) = 12, Heartbeat(heartbeat) = 13, BeginLogAfter(base) = 14, Replaced(version) = 15,
        LaterStart(boot) = 16, Ask(number, question) = 17, Answer(number, answer) = 18
    }
    Apply { Nothing = 0, Entries(slices) = 1, Stored { first, last } = 2 }
    Refusal {
        NoLeader = 0, Transferring = 1, Busy = 2, DiskFull = 3, Condition(today) = 4, Change(error) = 5, Unknown = 6,
        Witness = 7
    }
    ChangeError {
        UnderWay = 0, Unknown(id) = 1, Known(id) = 2, AddressInUse(address, by) = 3, NoVoters = 4, Lags(id, entries) = 5,
        Timing(timing) = 6, Unreadable = 7, NoQuorum(absent) = 8, Witness(id) = 9, NobodyToLead = 10
    }
    Event {
        Leadership { term, leader, state } = 0, Campaigns(campaign) = 1, VoteRefused(candidate, reason) = 2,
        SteppedDown(reason) = 3, Removed = 4, Replaced(version) = 5, Diverged(at) = 6, Outnumbered = 7, Matches(member) = 8,
        LostEntries(member, at) = 9, WitnessMismatch = 10, Ignored(from, reason) = 11
    }
    Campaign { Silence(leader, time) = 0, Transfer(leader) = 1 }
    VoteRefusal { HasLeader(leader) = 0, OldLog(last) = 1, OldTerm = 2, Voted(other) = 3, NoPart = 4 }
    StepDown {
        Transferred(to) = 0, HigherTerm(by) = 1, NoContact = 2, SlowDisk = 3, NoProgress = 4, NotAVoter = 5
    }
    IgnoreReason {
        OtherRecipient = 0, SenderIncarnation = 1, RecipientIncarnation = 2, FormerBoot = 3, DistantTerm = 4
    }
}
