//! The checks that protect a repair, on the repairing member and on the peer that serves it.

use std::io::{self, Read};
use std::time::Duration;

use little_raft::Replica;
use little_raft::error::StartError;
use little_raft::storage::{MemoryStorage, Storage};
use little_raft::testing::remote_peers;
use little_raft_core::{
    Codec, Entry, EntryKind, HardState, Identity, InstanceId, LogId, Member, Membership, ReplicaId,
    SnapshotMeta, Write,
};
use little_raft_engine::{FullSnapshot, MissingState};
use little_raft_node::{
    Corruption, Demotion, MemberFileWriter, PeerReply, Peers, RepairError, Repairer, WalStorage,
};
use tempfile::TempDir;

use crate::common::{Journal, members, outcome, stop, timing, until};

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
    little_raft_engine::storage::save(&*storage.snapshots(), meta, &mut snapshot).expect("saves");
}

/// Peers that all respond in the same way. By default, they allow every repair.
struct FakePeers {
    peer_info: Option<PeerReply>,
    meta: SnapshotMeta,
    is_truncated: bool,
}

impl FakePeers {
    fn new() -> Self {
        let peer_info = Some(PeerReply {
            cluster: CLUSTER,
            instance: instance(1),
            token_hash: None,
            members: membership().members,
            version: String::new(),
            has_leader: true,
            applied: 20,
        });
        Self {
            peer_info,
            meta: meta(20),
            is_truncated: false,
        }
    }

    fn reporting(change: impl FnOnce(&mut PeerReply)) -> Self {
        let mut peers = Self::new();
        change(peers.peer_info.as_mut().expect("peers should be up"));
        peers
    }

    fn serving(change: impl FnOnce(&mut SnapshotMeta)) -> Self {
        let mut peers = Self::new();
        change(&mut peers.meta);
        peers
    }
}

impl Peers for FakePeers {
    fn peer_info(&self, _: &Member) -> Result<PeerReply, RepairError> {
        self.peer_info
            .clone()
            .ok_or(RepairError::Waiting("down".into()))
    }

    fn members(&self, _: &Member) -> Option<Membership> {
        Some(membership())
    }

    fn demote(&self, _: &Member, _: &Demotion) -> Result<(), RepairError> {
        Ok(())
    }

    fn download(
        &self,
        _: &Member,
        _: &Identity,
        _: u64,
    ) -> io::Result<(SnapshotMeta, Box<dyn Read>)> {
        let mut storage = MemoryStorage::new();
        storage.open(&identity()).expect("opens");
        save_snapshot(&storage, &self.meta);
        let mut bytes = Vec::new();
        let stream = storage.snapshots().open(self.meta.position);
        stream.expect("opens").read_to_end(&mut bytes)?;
        bytes.truncate(bytes.len() - usize::from(self.is_truncated));
        Ok((self.meta.clone(), Box::new(io::Cursor::new(bytes))))
    }
}

/// A stopped member that has a log and a member file, but no state.
struct Stateless {
    repairer: Repairer,
    dir: TempDir,
}

impl Stateless {
    fn new() -> Self {
        Self::with_log(meta(BASE))
    }

    fn with_log(base: SnapshotMeta) -> Self {
        Self::with_entries(base, Vec::new())
    }

