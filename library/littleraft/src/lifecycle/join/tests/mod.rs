//! Joiners that exchange messages without I/O. The address of a replica is its id.

mod admission;

use std::collections::BTreeMap;

use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply};
use littleraft_core::message::{Body, Ping};
use littleraft_core::{Instant, Member, MemberId, Membership, Message, ReplicaId, SnapshotMeta};

use super::{Applicant, Decision, DiskContents, Joiner};
use crate::config::addresses::{address_hashes, token_hash};
use crate::config::join::{JoinMode, JoinSettings};
use crate::error::JoinCause;
use crate::tests::fixture::SECOND;

const START: Instant = Instant::ZERO;
const CLUSTER: u64 = 9;

fn member_id(id: u64) -> MemberId {
    MemberId::new(id, 100 + id)
}

fn voters(count: u64) -> Vec<Member> {
    (1..=count).map(|id| Member::voter(id, id.to_string())).collect()
}

/// Returns the membership of a cluster whose members have all joined.
fn membership(count: u64) -> Membership {
    let joined = |member: Member| Member { directory_id: Some(100 + member.id.0), ..member };
    Membership {
        cluster: CLUSTER,
        token_hash: token_hash("token"),
        ..Membership::initial(voters(count).into_iter().map(joined))
    }
}

/// Returns the settings of one of three initial members.
fn settings(id: u64) -> JoinSettings {
    JoinSettings {
        id: ReplicaId(id),
        address: id.to_string(),
        token: "token".into(),
        allows_growth_from_one: false,
        may_correct_members: false,
        interval_factor: 1,
        mode: JoinMode::Bootstrap,
        members: voters(3),
        join_at: Vec::new(),
        cluster: None,
        imports: false,
        max_initial_state_bytes: usize::MAX,
    }
}

fn joiner(id: u64, data: DiskContents, adjust: impl FnOnce(&mut JoinSettings)) -> Joiner {
    let mut settings = settings(id);
    adjust(&mut settings);
    Joiner::new(
        Applicant {
            settings,
            id: member_id(id),
            is_witness: false,
            version: 0,
            binary_limit: crate::internal::Tuning::default().binary_limit,
            data,
        },
        1,
    )
}

fn with_data(id: u64, data: DiskContents) -> Joiner {
    joiner(id, data, |_| {})
}

fn empty(id: u64) -> Joiner {
    with_data(id, DiskContents::Empty)
}

fn idle(id: u64) -> Joiner {
    joiner(id, DiskContents::Empty, |settings| {
        settings.mode = JoinMode::Idle;
        settings.members = Vec::new();
    })
}

fn restored(id: u64, settings_hash: u64) -> Joiner {
    with_data(id, DiskContents::Restored(Membership { settings_hash, ..membership(3) }))
}

fn poll(joiner: &mut Joiner, now: Instant) -> Result<Membership, JoinCause> {
    match joiner.poll(now)? {
        Decision::Admitted(admission) => Ok(admission.committed.membership),
        Decision::Founded(first) => Ok(first),
    }
}

fn rejected(by: u64, reason: JoinRejection) -> Result<Membership, JoinCause> {
    Err(JoinCause::Rejected { by: ReplicaId(by), reason })
}

fn missing(id: u64) -> Result<Membership, JoinCause> {
    Err(JoinCause::MissingMembers(vec![ReplicaId(id)]))
}

/// Returns a reply of replica 2 to replica 1.
fn reply(cluster: u64, outcome: JoinOutcome) -> Message {
    let reply = JoinReply { address: "1".into(), process: 1, outcome };
    Message {
        cluster,
        from: member_id(2),
        to: member_id(1),
        process: 1,
        term: 0,
        body: Body::JoinReply(reply.into()),
    }
}

struct Network {
    joiners: BTreeMap<String, Joiner>,
    now: Instant,
}

impl Network {
    fn new(joiners: impl IntoIterator<Item = Joiner>) -> Self {
        let mut network = Self { joiners: BTreeMap::new(), now: START };
        for joiner in joiners {
            network.start(joiner);
        }
        network
    }

    fn start(&mut self, joiner: Joiner) {
        self.joiners.insert(joiner.own.settings.address.clone(), joiner);
    }

    fn get(&mut self, id: u64) -> &mut Joiner {
        self.joiners.get_mut(&id.to_string()).unwrap()
    }

