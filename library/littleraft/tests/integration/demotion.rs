//! The checks that protect a repair, on the repairing member and on the peer that serves it.

use std::time::Duration;

use littleraft::Replica;
use littleraft::storage::{MemoryStorage, Storage};
use littleraft::testing::remote_peers;
use littleraft_core::{
    HardState, Identity, InstanceId, LogId, Member, Membership, ReplicaId, SnapshotMeta, Write,
};
use littleraft_engine::FullSnapshot;
use littleraft_node::{
    Corruption, Demotion, MemberFileWriter, PeerReply, Peers, RepairError, Repairer, WalStorage,
};
use tempfile::TempDir;

use crate::common::{Journal, members, outcome, stop, test_builder, timing, until};

const NOW: Duration = Duration::from_secs(1_000_000);
const CLUSTER: u64 = 7;
/// The index after which the repairing member's log starts.
const BASE: u64 = 10;

fn identity() -> Identity {
    Identity {
        cluster: CLUSTER,
        replica: ReplicaId(1),
        directory_id: 101,
        initial_members: Vec::new(),
        incarnation: 0,
    }
}

fn instance(random: u64) -> Option<InstanceId> {
    Some(InstanceId {
        cluster: CLUSTER,
        created: 1,
        random,
    })
}

fn membership() -> Membership {
    let mut members = Membership::initial((1..=3).map(|id| Member::voter(id, format!("m{id}"))));
    for member in &mut members.members {
        member.directory_id = Some(100 + member.id.0);
    }
    members.instance = instance(1);
    members
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta {
        position: LogId::new(index, 1),
        membership: membership(),
        terms: vec![LogId::new(1, 1)],
    }
}

fn save_snapshot(storage: &dyn Storage, meta: &SnapshotMeta) {
    let (sessions, view) = (Default::default(), b"state".to_vec());
    let mut snapshot = FullSnapshot { sessions, view };
    littleraft_engine::storage::save(&*storage.snapshots(), meta, &mut snapshot).expect("saves");
}

/// Peers that all respond in the same way. By default, they allow every repair.
struct FakePeers {
    peer_info: PeerReply,
}

impl FakePeers {
    fn new() -> Self {
        let peer_info = PeerReply {
            cluster: CLUSTER,
            instance: instance(1),
            token_hash: None,
            members: membership().members,
            has_leader: true,
            applied: 20,
        };
        Self { peer_info }
    }

    fn reporting(change: impl FnOnce(&mut PeerReply)) -> Self {
        let mut peers = Self::new();
        change(&mut peers.peer_info);
        peers
    }
}

impl Peers for FakePeers {
    fn peer_info(&self, _: &Member) -> Result<PeerReply, RepairError> {
        Ok(self.peer_info.clone())
    }

    fn members(&self, _: &Member) -> Option<Membership> {
        Some(membership())
    }

    fn demote(&self, _: &Member, _: &Demotion) -> Result<(), RepairError> {
        Ok(())
    }
}

/// A stopped member that has a log and a member file, but no state.
struct Stateless {
    repairer: Repairer,
    dir: TempDir,
}

impl Stateless {
    fn new() -> Self {
        let base = meta(BASE);
        let dir = TempDir::new().expect("creates");
        let repairer = Repairer::new(dir.path().join("data"));
        let member = Self { repairer, dir };
        let write = Write {
            number: 1,
            hard_state: HardState {
                term: 1,
                committed: base.position.index,
                ..HardState::default()
            },
            base: Some(Box::new(base)),
            entries: [].into(),
        };
        let mut storage = member.storage();
        storage.open(&identity()).expect("opens");
        storage.append(&[write]).expect("appends");
        member.write_member_file(identity(), membership());
        member
    }

    fn storage(&self) -> WalStorage {
        WalStorage::new(self.dir.path().join("data")).without_threads()
    }

    fn write_member_file(&self, identity: Identity, members: Membership) {
        let mut writer = MemberFileWriter::new(self.repairer.clone(), identity, None);
        assert!(writer.update(members, NOW).is_empty());
    }

    /// Attempts a repair, and checks that the log is moved aside only on success.
    fn repair(&self, peers: &FakePeers) -> Result<(), RepairError> {
        let has_log = || self.dir.path().join("data/manifest").exists();
        let (had_log, old) = (has_log(), self.repairer.inspect()?);
        let corruption = Corruption::State("a test".into());
        let repaired = self.repairer.repair(&old, &corruption, peers, NOW);
        assert_eq!(has_log(), had_log && repaired.is_err(), "{repaired:?}");
        repaired
    }
}

#[track_caller]
fn assert_waits(outcome: Result<(), RepairError>, text: &str) {
    let is_expected = matches!(&outcome, Err(RepairError::Waiting(why)) if why.contains(text));
    assert!(is_expected, "{outcome:?}");
}

