//! Tests that the encoding is complete and stable, and that decoding arbitrary bytes is safe.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Body, Content, Forward, Heartbeat,
    InstallSnapshot, InstallSnapshotReply, Ping, RequestHeader, RequestVote, RequestVoteReply,
    SnapshotOutcome, VoteKind,
};
use littleraft_core::{
    Change, ChangeError, ClusterTime, Codec, DecodeError, Entry, EntryKind, HardState, Identity,
    Index, Instant, LogId, Member, MemberId, Membership, Message, Proposal, ReadRound, Rejection,
    Replacement, ReplicaId, Role, RpcId, SnapshotMeta, Timing,
};

/// A generator of random values of all types.
struct Generator(fastrand::Rng);

impl Generator {
    fn with_seed(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    fn number(&mut self) -> u64 {
        // Include the extremes as well as small and large numbers.
        match self.0.u8(..5) {
            0 => 0,
            1 => u64::MAX,
            2 => self.0.u64(..256),
            _ => self.0.u64(..),
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.number() % bound
    }

    fn header(&mut self) -> RequestHeader {
        RequestHeader {
            rpc_id: RpcId(self.number()),
            sent_at: Instant::from_nanos(self.number()),
            read_round: ReadRound(self.number()),
            timeout_estimate: Duration::from_nanos(self.number()),
            transfer_allowance: Duration::from_nanos(self.number()),
        }
    }

    fn flag(&mut self) -> bool {
        self.below(2) == 1
    }

    fn maybe<T>(&mut self, make: impl Fn(&mut Self) -> T) -> Option<T> {
        self.flag().then(|| make(self))
    }

    fn list<T>(&mut self, make: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.below(4)).map(|_| make(self)).collect()
    }

    fn id(&mut self) -> ReplicaId {
        ReplicaId(self.number())
    }

    fn position(&mut self) -> LogId {
        LogId::new(self.number(), self.number())
    }

    fn payload(&mut self) -> Bytes {
        let length = self.below(40);
        (0..length).map(|_| self.number() as u8).collect()
    }

    fn entry(&mut self) -> Entry {
        Entry {
            position: self.position(),
            proposal: self.number(),
            kind: self.kind(),
            time: self.number(),
            checksum: self.number() as u32,
            payload: self.payload(),
        }
    }

    fn kind(&mut self) -> EntryKind {
        let kinds = [
            EntryKind::Noop,
            EntryKind::Command,
            EntryKind::Membership,
            EntryKind::Session,
            EntryKind::Digest,
            EntryKind::Wake,
        ];
        kinds[self.below(kinds.len() as u64) as usize]
    }

    fn proposal(&mut self) -> Proposal {
        Proposal {
            kind: self.kind(),
            checksum: self.number() as u32,
            payload: self.payload(),
            after: self.number(),
            members_version: self.maybe(Self::number),
        }
    }

    fn member_id(&mut self) -> MemberId {
        MemberId::new(self.id(), self.number())
    }

    fn timing(&mut self) -> Timing {
        Timing {
            heartbeat: Duration::from_nanos(self.number()),
            election: Duration::from_nanos(self.number()),
        }
    }

    fn address(&mut self) -> String {
        ["", "localhost:7001", "größe:1"][self.below(3) as usize].to_owned()
    }

    fn change(&mut self) -> Change {
        match self.below(13) {
            0 => Change::Add(self.member()),
            1 => Change::Remove(self.id()),
            2 => Change::SetRole(self.id(), self.role()),
            3 => Change::SetAddress(self.id(), self.address()),
            4 => Change::SetPriority(self.id(), self.number() as u32),
            5 => Change::Claim(self.member_id()),
            6 => Change::SetMetadata(self.id(), self.address()),
            7 => Change::SetAdminPort(self.id(), self.number() as u16),
            8 => Change::SetSettings(self.id(), self.address(), self.number(), self.number()),
            9 => Change::RaiseMinRelease((self.number() as u32, self.number() as u32)),
            10 => Change::RaiseVersion(self.number() as u32),
            11 => Change::Delete,
            _ => Change::SetTiming(self.timing()),
        }
    }

    fn rejection(&mut self) -> Rejection {
        let error = match self.below(14) {
            0 => ChangeError::InProgress,
            1 => ChangeError::MemberNotFound(self.id()),
            2 => ChangeError::AlreadyMember(self.id()),
            3 => ChangeError::AddressInUse(self.address(), self.id()),
            4 => ChangeError::NoVoters,
            5 => ChangeError::Lagging(self.id(), self.maybe(Self::number)),
            6 => ChangeError::Timing(self.timing()),
            7 => ChangeError::NoQuorum(self.list(Self::id)),
            8 => ChangeError::Witness(self.id()),
            9 => ChangeError::NoEligibleLeader,
            10 => ChangeError::StillActive(self.id()),
            11 => ChangeError::Unconfirmed,
            12 => ChangeError::WildcardAddress(self.id()),
            _ => ChangeError::Unreadable,
        };
        match self.below(9) {
            0 => Rejection::NoLeader,
            1 => Rejection::Transferring,
            2 => Rejection::Busy,
            3 => Rejection::DiskFull,
            4 => Rejection::VersionMismatch(self.number()),
            5 => Rejection::Gap(self.number()),
            6 => Rejection::Witness,
            7 => Rejection::PrefixInUse,
            _ => Rejection::Change(error),
        }
    }

    fn role(&mut self) -> Role {
        [Role::Voter, Role::Learner][self.below(2) as usize]
    }

    fn member(&mut self) -> Member {
        Member {
            id: self.id(),
            directory_id: self.maybe(Self::number),
            replacement: self.maybe(|generator| Replacement {
                directory_id: generator.number(),
                is_promoted: generator.flag(),
            }),
            address: self.address(),
            role: self.maybe(Self::role),
            next_role: self.maybe(Self::role),
            promote_when_caught_up: self.flag(),
            replaces: self.maybe(Self::id),
            priority: self.number() as u32,
            witness: self.flag(),
            metadata: self.maybe(Self::address).unwrap_or_default(),
            admin_port: self.maybe(Self::number).map(|number| number as u16),
        }
    }

    fn base(&mut self) -> SnapshotMeta {
        SnapshotMeta {
            position: self.position(),
            membership: Membership {
                token_hash: self.number(),
                version: self.number(),
                members: self.list(Self::member),
                timing: self.maybe(Self::timing),
                cluster: self.number(),
                settings_hash: self.number(),
                state_machine_version: self.maybe(|values| values.number() as u32),
                predecessor: self.maybe(Self::number),
                is_deleted: self.maybe(|_| true),
                min_release: self.maybe(|values| (values.number() as u32, values.number() as u32)),
            },
            terms: self.list(Self::position),
        }
    }

    fn vote_kind(&mut self) -> VoteKind {
        [VoteKind::PreVote, VoteKind::Vote, VoteKind::Transfer][self.below(3) as usize]
    }

    fn ping(&mut self) -> Box<Ping> {
        Box::new(Ping {
            source: self.address(),
            target: self.address(),
            missing: self.list(Self::member_id),
            is_caught_up: self.flag(),
            settings_hash: self.number(),
            address_hashes: vec![self.number()],
            predecessor: self.maybe(Self::number),
            state_machine_version: self.maybe(|values| values.number() as u32),
            release: self.maybe(|values| (values.number() as u32, values.number() as u32)),
            sent: Instant::from_nanos(self.number()),
            round_trip: Duration::from_nanos(self.number()),
            latency: self.maybe(Self::number),
            timer_wait: self.maybe(Self::number),
        })
    }

    fn join_request(&mut self) -> JoinRequest {
        JoinRequest {
            address: self.address(),
            witness: self.flag(),
            token_hash: self.maybe(Self::number),
            may_add: self.flag(),
            initial_members: self.list(Self::member),
        }
    }

    fn join_reply(&mut self) -> JoinReply {
        let outcome = match self.below(3) {
            0 => JoinOutcome::Accepted(self.base()),
            1 => JoinOutcome::NoCluster {
                state_machine_version: self.maybe(|values| values.number() as u32),
                release: self.maybe(|values| (values.number() as u32, values.number() as u32)),
                settings_hash: self.maybe(Self::number),
                initial_state: self.maybe(Self::number),
            },
            _ => {
                let reasons = join_rejections();
                JoinOutcome::Rejected(reasons[self.below(reasons.len() as u64) as usize].clone())
            }
        };
        JoinReply { address: self.address(), process: self.number(), outcome }
    }

    fn body(&mut self) -> Body {
        match self.below(23) {
            0 => Body::RequestVote(RequestVote {
                rpc_id: RpcId(self.number()),
                kind: self.vote_kind(),
                last_log: self.position(),
                sent_at: Instant::from_nanos(self.number()),
                timeout_estimate: Duration::from_nanos(self.number()),
            }),
            1 => Body::RequestVoteReply(RequestVoteReply {
                rpc_id: RpcId(self.number()),
                kind: self.vote_kind(),
                vote_granted: self.flag(),
                sent_at: Instant::from_nanos(self.number()),
                time: None,
                timer_wait: self.maybe(Self::number),
            }),
            2 => Body::AppendEntries(AppendEntries {
                header: self.header(),
                prev_log: self.position(),
                leader_commit: Index(self.number()),
                compact_to: Index(self.number()),
                time: ClusterTime::from_nanos(self.number()),
                acknowledged: self.maybe(Self::number).map(Index),
                entries: self.list(Self::entry).into(),
            }),
            3 => Body::AppendEntriesReply(AppendEntriesReply {
                request: self.header(),
                promise: Duration::from_nanos(self.number()),
                is_eligible_to_lead: self.flag(),
                is_slow: self.flag(),
                outcome: match (self.flag(), self.flag()) {
                    (true, true) => AppendOutcome::Heartbeat,
                    (true, false) => AppendOutcome::Matched(Index(self.number())),
                    (false, _) => AppendOutcome::Rejected {
                        prev_log_index: Index(self.number()),
                        hint: self.position(),
                    },
                },
            }),
            4 => Body::InstallSnapshot(self.chunk().into()),
            5 => Body::InstallSnapshotReply(InstallSnapshotReply {
                rpc_id: self.number(),
                outcome: match self.below(3) {
                    0 => SnapshotOutcome::NextOffset(self.number()),
                    1 => SnapshotOutcome::Received,
                    _ => SnapshotOutcome::Rejected,
                },
            }),
            6 => Body::Forward(
                (0..self.below(20))
                    .map(|_| Forward { number: self.number(), proposal: self.proposal() })
                    .collect(),
            ),
            7 => Body::ForwardRejected(self.number(), self.rejection()),
            8 => Body::ReadIndex(ReadRound(self.number())),
            9 => Body::ReadIndexReply {
                round: ReadRound(self.number()),
                index: Index(self.number()),
            },
            10 => Body::Removed { committed: self.position(), is_replaced: self.flag() },
            11 => Body::Heartbeat(Heartbeat {
                header: self.header(),
                leader_commit: Index(self.number()),
            }),
            12 => Body::Transfer(self.maybe(Self::id)),
            13 => Body::Query(self.number(), self.payload()),
            14 => Body::QueryReply(self.number(), self.maybe(Self::payload)),
            15 => Body::Stopped,
            16 => Body::BeginLogAfter(self.base().into()),
            17 => Body::Ping(self.ping()),
            18 => Body::Pong(
                self.ping(),
                self.list(|generator| (generator.member_id(), generator.address())),
            ),
            19 => Body::Join(self.join_request().into()),
            20 => Body::JoinReply(self.join_reply().into()),
            _ => Body::TimeoutNow,
        }
    }

    fn chunk(&mut self) -> InstallSnapshot {
        InstallSnapshot {
            rpc_id: self.number(),
            base: self.base(),
            content: if self.flag() {
                Content::Streamed(self.number())
            } else {
                Content::File { length: self.number(), checksum: self.number() as u32 }
            },
            offset: self.number(),
            data: self.payload(),
            done: self.flag(),
        }
    }

    fn message(&mut self) -> Message {
        Message {
            cluster: self.number(),
            from: self.member_id(),
            to: self.member_id(),
            process: self.number(),
            term: self.number(),
            body: self.body(),
        }
    }
}

/// Returns all reasons, in the order of their codes.
fn join_rejections() -> [JoinRejection; 13] {
    [
        JoinRejection::Token,
        JoinRejection::NotListed,
        JoinRejection::AddressOf(ReplicaId(3)),
        JoinRejection::OtherAddress("localhost:7001".repeat(20)),
        JoinRejection::Witness,
        JoinRejection::StillActive,
        JoinRejection::OtherCluster,
        JoinRejection::NoLeader,
        JoinRejection::Repairing,
        JoinRejection::OtherSettings,
        JoinRejection::NotReady,
        JoinRejection::InProgress,
        JoinRejection::WildcardAddress,
    ]
}

fn check_round_trip<T: Codec + PartialEq + std::fmt::Debug>(value: &T) {
    let bytes = value.to_bytes();
    assert_eq!(T::from_bytes(bytes.clone()).as_ref(), Ok(value));
    let mut trailing = BytesMut::from(&bytes[..]);
    trailing.put_u8(0);
    assert_eq!(T::from_bytes(trailing.freeze()), Err(DecodeError::Trailing(1)));
}

#[test]
fn values_round_trip() {
    let mut generator = Generator::with_seed(1);
    for _ in 0..3000 {
        check_round_trip(&generator.message());
        check_round_trip(&generator.entry());
        check_round_trip(&generator.base());
        check_round_trip(&generator.change());
        check_round_trip(&generator.join_request());
        check_round_trip(&generator.join_reply());
        check_round_trip(&HardState {
            current_term: generator.number(),
            voted_for: generator.maybe(Generator::member_id),
            commit_index: generator.number(),
            diverged_at: generator.maybe(Generator::position),
            lost_up_to: generator.maybe(Generator::position),
        });
        check_round_trip(&Identity {
            cluster: generator.number(),
            replica: generator.id(),
            directory_id: generator.number(),
        });
    }
}

#[test]
fn message_size_estimate_is_an_upper_bound() {
    let mut generator = Generator::with_seed(2);
    for _ in 0..3000 {
        let message = generator.message();
        assert!(
            message.to_bytes().len() <= message.bytes(),
            "{} > {}: {message:?}",
            message.to_bytes().len(),
            message.bytes()
        );
    }
}

#[test]
fn truncated_bytes_are_an_error() {
    let mut generator = Generator::with_seed(3);
    for _ in 0..300 {
        let bytes = generator.message().to_bytes();
        for length in 0..bytes.len() {
            let cut = Message::from_bytes(bytes.slice(..length));
            assert_eq!(cut, Err(DecodeError::Truncated));
        }
    }
}

#[test]
fn flipped_bits_never_panic() {
    let mut generator = Generator::with_seed(4);
    for _ in 0..200 {
        let bytes = generator.message().to_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let _ = Message::from_bytes(flipped.into());
        }
    }
}