    fn with_entries(base: SnapshotMeta, entries: Vec<Entry>) -> Self {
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
            entries: entries.into(),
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

    /// Attempts a fetch, and checks that a snapshot is stored only on success.
    fn fetch(&self, peers: &FakePeers) -> Result<(), RepairError> {
        let missing = MissingState::open(Box::new(self.storage()), &identity()).expect("opens");
        let fetched = self.repairer.fetch_state(&missing, "a test", peers, NOW);
        let is_stored = missing.snapshots.positions().contains(&peers.meta.position);
        assert_eq!(is_stored, fetched.is_ok(), "{fetched:?}");
        fetched
    }

    fn repair(
        &self,
        corruption: fn(String) -> Corruption,
        peers: &FakePeers,
    ) -> Result<(), RepairError> {
        let old = self.repairer.inspect()?;
        self.repairer
            .repair(&old, &corruption("a test".into()), peers, NOW)
    }
}

#[track_caller]
fn assert_waits(outcome: Result<(), RepairError>, text: &str) {
    let is_expected = matches!(&outcome, Err(RepairError::Waiting(why)) if why.contains(text));
    assert!(is_expected, "{outcome:?}");
}

#[test]
fn fetch_stores_the_snapshot_and_records_the_repair() {
    let member = Stateless::new();
    member.fetch(&FakePeers::new()).expect("fetches");
    let file = member.repairer.member_file().expect("reads");
    assert!(file.is_some_and(|file| file.is_repairing()));
}

#[test]
fn peer_of_another_cluster_is_not_a_source() {
    let peers = FakePeers::reporting(|peer_info| peer_info.cluster += 1);
    assert_waits(Stateless::new().fetch(&peers), "another cluster");
}

#[test]
fn peer_of_another_instance_is_not_a_source() {
    let peers = FakePeers::reporting(|peer_info| peer_info.instance = instance(2));
    assert_waits(Stateless::new().fetch(&peers), "another cluster");
}

#[test]
fn lagging_peer_is_not_a_source() {
    let (member, peers) = (
        Stateless::new(),
        FakePeers::reporting(|peer_info| peer_info.applied = BASE - 1),
    );
    assert_waits(member.fetch(&peers), "has not applied");
    assert_waits(member.repair(Corruption::State, &peers), "has not applied");
}

#[test]
fn witness_is_not_a_source() {
    let (member, mut members) = (Stateless::new(), membership());
    members.members[1..]
        .iter_mut()
        .for_each(|peer| peer.witness = true);
    member.write_member_file(identity(), members);
    assert!(matches!(
        member.fetch(&FakePeers::new()),
        Err(RepairError::Alone)
    ));
}

#[test]
fn recovered_directory_does_not_fetch_from_its_former_cluster() {
    let (member, cluster) = (Stateless::new(), CLUSTER + 1);
    member.write_member_file(
        Identity {
            cluster,
            ..identity()
        },
        membership(),
    );
    let peers = FakePeers::reporting(|peer_info| peer_info.cluster = cluster);
    assert!(matches!(member.fetch(&peers), Err(RepairError::Alone)));
}

#[test]
fn snapshot_that_ends_before_the_log_is_rejected() {
    let peers = FakePeers::serving(|meta| meta.position.index = BASE - 1);
    assert_waits(Stateless::new().fetch(&peers), "before this member's log");
}

#[test]
fn snapshot_older_than_the_stored_ones_is_rejected() {
    let member = Stateless::new();
    let mut storage = member.storage();
    storage.open(&identity()).expect("opens");
    save_snapshot(&storage, &meta(BASE + 5));
    drop(storage);
    let peers = FakePeers::serving(|meta| meta.position.index = BASE + 1);
    assert_waits(member.fetch(&peers), "before this member's log");
}

#[test]
fn snapshot_of_no_entries_is_rejected() {
    let member = Stateless::with_log(SnapshotMeta::default());
    let peers = FakePeers::serving(|meta| meta.position = LogId::default());
    assert_waits(member.fetch(&peers), "before this member's log");
}

#[test]
fn snapshot_of_another_instance_is_rejected() {
    let peers = FakePeers::serving(|meta| {
        meta.membership.instance = instance(2);
        meta.membership.members[0].directory_id = Some(999);
    });
    assert_waits(Stateless::new().fetch(&peers), "another cluster");
}

#[test]
fn snapshot_must_bind_the_directory_if_there_is_no_instance_id() {
    let mut base = meta(BASE);
    base.membership.instance = None;
    let member = Stateless::with_log(base);
    let mut peers = FakePeers::serving(|meta| meta.membership.instance = None);
    peers.meta.membership.members[0].directory_id = Some(999);
    assert_waits(member.fetch(&peers), "another cluster");
    peers.meta.membership = membership();
    member.fetch(&peers).expect("fetches");
}

/// Between a log repair and re-admission, the cluster still lists the previous directory.
#[test]
fn state_can_be_fetched_before_readmission() {
    let peers = FakePeers::serving(|meta| meta.membership.members[0].directory_id = Some(999));
    Stateless::new().fetch(&peers).expect("fetches");
}

/// The log of a restored cluster has its instance id only in an entry.
#[test]
fn state_of_a_restored_cluster_can_be_fetched_before_readmission() {
    let (mut base, payload) = (meta(BASE), membership().to_bytes());
    base.membership.instance = None;
    let entry = Entry {
        position: LogId::new(BASE + 1, 1),
        proposal: 0,
        kind: EntryKind::Membership,
        time: 0,
        checksum: crc32c::crc32c(&payload),
        payload,
    };
    let peers = FakePeers::serving(|meta| meta.membership.members[0].directory_id = Some(999));
    Stateless::with_entries(base, vec![entry])
        .fetch(&peers)
        .expect("fetches");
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
fn implausible_snapshot_is_rejected() {
    let peers = FakePeers::serving(|meta| meta.position.index = u64::MAX - 1);
    assert_waits(Stateless::new().fetch(&peers), "another cluster");
}

#[test]
fn snapshot_that_conflicts_with_the_log_ends_the_repair() {
    let peers = FakePeers::serving(|meta| {
        meta.position.term = 2;
        meta.terms.push(LogId::new(BASE, 2));
    });
    assert!(matches!(
        Stateless::new().fetch(&peers),
        Err(RepairError::LastCopy)
    ));
}

#[test]
fn truncated_snapshot_is_rejected() {
    let peers = FakePeers {
        is_truncated: true,
        ..FakePeers::new()
    };
    assert_waits(Stateless::new().fetch(&peers), "could not be copied");
}

#[test]
fn divergence_is_remembered_until_the_data_is_moved_aside() {
    let (member, diverged) = (Stateless::new(), |_| Corruption::Diverged(7));
    let down = FakePeers {
        peer_info: None,
        ..FakePeers::new()
    };
    assert_waits(member.repair(diverged, &down), "no majority");
    let checked = member.repairer.check_directory();
    assert!(matches!(
        checked,
        Err(StartError::Diverged { index: 7, .. })
    ));
    member.repair(diverged, &FakePeers::new()).expect("repairs");
    member.repairer.check_directory().expect("may start");
}

#[test]
fn volume_of_another_member_is_not_repaired() {
    let mut member = Stateless::new();
    member.repairer.replica = Some(ReplicaId(2));
    let repaired = member.repair(Corruption::State, &FakePeers::new());
    assert!(matches!(repaired, Err(RepairError::Alone)), "{repaired:?}");
}

#[test]
fn second_repair_backs_off() {
    let (member, peers) = (Stateless::new(), FakePeers::new());
    member.repair(Corruption::State, &peers).expect("repairs");
    assert_waits(member.repair(Corruption::State, &peers), "previous repair");
}

/// A running single-member cluster, to which a test sends requests in that member's own name.
struct Source {
    replica: Replica<Journal>,
    member: Member,
    identity: Identity,
}

impl Source {
    fn new() -> Self {
        let builder = Replica::builder(1).members(members(1)).timing(timing());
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

    fn download(&self, index_min: u64) -> io::Result<Box<dyn Read>> {
        let download = remote_peers().download(&self.member, &self.identity, index_min);
        Ok(download?.1)
    }

    fn await_rejection(&self, index_min: u64, text: &str) {
        until(text, || {
            let error = self
                .download(index_min)
                .map(drop)
                .expect_err("download should fail");
            error.to_string().contains(text).then_some(())
        });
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
    source.await_rejection(1, "another cluster");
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

#[test]
fn non_member_cannot_download() {
    let mut source = Source::new();
    source.identity.replica = ReplicaId(9);
    source.await_rejection(1, "not a member");
}

#[test]
fn unapplied_index_cannot_be_downloaded() {
    Source::new().await_rejection(1_000_000, "not yet applied");
}

#[test]
fn download_does_not_continue_with_another_snapshot() {
    let source = Source::new();
    let command = "x".repeat(600 << 10);
    until("a commit", || {
        outcome(source.replica.propose(command.clone().into())).ok()
    });
    let mut first = until("a download", || source.download(1).ok());
    until("a commit", || {
        outcome(source.replica.propose("more".into())).ok()
    });
    // A member has one download at a time, so this one replaces the first.
    until("a download", || source.download(1).ok());
    assert!(first.read_to_end(&mut Vec::new()).is_err());
}