    /// Runs a round of requests per second for four seconds, and returns a replica's outcome.
    fn run(&mut self, id: u64) -> Result<Membership, JoinCause> {
        for _ in 0..4 {
            self.now = self.now + SECOND;
            for joiner in self.joiners.values_mut() {
                drop(poll(joiner, self.now));
            }
            while let Some((to, message)) =
                self.joiners.values_mut().find_map(|joiner| joiner.outbox.pop())
            {
                if let Some(joiner) = self.joiners.get_mut(&to) {
                    joiner.handle(self.now, *message);
                }
            }
        }
        let now = self.now;
        poll(self.get(id), now)
    }
}

#[test]
fn founder_waits_for_all_initial_members() {
    let mut network = Network::new([1, 2].map(empty));
    assert_eq!(network.run(1), missing(3));
    network.start(empty(3));
    let first = network.run(1).unwrap();
    assert_eq!(first.members, membership(3).members);
    assert_eq!(first.token_hash, token_hash("token"));
    assert_eq!([2, 3].map(|id| network.run(id)), [missing(1), missing(1)]);
}

#[test]
fn witness_is_never_the_founder() {
    let mut network =
        Network::new([1, 2, 3].map(|id| {
            joiner(id, DiskContents::Empty, |settings| settings.members[0].witness = true)
        }));
    network.get(1).own.is_witness = true;
    assert_eq!(network.run(1), missing(2));
    assert!(network.run(2).unwrap().is_witness(ReplicaId(1)));
}

#[test]
fn other_settings_block_a_bootstrap() {
    let differences: [fn(&mut JoinSettings); 4] = [
        |settings| settings.token.push('2'),
        |settings| settings.members = voters(4),
        |settings| settings.members[1].witness = true,
        |settings| settings.imports = true,
    ];
    for difference in differences {
        let mut network =
            Network::new([empty(1), empty(2), joiner(3, DiskContents::Empty, difference)]);
        assert_eq!(network.run(1), rejected(3, JoinRejection::OtherSettings));
    }
}

#[test]
fn other_backup_blocks_a_bootstrap() {
    for founder in [restored(1, 7), empty(1)] {
        let mut network = Network::new([founder, empty(2), restored(3, 8)]);
        assert_eq!(network.run(1), rejected(3, JoinRejection::OtherSettings));
    }
    let mut network = Network::new([restored(1, 7), empty(2), restored(3, 7)]);
    let first = network.run(1).unwrap();
    assert_eq!(first.settings_hash, 7);
}

#[test]
fn member_file_blocks_a_bootstrap_until_its_members_are_empty() {
    let mut network = Network::new([1, 2, 3].map(empty));
    network.get(3).remember(&membership(4), "members".into(), false);
    assert_eq!(network.run(1), rejected(3, JoinRejection::NotReady));
    let error = JoinCause::FormerMembers(vec![ReplicaId(4)], "members".into());
    assert_eq!(network.run(3), Err(error));
    network.start(idle(4));
    assert!(network.run(1).is_ok());
}

#[test]
fn former_member_with_a_state_but_no_log_blocks_a_bootstrap() {
    let mut network = Network::new([empty(1), empty(2), empty(3), idle(4)]);
    network.get(1).remember(&membership(4), "members".into(), false);
    network.get(4).own.data = DiskContents::StateOnly(CLUSTER);
    let error = JoinCause::FormerMembers(vec![ReplicaId(4)], "members".into());
    assert_eq!(network.run(1), Err(error));
}

#[test]
fn cluster_that_is_admitting_the_founder_blocks_a_bootstrap() {
    let outcome_after = |reason| {
        let mut sole = joiner(1, DiskContents::Empty, |settings| settings.members = voters(1));
        sole.handle(START, reply(CLUSTER, JoinOutcome::Rejected(reason)));
        poll(&mut sole, START)
    };
    for reason in [JoinRejection::InProgress, JoinRejection::StillActive] {
        assert_eq!(outcome_after(reason.clone()), rejected(2, reason));
    }
    assert!(outcome_after(JoinRejection::NotListed).is_ok());
}

#[test]
fn sole_member_waits_two_ping_intervals_unless_it_is_local() {
    let sole = |address| {
        joiner(1, DiskContents::Empty, |settings| {
            settings.members = vec![Member::voter(1, address)]
        })
    };
    assert!(poll(&mut sole("127.0.0.1:1"), START).is_ok());
    let mut remote = sole("10.0.0.1:1");
    for now in [START + SECOND, START + 3 * SECOND - SECOND / 10] {
        assert_eq!(poll(&mut remote, now), Err(JoinCause::AwaitingPings));
    }
    assert!(poll(&mut remote, START + 3 * SECOND).is_ok());
}