#[test]
fn random_bytes_never_panic() {
    let mut generator = Generator::with_seed(5);
    // The version and the array header, without which decoding would stop at the first byte.
    let prefix = generator.message().to_bytes().slice(..2);
    for _ in 0..20_000 {
        let mut noise: Vec<u8> =
            (0..generator.below(120)).map(|_| generator.number() as u8).collect();
        let _ = Entry::from_bytes(noise.clone().into());
        let _ = Identity::from_bytes(noise.clone().into());
        if let Some(start) = noise.get_mut(..prefix.len()) {
            start.copy_from_slice(&prefix);
        }
        let _ = Message::from_bytes(noise.into());
    }
}

fn golden_entry() -> Entry {
    Entry {
        position: LogId::new(5, 2),
        proposal: 0x1111_1111_0000_0007,
        kind: EntryKind::Command,
        time: 0x0102_0304_0506_0708,
        checksum: 0xaabb_ccdd,
        payload: Bytes::from_static(b"x=1"),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A change to these bytes is a format change: older log files become unreadable, and different
/// versions can no longer communicate.
#[test]
fn entry_encoding_is_stable() {
    let expected = concat!(
        "86",                 // six fields
        "820205",             // position: term, index
        "1b1111111100000007", // proposal
        "01",                 // kind
        "1b0102030405060708", // time
        "1aaabbccdd",         // checksum
        "43",                 // payload
        "783d31",
    );
    assert_eq!(hex(&golden_entry().to_bytes()), expected);
}

#[test]
fn message_encoding_is_stable() {
    let message = Message {
        cluster: 9,
        from: MemberId::new(2, 0xf0),
        to: MemberId::new(3, 0xf1),
        process: 4,
        term: 7,
        body: Body::AppendEntries(AppendEntries {
            header: RequestHeader {
                rpc_id: RpcId(0x11),
                sent_at: Instant::from_nanos(0x12),
                read_round: ReadRound(0x13),
                timeout_estimate: Duration::from_nanos(0x14),
                transfer_allowance: Duration::from_nanos(0x15),
            },
            prev_log: LogId::new(4, 1),
            leader_commit: Index(3),
            compact_to: Index(2),
            time: ClusterTime::ZERO,
            acknowledged: None,
            entries: [golden_entry()].into(),
        }),
    };
    let expected = [
        "ce86",         // version, six fields
        "09",           // cluster
        "820218f0",     // from
        "820318f1",     // to
        "0407",         // process, term
        "820281",       // AppendEntries, with one field
        "86",           // six fields, because `acknowledged` is last and absent
        "851112131415", // header
        "8201040302",   // prev_log, leader_commit, compact_to
        "81",           // one entry
        &hex(&golden_entry().to_bytes()),
        "00", // time
    ];
    assert_eq!(hex(&message.to_bytes()), expected.concat());
}

#[test]
fn join_request_encoding_is_stable() {
    let member = Member {
        directory_id: Some(0xf0),
        replacement: Some(Replacement { directory_id: 0xf1, is_promoted: true }),
        priority: 5,
        metadata: "m".into(),
        ..Member::voter(2, "b")
    };
    let request = JoinRequest {
        address: "a".into(),
        witness: false,
        token_hash: Some(7),
        may_add: true,
        initial_members: vec![member],
    };
    let expected = concat!(
        "821481",   // Join
        "85",       // five fields
        "6161",     // address
        "f4",       // witness
        "07",       // token_hash
        "f5",       // may_add
        "818b",     // one member, with eleven fields
        "02",       // id
        "18f0",     // directory_id
        "8218f1f5", // replacement
        "6162",     // address
        "0000",     // role, next_role
        "f4f6",     // promote_when_caught_up, replaces
        "05",       // priority
        "f4",       // witness
        "616d",     // metadata
    );
    assert_eq!(hex(&Body::Join(request.into()).to_bytes()), expected);
}

#[test]
fn join_reply_encoding_is_stable() {
    let encode = |outcome| {
        let reply = JoinReply { address: "a".into(), process: 4, outcome };
        hex(&Body::JoinReply(reply.into()).to_bytes())
    };
    // JoinReply, address, process
    let head = "82158183616104";
    let base = Generator::with_seed(7).base();
    let expected = format!("{head}820081{}", hex(&base.to_bytes()));
    assert_eq!(encode(JoinOutcome::Accepted(base)), expected);
    let no_cluster = JoinOutcome::NoCluster {
        settings_hash: Some(7),
        initial_state: None,
        state_machine_version: None,
        release: None,
    };
    assert_eq!(encode(no_cluster), format!("{head}82018107"));
    for (code, reason) in join_rejections().into_iter().enumerate() {
        check_round_trip(&reason);
        let encoded = encode(JoinOutcome::Rejected(reason));
        assert!(encoded.starts_with(&format!("{head}82028182{code:02x}")), "{encoded}");
    }
}

#[test]
fn errors_name_the_unknown_value() {
    let mut entry = golden_entry().to_bytes().to_vec();
    entry[13] = 17;
    let error = Entry::from_bytes(entry.into()).unwrap_err();
    assert_eq!(error.to_string(), "unknown enum variant 17 at position 13");

    let mut message = Generator::with_seed(6).message().to_bytes().to_vec();
    message[0] += 1;
    let error = Message::from_bytes(message.into()).unwrap_err().to_string();
    assert!(error.starts_with("unexpected tag 15"), "{error}");
    assert!(error.contains("expected tag 14"), "{error}");
}

/// `minicbor` would read an unknown role as `None`, and then skip the next field.
#[test]
fn unknown_role_is_rejected() {
    let member = Member::voter(2, "b").to_bytes();
    assert_eq!(hex(&member[..8]), "8b02f6f661620000");
    for role in [6, 7] {
        let mut member = member.to_vec();
        member[role] = 2;
        let error = Member::from_bytes(member.into()).unwrap_err();
        let expected = format!("unknown enum variant 2 at position {role}");
        assert!(error.to_string().ends_with(&expected), "{error}");
    }
}

/// Returns the golden entry with a seventh field.
fn entry_with_field(field: &[u8]) -> Bytes {
    [&[0x87], &golden_entry().to_bytes()[1..], field].concat().into()
}

#[test]
fn unknown_field_is_skipped() {
    let entry = entry_with_field(&Generator::with_seed(8).base().to_bytes());
    assert_eq!(Entry::from_bytes(entry), Ok(golden_entry()));
}

#[test]
fn deeply_nested_unknown_field_does_not_overflow_the_stack() {
    let nested = [vec![0x81; 1 << 20], vec![0]].concat();
    assert_eq!(Entry::from_bytes(entry_with_field(&nested)), Ok(golden_entry()));
}

#[test]
fn overflowing_duration_is_rejected() {
    let valid = (1u64, 0u32);
    let overflowing = (u64::MAX, u32::MAX);
    assert!(Timing::from_bytes((valid, valid).to_bytes()).is_ok());
    assert!(Timing::from_bytes((overflowing, valid).to_bytes()).is_err());
    assert!(Timing::from_bytes((valid, overflowing).to_bytes()).is_err());
}

#[test]
fn announced_lengths_are_not_trusted() {
    // A byte string, a text, an array and a map.
    for kind in [0x5b, 0x7b, 0x9b, 0xbb] {
        let huge = Bytes::from([vec![kind], vec![0xff; 8]].concat());
        assert!(Vec::<Entry>::from_bytes(huge.clone()).is_err());
        assert!(Entry::from_bytes(huge.clone()).is_err());
        assert!(Entry::from_bytes(entry_with_field(&huge)).is_err());
    }
}

#[test]
fn decoded_payload_shares_input_buffer() {
    let mut generator = Generator::with_seed(9);
    for _ in 0..3000 {
        let bytes = generator.message().to_bytes();
        let payloads = match Message::from_bytes(bytes.clone()).unwrap().body {
            Body::AppendEntries(append) => {
                let entries = append.entries.iter();
                entries.map(|entry| entry.payload.clone()).collect()
            }
            Body::InstallSnapshot(chunk) => vec![chunk.data],
            Body::Forward(forwards) => {
                forwards.into_iter().map(|forward| forward.proposal.payload).collect()
            }
            Body::Query(_, payload) | Body::QueryReply(_, Some(payload)) => vec![payload],
            _ => Vec::new(),
        };
        for payload in payloads.iter().filter(|payload| !payload.is_empty()) {
            let is_shared = bytes.as_ptr_range().contains(&payload.as_ptr());
            assert!(is_shared, "the payload was copied");
        }
    }
}
