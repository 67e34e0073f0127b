//! Rolling upgrades of the state machine.

use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use little_raft::cluster::{MemoryCluster, ReplicaId};
use little_raft::error::{ProposeError, StartError};
use little_raft::raw::{
    Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine, Snapshot,
};
use little_raft::status::{State, Status};
use little_raft::storage::MemoryStorage;
use little_raft::{Builder, Context, Replica, StateMachine};
use little_raft_tools::recover::{Recovery, recover_cluster};
use little_raft_tools::replay::Replay;
use little_raft_tools::restore::{Restoration, restore_cluster};
use serde::{Deserialize, Serialize};

use crate::common::{Dir, Watchdog, await_start, outcome, stop, timing};

/// Version `V` of a state machine that stores its commands. Each command is an integer that also
/// serves as the command's minimum version. The response is the cluster version.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct App<const V: u32>(Vec<u32>);

impl<const V: u32> StateMachine for App<V> {
    type Command = u32;
    type Response = u32;

    const VERSION: u32 = V;

    fn min_version(command: &u32) -> u32 {
        *command
    }

    fn apply(&mut self, command: u32, context: &Context) -> u32 {
        assert!(command <= context.version && context.version <= V);
        self.0.push(command);
        context.version
    }

    fn restore(&mut self, snapshot: Self) {
        assert!(snapshot.0.iter().all(|command| *command <= V));
        *self = snapshot;
    }
}

struct Cluster {
    hub: MemoryCluster,
    storages: Vec<MemoryStorage>,
    _watchdog: Watchdog,
}

impl Cluster {
    fn new(size: u64) -> Self {
        Self {
            hub: MemoryCluster::new(),
            storages: (0..size).map(|_| MemoryStorage::new()).collect(),
            _watchdog: Watchdog::new(),
        }
    }

    fn builder<M: RawStateMachine>(&self, id: u64) -> Builder<M> {
        Replica::builder(id)
            .members((1..=self.storages.len() as u64).map(|id| (id, id.to_string())))
            .timing(timing())
            .options(|options| options.timeout = crate::common::TIMEOUT)
            .bootstrap(|bootstrap| bootstrap.wait_for_members = Duration::from_millis(50))
            .storage(self.storages[id as usize - 1].clone())
            .cluster(self.hub.link(id))
    }

    fn start<M: StateMachine + Default>(&self, id: u64) -> Replica<M> {
        self.builder(id).start(M::default).unwrap()
    }

    /// Restarts a replica with version `V`.
    fn restart<const V: u32>(&self, old: Replica<impl RawStateMachine>) -> Replica<App<V>> {
        let id = old.id().0;
        outcome(old.stop()).unwrap();
        self.start(id)
    }
}

fn wait_for<M: RawStateMachine>(
    replica: &Replica<M>,
    condition: impl FnMut(&Status) -> bool + Send + 'static,
) -> Status {
    outcome(replica.status_when(condition)).unwrap()
}

fn wait_for_blockers<M: RawStateMachine>(replica: &Replica<M>, ids: &'static [u64]) -> Status {
    let blockers = Vec::from_iter(ids.iter().copied().map(ReplicaId));
    wait_for(replica, move |status| status.upgrade_blockers == blockers)
}