#[test]
fn wait_of_a_sole_member_starts_when_it_gets_its_list() {
    let mut joiner = idle(1);
    joiner.initialize(voters(3));
    assert_eq!(
        poll(&mut joiner, START),
        Err(JoinCause::MissingMembers([2, 3].map(ReplicaId).into()))
    );
    // Only pings with the settings of the new list show whether that cluster exists.
    joiner.initialize(vec![Member::voter(1, "10.0.0.1:1")]);
    assert_eq!(poll(&mut joiner, START + 10 * SECOND), Err(JoinCause::AwaitingPings));
    assert!(poll(&mut joiner, START + 12 * SECOND).is_ok());
}

#[test]
fn interrupted_repair_follows_its_member_file_whatever_the_settings_are() {
    for is_repairing in [false, true] {
        let mut sole = joiner(1, DiskContents::Empty, |settings| settings.members = voters(1));
        sole.remember(&membership(3), "members".into(), is_repairing);
        assert!(matches!(poll(&mut sole, START), Err(JoinCause::FormerMembers(..))));
        assert_eq!(!sole.outbox.is_empty(), is_repairing);
    }
}

#[test]
fn configured_cluster_id_blocks_a_bootstrap() {
    for mode in [JoinMode::Bootstrap, JoinMode::Idle] {
        let mut founder = joiner(1, DiskContents::Empty, |settings| {
            settings.mode = mode;
            settings.cluster = Some(CLUSTER);
        });
        founder.initialize(voters(3));
        let mut network = Network::new([founder, empty(2), empty(3)]);
        assert_eq!(network.run(1), Err(JoinCause::NoCluster(ReplicaId(2))));
        assert_eq!(network.run(2), rejected(1, JoinRejection::NotReady));
    }
}

#[test]
fn existing_data_blocks_a_bootstrap() {
    let states = || {
        [
            (DiskContents::StateOnly(CLUSTER), JoinCause::StateWithoutLog),
            (DiskContents::Unreplicated, JoinCause::ExistingState),
        ]
    };
    for (data, error) in states() {
        let mut network = Network::new([with_data(1, data), empty(2), empty(3)]);
        assert_eq!(network.run(1), Err(error));
    }
    for (data, error) in states() {
        let mut network = Network::new([empty(1), empty(2), with_data(3, data)]);
        assert_eq!(network.run(1), rejected(3, JoinRejection::NotReady));
        assert_eq!(network.run(3), Err(error));
    }
    let mut network =
        Network::new([empty(1), empty(2), with_data(3, DiskContents::Corrupt(CLUSTER))]);
    assert_eq!(network.run(1), rejected(3, JoinRejection::Repairing));
    assert_eq!(network.run(3), rejected(1, JoinRejection::Repairing));
}

#[test]
fn only_the_founder_imports_its_state() {
    let importer = |id, data| joiner(id, data, |settings| settings.imports = true);
    let mut network = Network::new([1, 2, 3].map(|id| importer(id, DiskContents::Unreplicated)));
    assert_eq!(network.run(1), rejected(2, JoinRejection::NotReady));
    network.start(importer(2, DiskContents::Empty));
    network.start(empty(3));
    assert!(network.run(1).is_ok());
}

/// The peer may have entered a cluster since it sent the reply.
#[test]
fn reply_to_an_earlier_process_is_ignored() {
    let pair = |id| joiner(id, DiskContents::Empty, |settings| settings.members = voters(2));
    let mut first = pair(1);
    let mut peer = pair(2);
    assert_eq!(poll(&mut first, START), missing(2));
    peer.handle(START, *first.outbox.remove(0).1);
    let reply = *peer.outbox.remove(0).1;
    let mut second = Joiner::new(pair(1).own, 2);
    second.handle(START, reply.clone());
    assert_eq!(poll(&mut second, START), missing(2));
    first.handle(START, reply);
    assert!(poll(&mut first, START).is_ok());
}

#[test]
fn expired_reply_does_not_count() {
    let mut network = Network::new([1, 2].map(empty));
    assert_eq!(network.run(1), missing(3));
    network.joiners.remove("2");
    network.now = network.now + 10 * SECOND;
    network.start(empty(3));
    assert_eq!(network.run(1), missing(2));
}

