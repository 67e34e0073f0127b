use super::Decision::*;
use super::*;

/// The id of a cluster that was restored from a backup of the configured one.
const RESTORED: u64 = 77;

fn members(count: u64) -> Vec<Member> {
    let member = |id| Member {
        directory_id: Some(100 + id),
        ..Member::voter(id, format!("host{id}:1"))
    };
    (1..=count).map(member).collect()
}

fn configured() -> u64 {
    cluster_id("", &members(3))
}

fn instance(cluster: u64) -> InstanceId {
    InstanceId {
        cluster,
        created: 1,
        random: 1,
    }
}

fn peer(cluster: u64) -> PeerReply {
    PeerReply {
        cluster,
        instance: Some(instance(cluster)),
        token_hash: Some(token_hash("")),
        has_leader: true,
        members: members(3),
        applied: 0,
    }
}

/// Replica 1 of three initial members.
struct Case {
    settings: Settings,
    directory: Directory,
    member_file: Option<(Identity, Membership)>,
}

impl Case {
    fn empty() -> Self {
        let settings = Settings {
            id: ReplicaId(1),
            address: "HOST1:1".into(),
            token: String::new(),
            initial_members: Some(members(3)),
        };
        Self {
            settings,
            directory: Directory::Empty,
            member_file: None,
        }
    }

    fn state_of(cluster: u64) -> Self {
        Self {
            directory: Directory::StateOnly(Some(instance(cluster))),
            ..Self::empty()
        }
    }

    fn joining(mut self) -> Self {
        self.settings.initial_members = None;
        self
    }

    fn member_file(mut self, cluster: u64, replica: u64, count: u64) -> Self {
        let identity = Identity {
            cluster,
            replica: ReplicaId(replica),
            directory_id: 100 + replica,
            incarnation: 1,
            initial_members: Vec::new(),
        };
        let membership = Membership {
            instance: Some(instance(cluster)),
            ..Membership::initial(members(count))
        };
        self.member_file = Some((identity, membership));
        self
    }

    fn facts<'a>(&'a self, peers: &'a [PeerReply]) -> Facts<'a> {
        let member_file = self.member_file.as_ref();
        Facts {
            settings: &self.settings,
            directory: self.directory,
            member_file: member_file.map(|(identity, membership)| (identity, membership)),
            peers,
        }
    }

    fn decide(&self, peers: &[PeerReply]) -> Decision {
        decide(&self.facts(peers))
    }
}

#[test]
fn log_takes_precedence() {
    let mut case = Case::empty().member_file(RESTORED, 2, 3);
    case.directory = Directory::Log;
    assert_eq!(case.decide(&[peer(RESTORED)]), Resume);
}

#[test]
fn empty_member_rejoins_a_running_cluster_with_any_id() {
    let case = Case::empty();
    assert_eq!(case.decide(&[]), Bootstrap);
    assert_eq!(case.decide(&[peer(configured())]), Rejoin(configured()));
    assert_eq!(case.decide(&[peer(RESTORED)]), Rejoin(RESTORED));
}

#[test]
fn late_initial_member_bootstraps() {
    let unbound = |cluster| {
        let mut peer = peer(cluster);
        peer.members[0].directory_id = None;
        [peer]
    };
    assert_eq!(Case::empty().decide(&unbound(configured())), Bootstrap);
    assert_eq!(Case::empty().decide(&unbound(RESTORED)), Rejoin(RESTORED));
}

#[test]
fn unrelated_cluster_is_not_joined() {
    let changes: [fn(&mut PeerReply); 4] = [
        |peer| (peer.has_leader, peer.members[0].directory_id) = (false, None),
        |peer| peer.token_hash = Some(token_hash("other")),
        |peer| peer.members[0].address = "elsewhere:1".into(),
        |peer| peer.members[0].id = ReplicaId(9),
    ];
    for change in changes {
        let mut peer = peer(RESTORED);
        change(&mut peer);
        assert_eq!(Case::empty().decide(&[peer]), Bootstrap);
    }
}

#[test]
fn leftover_members_do_not_capture_a_restored_member() {
    let (new, old) = (peer(RESTORED), peer(configured()));
    let both = [new, old.clone()];
    assert_eq!(Case::empty().decide(&both), Rejoin(RESTORED));
    let outdated_file = Case::empty().member_file(configured(), 1, 3);
    assert_eq!(outdated_file.decide(&both), Rejoin(RESTORED));
    let restored = Case::empty().member_file(RESTORED, 1, 3);
    assert_eq!(restored.decide(&[old]), Rejoin(RESTORED));
    let older_restore = [peer(RESTORED), peer(76)];
    assert_eq!(restored.decide(&older_restore), Rejoin(RESTORED));
}

#[test]
fn member_file_prevents_a_bootstrap_without_all_former_members() {
    let decide = |replica, count| {
        let case = Case::empty().member_file(configured(), replica, count);
        case.decide(&[])
    };
    assert_eq!(decide(1, 3), Bootstrap);
    assert_eq!(decide(1, 4), Rejoin(configured()));
    assert_eq!(decide(2, 4), FormerMember);
}

#[test]
fn former_member_at_a_new_address_needs_a_peer() {
    let mut case = Case::empty().member_file(RESTORED, 1, 3);
    case.settings.address = "elsewhere:1".into();
    assert_eq!(case.decide(&[]), FormerMember);
    assert_eq!(case.decide(&[peer(RESTORED)]), Rejoin(RESTORED));
}