#[test]
fn corrupt_state_moves_the_log_aside_and_records_the_repair() {
    let member = Stateless::new();
    member.repair(&FakePeers::new()).expect("repairs");
    let file = member.repairer.member_file().expect("reads");
    assert!(file.is_some_and(|file| file.is_repairing()));
}

#[test]
fn repair_without_a_leader_names_the_remedy() {
    let peers = FakePeers::reporting(|peer_info| peer_info.has_leader = false);
    assert_waits(
        Stateless::new().repair(&peers),
        "run `recover` on a healthy member, or restore",
    );
}

#[test]
fn peer_of_another_cluster_cannot_approve_a_repair() {
    let peers = FakePeers::reporting(|peer_info| peer_info.cluster += 1);
    assert_waits(Stateless::new().repair(&peers), "another cluster");
}

#[test]
fn peer_of_another_instance_cannot_approve_a_repair() {
    let peers = FakePeers::reporting(|peer_info| peer_info.instance = instance(2));
    assert_waits(Stateless::new().repair(&peers), "another cluster");
}

#[test]
fn witness_cannot_approve_a_repair() {
    let (member, mut members) = (Stateless::new(), membership());
    members.members[1..]
        .iter_mut()
        .for_each(|peer| peer.witness = true);
    member.write_member_file(identity(), members);
    assert!(matches!(
        member.repair(&FakePeers::new()),
        Err(RepairError::Alone)
    ));
}

#[test]
fn recovered_directory_is_not_repaired_by_its_former_cluster() {
    let (member, cluster) = (Stateless::new(), CLUSTER + 1);
    member.write_member_file(
        Identity {
            cluster,
            ..identity()
        },
        membership(),
    );
    let peers = FakePeers::reporting(|peer_info| peer_info.cluster = cluster);
    assert!(matches!(member.repair(&peers), Err(RepairError::Alone)));
}

/// If the identity file is missing, only the segments show that an interrupted move is incomplete.
#[test]
fn snapshots_are_moved_aside_before_segments() {
    let member = Stateless::new();
    let mut storage = member.storage();
    storage.open(&identity()).expect("opens");
    save_snapshot(&storage, &meta(BASE));
    drop(storage);
    let names = member.repairer.inspect().expect("reads").names;
    let snapshots = names
        .iter()
        .position(|name| name == "snapshots")
        .expect("lists snapshots");
    assert!(
        names[..snapshots].iter().all(|name| name == "manifest"),
        "{names:?}"
    );
}

#[test]
fn volume_of_another_member_is_not_repaired() {
    let mut member = Stateless::new();
    member.repairer.replica = Some(ReplicaId(2));
    let repaired = member.repair(&FakePeers::new());
    assert!(matches!(repaired, Err(RepairError::Alone)), "{repaired:?}");
}

#[test]
fn second_repair_backs_off() {
    let (member, peers) = (Stateless::new(), FakePeers::new());
    member.repair(&peers).expect("repairs");
    assert_waits(member.repair(&peers), "previous repair");
}

/// A running single-member cluster, to which a test sends requests in that member's own name.
struct Source {
    replica: Replica<Journal>,
    member: Member,
    identity: Identity,
}

impl Source {
    fn new() -> Self {
        let builder = test_builder(1).members(members(1)).timing(timing());
        let replica = builder
            .storage(MemoryStorage::new())
            .start(Journal::default);
        let replica = replica.expect("starts");
        until("a commit", || outcome(replica.propose("first".into())).ok());
        let status = replica.status();
        Self {
            replica,
            member: status.members[0].clone(),
            identity: Identity {
                cluster: status.cluster_id,
                ..identity()
            },
        }
    }

    fn await_demotion_error(&self, instance: Option<InstanceId>, text: &str) -> RepairError {
        let demotion = Demotion {
            cluster: self.identity.cluster,
            id: self.member.id,
            instance,
            last: LogId::default(),
        };
        until(text, || {
            let error = remote_peers().demote(&self.member, &demotion).err();
            error.filter(|error| error.to_string().contains(text))
        })
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        stop([self.replica.clone()]);
    }
}

#[test]
fn member_of_another_cluster_is_not_served() {
    let mut source = Source::new();
    source.identity.cluster ^= 1;
    source.await_demotion_error(None, "another cluster");
}

#[test]
fn demotion_from_another_instance_is_retried() {
    let error = Source::new().await_demotion_error(instance(1), "another cluster");
    assert!(matches!(error, RepairError::Waiting(_)), "{error}");
}

#[test]
fn demotion_of_a_removed_member_is_rejected_permanently() {
    let mut source = Source::new();
    source.member.id = ReplicaId(9);
    let error = source.await_demotion_error(None, "no replica");
    assert!(matches!(error, RepairError::Rejected(_)), "{error}");
}