fn assert_too_old<M: RawStateMachine>(started: Result<Replica<M>, StartError>, expected: u32) {
    match started {
        Err(StartError::BinaryTooOld {
            binary_version,
            cluster_version,
        }) => {
            assert_eq!((binary_version, cluster_version), (M::VERSION, expected));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn version_rises_after_the_last_member_is_upgraded() {
    let cluster = Cluster::new(3);
    let [one, two, three] = [1, 2, 3].map(|id| cluster.start::<App<0>>(id));
    assert_eq!(outcome(one.propose(0)), Ok(0));
    assert_eq!(one.status().upgrade_blockers, []);

    let one = cluster.restart::<1>(one);
    wait_for_blockers(&three, &[2, 3]);
    let two = cluster.restart::<1>(two);
    assert_eq!(wait_for_blockers(&one, &[3]).cluster_version, 0);
    let rejection = ProposeError::UpgradeRequired {
        min_version: 1,
        cluster_version: 0,
    };
    let (new_command, old_command) = (one.propose(1), one.propose(0));
    assert_eq!(outcome(new_command), Err(rejection));
    assert_eq!(outcome(old_command), Ok(0));

    let three = cluster.restart::<1>(three);
    for replica in [&one, &two, &three] {
        let status = wait_for(replica, |status| status.cluster_version == 1);
        assert_eq!(status.upgrade_blockers, []);
        assert_eq!(outcome(replica.propose(1)), Ok(1));
    }
}

#[test]
fn witness_does_not_block_the_upgrade() {
    let cluster = Cluster::new(3);
    let witness = |options: &mut little_raft::config::BootstrapOptions| {
        options.witnesses = vec![ReplicaId(3)]
    };
    let _witness = cluster
        .builder(3)
        .bootstrap(witness)
        .start_witness()
        .and_then(await_start)
        .unwrap();
    let old = [1, 2].map(|id| {
        cluster
            .builder(id)
            .bootstrap(witness)
            .start(App::<0>::default)
            .and_then(await_start)
            .unwrap()
    });
    assert_eq!(outcome(old[0].propose(0)), Ok(0));
    stop(old);
    let new = [1, 2].map(|id| {
        cluster
            .builder(id)
            .bootstrap(witness)
            .start(App::<1>::default)
            .and_then(await_start)
            .unwrap()
    });
    wait_for(&new[0], |status| status.cluster_version == 1);
}

#[test]
fn old_binary_refuses_to_start_from_a_newer_log_or_snapshot() {
    for has_snapshot in [false, true] {
        let cluster = Cluster::new(1);
        let replica = cluster.start::<App<2>>(1);
        assert_eq!(outcome(replica.propose(2)), Ok(2));
        if has_snapshot {
            outcome(replica.take_snapshot()).unwrap();
        }
        stop([replica]);
        assert_too_old(
            cluster
                .builder(1)
                .start(App::<1>::default)
                .and_then(await_start),
            2,
        );
        assert_eq!(outcome(cluster.start::<App<2>>(1).propose(2)), Ok(2));
    }
}

/// Version `V` of a durable state machine, which stores only the library's state.
#[derive(Default)]
struct Stored<const V: u32>(Arc<Mutex<(LogId, LibraryState)>>);

impl<const V: u32> RawStateMachine for Stored<V> {
    type Kind = Durable;
    type Command = ();
    type Response = u32;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<()> = Encoding::MESSAGE_PACK;
    const VERSION: u32 = V;

    fn apply(&mut self, (): (), context: &Context) -> io::Result<u32> {
        Ok(context.version)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

impl<const V: u32> DurableStateMachine for Stored<V> {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        *self.0.lock().unwrap() = (position, library.clone());
        Ok(())
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        self.0.lock().unwrap().clone()
    }
}

#[test]
fn durable_state_keeps_the_version() {
    let (cluster, disk) = (Cluster::new(1), Stored::<2>::default().0);
    for _ in 0..2 {
        let open = crate::common::prepared(Stored::<2>(disk.clone()));
        let replica = cluster.builder(1).start_any(open).unwrap();
        assert_eq!(outcome(replica.propose(())), Ok(2));
        stop([replica]);
    }
    assert_too_old(
        cluster
            .builder(1)
            .start_any(crate::common::prepared(Stored::<1>(disk))),
        2,
    );
}

fn on_disk<M: RawStateMachine>(dir: &Dir) -> Builder<M> {
    let builder = Replica::builder(1).members([(1, "")]).timing(timing());
    builder
        .cluster(MemoryCluster::new().link(1))
        .data_dir(dir.0.join("1"))
}

#[test]
fn replay_restore_and_recovery_keep_the_version() {
    let cluster = Cluster::new(1);
    let old = cluster.start::<App<1>>(1);
    wait_for(&old, |status| status.applied >= 2);
    let (mut snapshot, mut bytes) = (outcome(old.export_snapshot()).unwrap(), Vec::new());
    snapshot.write_to(&mut bytes).unwrap();
    let new = cluster.restart::<2>(old);
    wait_for(&new, |status| status.cluster_version == 2);
    assert_eq!(outcome(new.propose(2)), Ok(2));
    let entries = outcome(new.export_entries(snapshot.position.index + 1, usize::MAX)).unwrap();

    let (at, stream) = (snapshot.position, || Cursor::new(bytes.clone()));
    assert!(Replay::begin(App::<0>::default(), at, stream()).is_err());
    let mut replay = Replay::begin(App::<2>::default(), at, stream()).unwrap();
    assert_eq!(replay.cluster_version(), 1);
    entries
        .iter()
        .for_each(|entry| replay.apply(entry).unwrap());
    assert_eq!(replay.cluster_version(), 2);

    let dir = Dir::new("versions-replay");
    let restoration = Restoration::new(1, [(1, "")], "replay");
    replay
        .restore_cluster(dir.0.join("1"), &restoration, &App::default())
        .unwrap();
    assert_too_old(
        on_disk(&dir).start(App::<1>::default).and_then(await_start),
        2,
    );
    recover_cluster(dir.0.join("1"), &Recovery::accept_data_loss()).unwrap();
    assert_too_old(
        on_disk(&dir).start(App::<1>::default).and_then(await_start),
        2,
    );
}

#[test]
fn restored_backup_starts_at_the_given_version() {
    let dir = Dir::new("versions-backup");
    let restoration = Restoration::new(1, [(1, "")], "backup").cluster_version(2);
    restore_cluster(dir.0.join("1"), &restoration).unwrap();
    let machine = Stored::<1>(Arc::new(Mutex::new(restoration.machine_at())));
    assert_too_old(on_disk(&dir).start_any(crate::common::prepared(machine)), 2);
}

/// A state machine whose command type has gained variants without a version bump.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Careless<const KNOWS_TEXT: bool>;

impl StateMachine for Careless<false> {
    type Command = u8;
    type Response = ();

    fn apply(&mut self, _: u8, _: &Context) {}
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum NumberOrText {
    Number(u8),
    Text(String),
}

impl StateMachine for Careless<true> {
    type Command = NumberOrText;
    type Response = ();

    fn apply(&mut self, _: NumberOrText, _: &Context) {}
}

#[test]
fn undecodable_command_pauses_only_the_old_replica() {
    let cluster = Cluster::new(3);
    let old = cluster.start::<Careless<false>>(1);
    let [two, three] = [2, 3].map(|id| cluster.start::<Careless<true>>(id));
    crate::common::until("the old replica leads", || {
        for replica in [&two, &three] {
            // Only the leader accepts the request.
            let _ = outcome(replica.transfer_leadership(Some(old.id())));
        }
        (old.status().state == State::Leader).then_some(())
    });
    outcome(two.propose(NumberOrText::Text("new".into()))).unwrap();

    let paused = wait_for(&old, |status| {
        status.apply_error.is_some() && status.state == State::Follower
    });
    let error = paused.apply_error.unwrap();
    assert_eq!(error.kind, io::ErrorKind::Unsupported);
    assert!(
        error.message.contains("cannot decode the command"),
        "{error}"
    );

    // Replica 2 now needs the paused replica's vote and acknowledgments.
    stop([two, three]);
    let two = cluster.start::<Careless<true>>(2);
    crate::common::until("a command is committed", || {
        match outcome(two.propose(NumberOrText::Number(1))) {
            // If the paused replica is elected, it rejects proposals until it has transferred
            // leadership.
            Err(ProposeError::ApplyPaused) => None,
            result => Some(result),
        }
    })
    .unwrap();
    assert!(old.status().applied < error.index);

    assert_eq!(outcome(old.stop()), Ok(()));
    let upgraded = cluster.start::<Careless<true>>(1);
    outcome(upgraded.propose(NumberOrText::Number(2))).unwrap();
}