#[test]
fn idle_replicas_adopt_a_list_that_names_them() {
    let mut network = Network::new([1, 2, 3].map(idle));
    assert_eq!(network.run(1), Err(JoinCause::Idle));
    network.get(3).initialize(voters(4));
    assert_eq!(network.run(1), missing(4));
    // An adopted list can be corrected, because it is not passed on.
    network.get(3).initialize(voters(3));
    assert_eq!(network.run(1).unwrap().members, membership(3).members);
}

#[test]
fn idle_replica_ignores_a_list_with_other_settings() {
    let differences: [fn(&mut Joiner); 3] = [
        |joiner| joiner.own.id.replica = ReplicaId(7),
        |joiner| joiner.own.is_witness = true,
        |joiner| joiner.bootstrap.token_hash = Some(7),
    ];
    for difference in differences {
        let mut network = Network::new([idle(1), empty(2), empty(3)]);
        difference(network.get(1));
        assert_eq!(network.run(1), Err(JoinCause::Idle));
    }
}

#[test]
fn idle_replica_reports_that_it_declines_a_list() {
    let mut network = Network::new([empty(1), empty(2), idle(3)]);
    network.get(3).bootstrap.token_hash = Some(7);
    assert_eq!(network.run(1), rejected(3, JoinRejection::OtherSettings));
}

#[test]
fn acceptance_must_list_the_directory_and_match_the_data() {
    let is_admitted = |data, cluster, membership| {
        let committed = SnapshotMeta { membership, ..SnapshotMeta::default() };
        let mut joiner = with_data(1, data);
        joiner.handle(START, reply(cluster, JoinOutcome::Accepted(committed)));
        poll(&mut joiner, START).is_ok()
    };
    assert!(is_admitted(DiskContents::Empty, CLUSTER, membership(3)));
    assert!(!is_admitted(DiskContents::Empty, 0, membership(3)));
    assert!(!is_admitted(DiskContents::Empty, CLUSTER, Membership::initial(voters(3))));
    for data in [DiskContents::Corrupt, DiskContents::StateOnly] {
        assert!(is_admitted(data(CLUSTER), CLUSTER, membership(3)));
        assert!(!is_admitted(data(CLUSTER + 1), CLUSTER, membership(3)));
    }
}

#[test]
fn restored_directory_is_not_admitted_by_a_cluster_from_another_backup() {
    let accepted_by = |settings_hash| {
        let committed = SnapshotMeta {
            membership: Membership { settings_hash, ..membership(3) },
            ..SnapshotMeta::default()
        };
        let mut joiner = restored(1, 7);
        joiner.handle(START, reply(CLUSTER, JoinOutcome::Accepted(committed)));
        poll(&mut joiner, START)
    };
    assert_eq!(accepted_by(8), rejected(2, JoinRejection::OtherSettings));
    assert!(accepted_by(7).is_ok());
}

/// The cluster that sends the pings, or the one in the member file, may not be the intended one.
#[test]
fn join_tries_other_addresses_only_after_two_seconds_of_silence() {
    let destinations = |joiner: &mut Joiner, now| {
        drop(poll(joiner, now));
        joiner.outbox.drain(..).map(|(address, _)| address).collect::<Vec<_>>()
    };
    let mut joiner = joiner(1, DiskContents::Empty, |settings| {
        settings.mode = JoinMode::Join;
        settings.members = Vec::new();
        settings.join_at = vec!["2".into()];
    });
    joiner.remember(&membership(3), "members".into(), false);
    let ping = Ping {
        source: "4".into(),
        target: "1".into(),
        missing: Vec::new(),
        is_caught_up: true,
        address_hashes: address_hashes(&voters(4)),
        ..Ping::default()
    };
    let rejection = reply(CLUSTER, JoinOutcome::Rejected(JoinRejection::NoLeader));
    let ping = Message {
        cluster: CLUSTER + 1,
        from: member_id(4),
        body: Body::Ping(ping.into()),
        ..rejection.clone()
    };
    for now in (0..=3).map(|seconds| START + seconds * SECOND) {
        joiner.handle(now, ping.clone());
        assert_eq!(destinations(&mut joiner, now), ["2"]);
        joiner.handle(now, rejection.clone());
    }
    assert_eq!(destinations(&mut joiner, START + 5 * SECOND - SECOND / 10), ["2"]);
    assert!(joiner.is_rejection_final());
    assert_eq!(destinations(&mut joiner, START + 5 * SECOND), ["2", "3", "4"]);
    assert!(!joiner.is_rejection_final());
}
