//! The messages of the fixture `messages`. They contain every variant of every enum, and
//! adjacent fields have different values, so that a changed order is detected.

use std::time::Duration;

use littleraft::raw::Bytes;
use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, Content, Forward, Heartbeat,
    InstallSnapshot, InstallSnapshotReply, Ping, RequestHeader, RequestVote, RequestVoteReply,
    SnapshotOutcome, VoteKind,
};
use littleraft_core::{
    Change, ChangeError, ClusterTime, Codec, Entry, EntryKind, Index, Instant, LogId, Member,
    MemberId, Membership, Message, Proposal, ReadRound, Rejection, Replacement, ReplicaId, Role,
    RpcId, SnapshotMeta, Timing,
};

const ID: ReplicaId = ReplicaId(8);
const POSITION: LogId = LogId { term: 9, index: 10 };
const HEADER: RequestHeader = RequestHeader {
    rpc_id: RpcId(11),
    sent_at: Instant::from_nanos(12),
    read_round: ReadRound(13),
    timeout_estimate: Duration::from_nanos(14),
    transfer_allowance: Duration::from_nanos(17),
};
const TIMING: Timing =
    Timing { heartbeat: Duration::from_millis(15), election: Duration::from_millis(160) };

pub fn messages() -> impl Iterator<Item = Message> {
    let bodies = [elections(), replication(), snapshots(), requests(), rejections(), joining()];
    bodies.into_iter().flatten().map(|body| Message {
        cluster: 1,
        from: MemberId::new(2, 3),
        to: MemberId::new(4, 5),
        process: 6,
        term: 7,
        body,
    })
}

fn members() -> Vec<Member> {
    let replaced = Member {
        directory_id: Some(21),
        replacement: Some(Replacement { directory_id: 22, is_promoted: true }),
        priority: 23,
        metadata: "24".into(),
        admin_port: Some(7009),
        ..Member::voter(1, "one:7001")
    };
    let learner = Member {
        role: None,
        next_role: Some(Role::Learner),
        promote_when_caught_up: true,
        replaces: Some(ReplicaId(1)),
        ..Member::voter(2, "two:7002")
    };
    let witness = Member { directory_id: Some(25), ..Member::witness(3, "three:7003") };
    vec![replaced, learner, witness]
}

fn base() -> SnapshotMeta {
    SnapshotMeta {
        position: POSITION,
        membership: Membership {
            version: 31,
            members: members(),
            timing: Some(TIMING),
            cluster: 32,
            token_hash: 33,
            settings_hash: 34,
            min_release: Some((150, 151)),
            state_machine_version: Some(35),
            predecessor: Some(36),
            is_deleted: Some(true),
        },
        terms: vec![LogId::new(1, 2), LogId::new(5, 9)],
    }
}

fn elections() -> Vec<Body> {
    let mut bodies = vec![
        Body::TimeoutNow,
        Body::Transfer(None),
        Body::Transfer(Some(ID)),
        Body::Stopped,
        Body::Removed { committed: POSITION, is_replaced: true },
    ];
    for kind in [VoteKind::PreVote, VoteKind::Vote, VoteKind::Transfer] {
        let rpc_id = RpcId(41);
        let sent_at = Instant::from_nanos(42);
        bodies.push(Body::RequestVote(RequestVote {
            rpc_id,
            sent_at,
            timeout_estimate: Duration::from_nanos(43),
            kind,
            last_log: POSITION,
        }));
        bodies.push(Body::RequestVoteReply(RequestVoteReply {
            rpc_id,
            sent_at,
            kind,
            vote_granted: kind == VoteKind::PreVote,
            time: Some(ClusterTime::from_nanos(44)),
            timer_wait: None,
        }));
    }
    bodies
}

fn replication() -> Vec<Body> {
    let kinds = [
        EntryKind::Noop,
        EntryKind::Command,
        EntryKind::Membership,
        EntryKind::Session,
        EntryKind::Digest,
        EntryKind::Wake,
    ];
    let entries = (11..).zip(kinds).map(|(index, kind)| {
        let payload = match kind {
            EntryKind::Membership => base().membership.to_bytes(),
            _ => Bytes::from("51"),
        };
        Entry {
            position: LogId::new(index, 9),
            kind,
            time: 52,
            checksum: crc32c::crc32c(&payload),
            payload,
            proposal: 50,
        }
    });
    let append = AppendEntries {
        header: HEADER,
        prev_log: POSITION,
        leader_commit: Index(53),
        compact_to: Index(54),
        entries: entries.collect(),
        time: ClusterTime::from_nanos(55),
        acknowledged: Some(Index(56)),
    };
    let outcomes = [
        AppendOutcome::Matched(Index(57)),
        AppendOutcome::Rejected { prev_log_index: Index(58), hint: POSITION },
        AppendOutcome::Heartbeat,
    ];
    let replies = outcomes.map(|outcome| {
        Body::AppendEntriesReply(AppendEntriesReply {
            request: HEADER,
            promise: Duration::from_nanos(59),
            is_eligible_to_lead: true,
            is_slow: false,
            outcome,
        })
    });
    let heartbeat = Heartbeat { header: HEADER, leader_commit: Index(61) };
    [&[Body::AppendEntries(append), Body::Heartbeat(heartbeat)][..], &replies].concat()
}

