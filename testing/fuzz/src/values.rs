//! Generates arbitrary messages, entries and memberships. They are encodable, but not necessarily
//! consistent.

use std::time::Duration;

use arbtest::arbitrary::{Result, Unstructured};
use bytes::Bytes;
use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, Content, Forward, Heartbeat,
    InstallSnapshot, InstallSnapshotReply, Ping, RequestHeader, RequestVote, RequestVoteReply,
    SnapshotOutcome, VoteKind,
};
use littleraft_core::{
    Change, Codec, Entry, EntryKind, HardState, Identity, Index, Instant, LogId, Member, MemberId,
    Membership, Message, Proposal, ReadRound, Rejection, Replacement, ReplicaId, Role, RpcId,
    SnapshotMeta, Timing,
};

const LIST_MAX: usize = 4;
const PAYLOAD_BYTES_MAX: usize = 64;

/// Generates a number. Most are small so that values often collide, and some are near the maximum.
pub fn number(u: &mut Unstructured<'_>) -> Result<u64> {
    Ok(match u.int_in_range(0..=9)? {
        0 => u.arbitrary()?,
        1 => u64::MAX - u.int_in_range(0..=2)?,
        _ => u.int_in_range(0..=8)?,
    })
}

pub fn optional<T>(
    u: &mut Unstructured<'_>,
    make: impl FnOnce(&mut Unstructured<'_>) -> Result<T>,
) -> Result<Option<T>> {
    u.arbitrary::<bool>()?.then(|| make(u)).transpose()
}

/// Generates a short list.
pub fn list<T>(
    u: &mut Unstructured<'_>,
    make: impl Fn(&mut Unstructured<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    (0..u.int_in_range(0..=LIST_MAX)?)
        .map(|_| make(u))
        .collect()
}

pub fn id(u: &mut Unstructured<'_>) -> Result<ReplicaId> {
    Ok(ReplicaId(match u.int_in_range(0..=9)? {
        0 => number(u)?,
        _ => u.int_in_range(1..=4)?,
    }))
}

/// Generates a member id. The directory id usually equals the replica id.
pub fn member_id(u: &mut Unstructured<'_>) -> Result<MemberId> {
    let id = id(u)?;
    Ok(MemberId::new(
        id,
        if u.ratio(3, 4)? { id.0 } else { number(u)? },
    ))
}

pub fn position(u: &mut Unstructured<'_>) -> Result<LogId> {
    Ok(LogId::new(number(u)?, number(u)?))
}

/// Generates a short byte string.
pub fn payload(u: &mut Unstructured<'_>) -> Result<Bytes> {
    let count = u.int_in_range(0..=PAYLOAD_BYTES_MAX)?;
    let count = count.min(u.len());
    Ok(Bytes::copy_from_slice(u.bytes(count)?))
}

pub fn role(u: &mut Unstructured<'_>) -> Result<Role> {
    Ok(*u.choose(&[Role::Voter, Role::Learner])?)
}

fn address(u: &mut Unstructured<'_>) -> Result<String> {
    Ok((*u.choose(&["", "a:1", "b:2", "größe:3"])?).into())
}

pub fn timing(u: &mut Unstructured<'_>) -> Result<Timing> {
    Ok(Timing {
        heartbeat: Duration::from_nanos(number(u)?),
        election: Duration::from_nanos(number(u)?),
    })
}

pub fn member(u: &mut Unstructured<'_>) -> Result<Member> {
    let own = member_id(u)?;
    Ok(Member {
        id: own.replica,
        directory_id: u.ratio(7, 8)?.then_some(own.directory_id),
        replacement: optional(u, replacement)?,
        address: address(u)?,
        role: optional(u, role)?,
        next_role: optional(u, role)?,
        promote_when_caught_up: u.arbitrary()?,
        replaces: optional(u, id)?,
        priority: u.arbitrary()?,
        witness: u.arbitrary()?,
        metadata: optional(u, address)?.unwrap_or_default(),
    })
}

pub fn membership(u: &mut Unstructured<'_>) -> Result<Membership> {
    Ok(Membership {
        token_hash: number(u)?,
        version: number(u)?,
        members: list(u, member)?,
        timing: optional(u, timing)?,
        cluster: number(u)?,
        settings_hash: number(u)?,
    })
}

fn replacement(u: &mut Unstructured<'_>) -> Result<Replacement> {
    Ok(Replacement {
        directory_id: number(u)?,
        is_promoted: u.arbitrary()?,
    })
}

pub fn base(u: &mut Unstructured<'_>) -> Result<SnapshotMeta> {
    let LogId { index, term } = position(u)?;
    let mut terms = list(u, position)?;
    terms.truncate(SnapshotMeta::TERMS_MAX);
    Ok(SnapshotMeta {
        // The highest bit of the term is a flag.
        position: LogId::new(index, term >> 1),
        membership: membership(u)?,
        terms,
    })
}

pub fn hard_state(u: &mut Unstructured<'_>) -> Result<HardState> {
    Ok(HardState {
        current_term: number(u)?,
        voted_for: optional(u, member_id)?,
        commit_index: number(u)?,
        diverged_at: optional(u, position)?,
        lost_up_to: optional(u, position)?,
    })
}

pub fn identity(u: &mut Unstructured<'_>) -> Result<Identity> {
    Ok(Identity {
        cluster: number(u)?,
        replica: id(u)?,
        directory_id: number(u)?,
    })
}

fn change(u: &mut Unstructured<'_>) -> Result<Change> {
    Ok(match u.int_in_range(0..=7)? {
        0 => Change::Add(member(u)?),
        1 => Change::Remove(id(u)?),
        2 => Change::SetRole(id(u)?, role(u)?),
        3 => Change::SetAddress(id(u)?, address(u)?),
        4 => Change::SetPriority(id(u)?, u.arbitrary()?),
        5 => Change::Claim(member_id(u)?),
        6 => Change::SetMetadata(id(u)?, address(u)?),
        _ => Change::SetTiming(timing(u)?),
    })
}

/// Generates a payload for an entry of this kind, either valid or arbitrary.
fn content(u: &mut Unstructured<'_>, kind: EntryKind, proposed: bool) -> Result<Bytes> {
    match kind {
        EntryKind::Noop => Ok(Bytes::new()),
        EntryKind::Membership if u.ratio(3, 4)? => Ok(if proposed {
            list(u, change)?.to_bytes()
        } else {
            membership(u)?.to_bytes()
        }),
        _ => payload(u),
    }
}

fn kind(u: &mut Unstructured<'_>) -> Result<EntryKind> {
    Ok(*u.choose(&[
        EntryKind::Command,
        EntryKind::Noop,
        EntryKind::Membership,
        EntryKind::Session,
        EntryKind::Digest,
        EntryKind::Wake,
    ])?)
}

/// Returns a checksum for the payload, usually the correct one.
fn checksum(u: &mut Unstructured<'_>, payload: &Bytes) -> Result<u32> {
    if u.ratio(9, 10)? {
        Ok(crc32c::crc32c(payload))
    } else {
        u.arbitrary()
    }
}

pub fn entry(u: &mut Unstructured<'_>) -> Result<Entry> {
    let at = position(u)?;
    entry_at(u, at)
}

pub fn entry_at(u: &mut Unstructured<'_>, position: LogId) -> Result<Entry> {
    let kind = kind(u)?;
    let payload = content(u, kind, false)?;
    Ok(Entry {
        position,
        proposal: number(u)?,
        kind,
        time: number(u)?,
        checksum: checksum(u, &payload)?,
        payload,
    })
}

/// Generates entries, usually consecutive ones that follow `prev`.
fn entries(u: &mut Unstructured<'_>, prev: LogId) -> Result<Vec<Entry>> {
    if u.ratio(1, 10)? {
        return list(u, entry);
    }
    let mut at = prev;
    let mut entries = Vec::new();
    for _ in 0..u.int_in_range(0..=LIST_MAX)? {
        at.index = at.index.saturating_add(1);
        at.term = at.term.saturating_add(u.int_in_range(0..=1)?);
        entries.push(entry_at(u, at)?);
    }
    Ok(entries)
}

pub fn proposal(u: &mut Unstructured<'_>) -> Result<Proposal> {
    let kind = kind(u)?;
    let payload = content(u, kind, true)?;
    Ok(Proposal {
        kind,
        checksum: checksum(u, &payload)?,
        payload,
        after: number(u)?,
        members_version: optional(u, number)?,
    })
}

fn rejection(u: &mut Unstructured<'_>) -> Result<Rejection> {
    let number = number(u)?;
    Ok(u.choose(&[
        Rejection::NoLeader,
        Rejection::Transferring,
        Rejection::Busy,
        Rejection::DiskFull,
        Rejection::VersionMismatch(number),
        Rejection::Gap(number),
        Rejection::PrefixInUse,
        Rejection::Witness,
    ])?
    .clone())
}

fn header(u: &mut Unstructured<'_>) -> Result<RequestHeader> {
    Ok(RequestHeader {
        rpc_id: RpcId(number(u)?),
        sent_at: Instant::from_nanos(number(u)?),
        read_round: ReadRound(number(u)?),
        timeout_estimate: Duration::from_nanos(number(u)?),
        transfer_allowance: Duration::from_nanos(number(u)?),
    })
}

fn vote_kind(u: &mut Unstructured<'_>) -> Result<VoteKind> {
    Ok(*u.choose(&[VoteKind::PreVote, VoteKind::Vote, VoteKind::Transfer])?)
}

fn append(u: &mut Unstructured<'_>) -> Result<AppendEntries> {
    let prev = position(u)?;
    Ok(AppendEntries {
        header: header(u)?,
        prev_log: prev,
        leader_commit: Index(number(u)?),
        compact_to: Index(number(u)?),
        time: number(u)?,
        acknowledged: optional(u, number)?.map(Index),
        entries: entries(u, prev)?.into(),
    })
}

fn append_outcome(u: &mut Unstructured<'_>) -> Result<AppendOutcome> {
    Ok(match u.int_in_range(0..=4)? {
        0 => AppendOutcome::Heartbeat,
        1 | 2 => AppendOutcome::Matched(Index(number(u)?)),
        _ => AppendOutcome::Rejected {
            prev_log_index: Index(number(u)?),
            hint: position(u)?,
        },
    })
}

fn chunk(u: &mut Unstructured<'_>) -> Result<InstallSnapshot> {
    Ok(InstallSnapshot {
        rpc_id: number(u)?,
        base: base(u)?,
        content: snapshot_content(u)?,
        offset: number(u)?,
        data: payload(u)?,
        done: u.arbitrary()?,
    })
}

fn snapshot_content(u: &mut Unstructured<'_>) -> Result<Content> {
    Ok(if u.arbitrary()? {
        Content::Streamed(number(u)?)
    } else {
        Content::File {
            length: number(u)?,
            checksum: u.arbitrary()?,
        }
    })
}

fn snapshot_outcome(u: &mut Unstructured<'_>) -> Result<SnapshotOutcome> {
    Ok(match u.int_in_range(0..=2)? {
        0 => SnapshotOutcome::NextOffset(number(u)?),
        1 => SnapshotOutcome::Received,
        _ => SnapshotOutcome::Rejected,
    })
}

fn ping(u: &mut Unstructured<'_>) -> Result<Ping> {
    Ok(Ping {
        source: address(u)?,
        target: address(u)?,
        missing: list(u, member_id)?,
        is_caught_up: u.arbitrary()?,
        settings_hash: number(u)?,
        address_hashes: vec![number(u)?],
        sent: number(u)?,
        round_trip: number(u)?,
        latency: optional(u, number)?,
    })
}

fn join_request(u: &mut Unstructured<'_>) -> Result<JoinRequest> {
    Ok(JoinRequest {
        address: address(u)?,
        witness: u.arbitrary()?,
        token_hash: optional(u, number)?,
        may_add: u.arbitrary()?,
        initial_members: list(u, member)?,
    })
}

fn join_rejection(u: &mut Unstructured<'_>) -> Result<JoinRejection> {
    let all = [
        JoinRejection::Token,
        JoinRejection::NotListed,
        JoinRejection::AddressOf(id(u)?),
        JoinRejection::OtherAddress(address(u)?),
        JoinRejection::Witness,
        JoinRejection::StillActive,
        JoinRejection::OtherCluster,
        JoinRejection::NoLeader,
        JoinRejection::Repairing,
        JoinRejection::OtherSettings,
        JoinRejection::NotReady,
        JoinRejection::InProgress,
    ];
    u.choose(&all).cloned()
}

fn join_reply(u: &mut Unstructured<'_>) -> Result<JoinReply> {
    Ok(JoinReply {
        address: address(u)?,
        process: number(u)?,
        outcome: match u.int_in_range(0..=2)? {
            0 => JoinOutcome::Accepted(base(u)?),
            1 => JoinOutcome::NoCluster {
                settings_hash: optional(u, number)?,
                initial_state: optional(u, number)?,
            },
            _ => JoinOutcome::Rejected(join_rejection(u)?),
        },
    })
}

pub fn body(u: &mut Unstructured<'_>) -> Result<Body> {
    Ok(match u.int_in_range(0..=21)? {
        0 => Body::RequestVote(RequestVote {
            rpc_id: RpcId(number(u)?),
            kind: vote_kind(u)?,
            last_log: position(u)?,
            sent_at: Instant::from_nanos(number(u)?),
            timeout_estimate: Duration::from_nanos(number(u)?),
        }),
        1 => Body::RequestVoteReply(RequestVoteReply {
            rpc_id: RpcId(number(u)?),
            kind: vote_kind(u)?,
            vote_granted: u.arbitrary()?,
            sent_at: Instant::from_nanos(number(u)?),
        }),
        2 => Body::AppendEntries(append(u)?),
        3 => Body::AppendEntriesReply(AppendEntriesReply {
            request: header(u)?,
            promise: Duration::from_nanos(number(u)?),
            is_eligible_to_lead: u.arbitrary()?,
            is_slow: u.arbitrary()?,
            outcome: append_outcome(u)?,
        }),
        4 => Body::InstallSnapshot(chunk(u)?.into()),
        5 => Body::InstallSnapshotReply(InstallSnapshotReply {
            rpc_id: number(u)?,
            outcome: snapshot_outcome(u)?,
        }),
        6 => Body::Forward(Forward {
            number: number(u)?,
            proposal: proposal(u)?,
        }),
        7 => Body::ForwardRejected(number(u)?, rejection(u)?),
        8 => Body::ReadIndex(ReadRound(number(u)?)),
        9 => Body::ReadIndexReply {
            round: ReadRound(number(u)?),
            index: Index(number(u)?),
        },
        10 => Body::TimeoutNow,
        11 => Body::Heartbeat(Heartbeat {
            header: header(u)?,
            leader_commit: Index(number(u)?),
        }),
        12 => Body::Removed {
            committed: position(u)?,
            is_replaced: u.arbitrary()?,
        },
        13 => Body::Query(number(u)?, payload(u)?),
        14 => Body::BeginLogAfter(base(u)?.into()),
        15 => Body::Transfer(optional(u, id)?),
        16 => Body::Stopped,
        17 => Body::Ping(ping(u)?.into()),
        18 => Body::Pong(
            ping(u)?.into(),
            list(u, |u| Ok((member_id(u)?, address(u)?)))?,
        ),
        19 => Body::Join(join_request(u)?.into()),
        20 => Body::JoinReply(join_reply(u)?.into()),
        _ => Body::QueryReply(number(u)?, optional(u, payload)?),
    })
}

pub fn message(u: &mut Unstructured<'_>) -> Result<Message> {
    Ok(Message {
        cluster: number(u)?,
        from: member_id(u)?,
        to: member_id(u)?,
        process: number(u)?,
        term: number(u)?,
        body: body(u)?,
    })
}