#[test]
fn joining_member_waits_for_its_former_cluster_if_no_peer_responds() {
    assert_eq!(Case::empty().joining().decide(&[]), Join);
    let former = Case::empty().joining().member_file(RESTORED, 1, 3);
    assert_eq!(former.decide(&[]), Rejoin(RESTORED));
    assert_eq!(former.decide(&[peer(5)]), Join);
    let other = Case::empty().joining().member_file(RESTORED, 2, 3);
    assert_eq!(other.decide(&[]), Join);
}

#[test]
fn state_without_log_never_bootstraps() {
    let own = Case::state_of(configured());
    assert_eq!(own.decide(&[]), Rejoin(configured()));
    let restored = Case::state_of(RESTORED);
    assert_eq!(restored.decide(&[peer(RESTORED)]), Rejoin(RESTORED));
    assert_eq!(restored.decide(&[]), Rejoin(RESTORED));
    assert_eq!(restored.joining().decide(&[]), Rejoin(RESTORED));
}

#[test]
fn state_of_another_instance_is_rejected() {
    let mut other = peer(configured());
    other.instance = other.instance.map(|id| InstanceId { random: 2, ..id });
    let (other, same) = ([other], [peer(configured())]);
    assert_eq!(Case::state_of(configured()).decide(&other), ForeignState);
    let mut joining = Case::state_of(configured()).joining();
    assert_eq!(joining.decide(&other), ForeignState);
    assert_eq!(joining.decide(&same), Join);
    joining.directory = Directory::StateOnly(None);
    assert_eq!(joining.decide(&same), ForeignState);
}

#[test]
fn late_peers_correct_the_cluster() {
    let is_wrong = |case: &Case, peer, cluster| is_in_wrong_cluster(&case.facts(&[peer]), cluster);
    let case = Case::empty();
    assert!(is_wrong(&case, peer(RESTORED), configured()));
    assert!(!is_wrong(&case, peer(RESTORED), RESTORED));
    let former = Case::empty().joining().member_file(RESTORED, 1, 3);
    assert!(is_wrong(&former, peer(5), RESTORED));
    assert!(!is_wrong(&former, peer(RESTORED), RESTORED));
}

#[test]
fn restored_cluster_without_a_leader_prevents_a_bootstrap() {
    let leaderless = |cluster| PeerReply {
        has_leader: false,
        ..peer(cluster)
    };
    assert_eq!(
        Case::empty().decide(&[leaderless(RESTORED)]),
        Rejoin(RESTORED)
    );
    assert_eq!(Case::empty().decide(&[leaderless(configured())]), Bootstrap);
    let other_token = PeerReply {
        token_hash: Some(token_hash("other")),
        ..leaderless(RESTORED)
    };
    assert_eq!(Case::empty().decide(&[other_token]), Bootstrap);
    let mut abandoned = leaderless(RESTORED);
    abandoned.members[2].id = ReplicaId(9);
    assert_eq!(Case::empty().decide(&[abandoned]), Bootstrap);
}

#[test]
fn late_initial_member_leaves_a_leftover_cluster() {
    let mut new = peer(configured());
    new.members[0].directory_id = None;
    assert!(is_in_wrong_cluster(&Case::empty().facts(&[new]), RESTORED));
    assert!(!is_in_wrong_cluster(&Case::empty().facts(&[]), RESTORED));
}

#[test]
fn members_without_a_token_do_not_contradict_it() {
    let with = |token_hash| PeerReply {
        token_hash,
        ..peer(RESTORED)
    };
    assert_eq!(Case::empty().decide(&[with(None)]), Rejoin(RESTORED));
    assert_eq!(
        Case::empty().decide(&[with(None), with(Some(token_hash("other")))]),
        Bootstrap
    );
}

#[test]
fn joining_member_avoids_a_duplicate_of_its_former_cluster() {
    let former = Case::empty().joining().member_file(configured(), 1, 3);
    let mut peer = peer(configured());
    assert_eq!(former.decide(std::slice::from_ref(&peer)), Join);
    peer.instance = peer.instance.map(|id| InstanceId { random: 2, ..id });
    assert_eq!(former.decide(&[peer]), Rejoin(configured()));
}

#[test]
fn joining_member_avoids_a_duplicate_of_its_restored_cluster() {
    let former = Case::empty().joining().member_file(RESTORED, 1, 3);
    let duplicate = peer(cluster_id("", &members(2)[1..]));
    assert_eq!(former.decide(&[duplicate]), Rejoin(RESTORED));
}

#[test]
fn only_a_younger_bootstrapped_cluster_is_a_duplicate() {
    let restarted = Case::empty().joining();
    let stored = Identity {
        cluster: configured(),
        replica: ReplicaId(1),
        directory_id: 1,
        incarnation: 1,
        initial_members: members(3),
    };
    let original = |cluster, created, peer| {
        original_of(
            &Membership {
                instance: Some(InstanceId {
                    created,
                    ..instance(cluster)
                }),
                ..Membership::initial(members(2))
            },
            &stored,
            &restarted.settings,
            &[peer],
        )
    };
    assert_eq!(
        original(configured(), 2, peer(RESTORED)),
        Some(ReplicaId(3))
    );
    assert_eq!(original(configured(), 0, peer(RESTORED)), None);
    assert_eq!(original(RESTORED, 2, peer(configured())), None);
    let mut unbound = peer(RESTORED);
    unbound.members[0].directory_id = None;
    assert_eq!(original(configured(), 2, unbound), None);
    let leaderless = PeerReply {
        has_leader: false,
        ..peer(RESTORED)
    };
    assert_eq!(original(configured(), 2, leaderless), None);
    let mut mutual = peer(RESTORED);
    mutual.members.remove(1);
    assert_eq!(original(configured(), 2, mutual), None);
}