fn snapshots() -> Vec<Body> {
    let contents = [Content::Streamed(71), Content::File { length: 72, checksum: 73 }];
    let chunks = contents.map(|content| {
        Body::InstallSnapshot(Box::new(InstallSnapshot {
            rpc_id: 74,
            base: base(),
            content,
            offset: 75,
            data: "76".into(),
            done: true,
        }))
    });
    let outcomes =
        [SnapshotOutcome::NextOffset(77), SnapshotOutcome::Received, SnapshotOutcome::Rejected];
    let replies = outcomes
        .map(|outcome| Body::InstallSnapshotReply(InstallSnapshotReply { rpc_id: 78, outcome }));
    [&chunks[..], &replies, &[Body::BeginLogAfter(base().into())]].concat()
}

fn requests() -> Vec<Body> {
    let changes = vec![
        Change::Add(Member::voter(ID, "eight:7008")),
        Change::Remove(ID),
        Change::SetRole(ID, Role::Voter),
        Change::SetAddress(ID, "81".into()),
        Change::SetPriority(ID, 82),
        Change::Claim(MemberId::new(ID, 83)),
        Change::SetTiming(TIMING),
        Change::SetMetadata(ID, "84".into()),
        Change::SetAdminPort(ID, 7010),
        Change::SetSettings(ID, "95".into(), 96, 97),
        Change::RaiseMinRelease((98, 99)),
        Change::RaiseVersion(100),
        Change::Delete,
    ];
    let payload = changes.to_bytes();
    let proposal = Proposal {
        after: 85,
        members_version: Some(86),
        ..Proposal::new(EntryKind::Membership, crc32c::crc32c(&payload), payload)
    };
    vec![
        Body::Forward(vec![Forward { number: 87, proposal }]),
        Body::ReadIndex(ReadRound(88)),
        Body::ReadIndexReply { round: ReadRound(89), index: Index(90) },
        Body::Query(91, "92".into()),
        Body::QueryReply(93, Some("94".into())),
        Body::QueryReply(u64::MAX, None),
    ]
}

fn rejections() -> Vec<Body> {
    let errors = [
        ChangeError::InProgress,
        ChangeError::MemberNotFound(ID),
        ChangeError::AlreadyMember(ID),
        ChangeError::AddressInUse("101".into(), ID),
        ChangeError::NoVoters,
        ChangeError::Lagging(ID, Some(102)),
        ChangeError::Timing(TIMING),
        ChangeError::Unreadable,
        ChangeError::NoQuorum(vec![ID]),
        ChangeError::Witness(ID),
        ChangeError::NoEligibleLeader,
        ChangeError::StillActive(ID),
        ChangeError::Unconfirmed,
        ChangeError::WildcardAddress(ID),
    ];
    let others = [
        Rejection::NoLeader,
        Rejection::Transferring,
        Rejection::Busy,
        Rejection::DiskFull,
        Rejection::VersionMismatch(103),
        Rejection::Gap(104),
        Rejection::Witness,
        Rejection::PrefixInUse,
        Rejection::ApplyPaused,
        Rejection::TooLarge(105),
    ];
    let rejections = others.into_iter().chain(errors.map(Rejection::Change));
    rejections.map(|rejection| Body::ForwardRejected(105, rejection)).collect()
}

fn joining() -> Vec<Body> {
    let ping = Box::new(Ping {
        source: "one:7001".into(),
        target: "two:7002".into(),
        missing: vec![MemberId::new(ID, 111)],
        is_caught_up: true,
        settings_hash: 112,
        address_hashes: vec![121, 122],
        state_machine_version: Some(123),
        predecessor: Some(124),
        release: Some((152, 153)),
        timer_wait: Some(156),
        sent: Instant::from_nanos(119),
        round_trip: Duration::from_nanos(120),
        latency: Some(121),
    });
    let request = JoinRequest {
        address: "eight:7008".into(),
        witness: false,
        token_hash: Some(113),
        may_add: true,
        initial_members: members(),
    };
    let mut bodies = vec![
        Body::Ping(ping.clone()),
        Body::Pong(ping, vec![(MemberId::new(ID, 114), "eight:7008".into())]),
        Body::Join(request.into()),
    ];
    let reasons = [
        JoinRejection::Token,
        JoinRejection::NotListed,
        JoinRejection::AddressOf(ID),
        JoinRejection::OtherAddress("115".into()),
        JoinRejection::Witness,
        JoinRejection::StillActive,
        JoinRejection::OtherCluster,
        JoinRejection::NoLeader,
        JoinRejection::Repairing,
        JoinRejection::OtherSettings,
        JoinRejection::NotReady,
        JoinRejection::InProgress,
        JoinRejection::WildcardAddress,
        JoinRejection::SoleFounder,
    ];
    let others = [
        JoinOutcome::Accepted(base()),
        JoinOutcome::NoCluster {
            settings_hash: Some(116),
            initial_state: Some(117),
            state_machine_version: Some(125),
            release: Some((154, 155)),
        },
    ];
    for outcome in others.into_iter().chain(reasons.map(JoinOutcome::Rejected)) {
        bodies.push(Body::JoinReply(Box::new(JoinReply {
            address: "eight:7008".into(),
            process: 118,
            outcome,
        })));
    }
    bodies
}
