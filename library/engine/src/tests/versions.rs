//! Rolling upgrades of the state machine.

use super::cluster::{Cluster, ELECTION, id};
use super::*;
use crate::error::StartError;
use crate::raw::Kind;

/// A state machine that stores its commands. Each command is an integer that also serves as the
/// command's minimum version. The response is the cluster version.
#[derive(Clone, Default)]
struct App {
    binary_version: u32,
    commands: Vec<u8>,
}

impl Kind<Self> for App {
    fn version(app: &Self) -> u32 {
        app.binary_version
    }
}

impl RawStateMachine for App {
    type Kind = Self;
    type Command = u8;
    type Response = u32;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u8> = Encoding::MESSAGE_PACK;

    fn min_version(command: &u8) -> u32 {
        (*command).into()
    }

    fn apply(&mut self, command: u8, context: &crate::Context) -> io::Result<u32> {
        assert!((command.into()..=self.binary_version).contains(&context.version));
        self.commands.push(command);
        Ok(context.version)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.commands.clone())
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        self.commands.clear();
        snapshot.read_to_end(&mut self.commands)?;
        let is_supported = |command: &u8| u32::from(*command) <= self.binary_version;
        assert!(self.commands.iter().all(is_supported));
        Ok(())
    }
}

fn cluster(count: usize, version: u32) -> Cluster<App> {
    Cluster::<App>::new(count, |it| it.machine.binary_version = version)
}

fn restart(cluster: &mut Cluster<App>, node: usize, version: u32) -> Result<(), StartError> {
    cluster.settings.machine.binary_version = version;
    cluster.restart(node)
}

/// Lets the cluster settle, and returns the cluster version and the blockers according to a node.
fn settled(cluster: &mut Cluster<App>, node: usize) -> (u32, Vec<ReplicaId>) {
    cluster.pass(10 * ELECTION);
    let versions = cluster.nodes[node].applier.versions();
    (versions.cluster(), versions.blockers())
}

#[test]
fn first_command_runs_at_the_version_of_the_first_leader() {
    let mut cluster = cluster(3, 7);
    for pending in [0, 1, 2].map(|node| cluster.nodes[node].propose(0)) {
        assert_eq!(cluster.wait(pending), Ok(7));
    }
}

#[test]
fn version_zero_appends_no_entries() {
    let mut cluster = cluster(1, 0);
    assert_eq!(settled(&mut cluster, 0), (0, vec![]));
    assert_eq!(cluster.propose(0, 0), Ok(0));
    // The only other entry is the first membership.
    assert_eq!(cluster.nodes[0].raft().last(), LogId::new(2, 1));
}

#[test]
fn member_that_is_rolled_back_while_down_blocks_the_upgrade() {
    let mut cluster = cluster(3, 1);
    assert_eq!(cluster.propose(0, 1), Ok(1));
    restart(&mut cluster, 0, 2).unwrap();
    assert_eq!(settled(&mut cluster, 1), (1, vec![id(1), id(2)]));
    cluster.nodes[0].stop();
    restart(&mut cluster, 1, 2).unwrap();
    restart(&mut cluster, 2, 2).unwrap();
    assert_eq!(settled(&mut cluster, 1), (1, vec![id(0)]));

    restart(&mut cluster, 0, 1).unwrap();
    assert_eq!(cluster.propose(0, 1), Ok(1));
    assert_eq!(settled(&mut cluster, 1), (1, vec![id(0)]));
    restart(&mut cluster, 0, 2).unwrap();
    assert_eq!(settled(&mut cluster, 2), (2, vec![]));
}

#[test]
fn lagging_replica_accepts_new_commands_in_order() {
    let (mut cluster, lagging) = (cluster(3, 2), 2);
    cluster.isolate(lagging);
    assert_eq!(cluster.propose(0, 0), Ok(2));
    let proposals = [2, 0, 1].map(|command| cluster.nodes[lagging].propose(command));
    cluster.pass(ELECTION);
    assert_eq!(cluster.nodes[lagging].applier.versions().cluster(), 0);
    cluster.heal();
    for pending in proposals {
        assert_eq!(cluster.wait(pending), Ok(2));
    }
    assert_eq!(cluster.read(lagging).unwrap().commands, [0, 2, 0, 1]);
}

#[test]
fn old_binary_stops_when_it_receives_a_newer_log_or_snapshot() {
    for is_compacted in [false, true] {
        let (mut cluster, old) = (cluster(3, 2), 2);
        cluster.nodes[old].stop();
        cluster.pass(10 * ELECTION);
        for node in [0, 1].repeat(3) {
            assert_eq!(cluster.propose(node, 2), Ok(2));
            if is_compacted {
                cluster.take_snapshot(node).unwrap();
            }
        }
        assert_eq!(
            cluster.nodes[cluster.leader()].has_compacted(2),
            is_compacted
        );
        restart(&mut cluster, old, 1).unwrap();
        let reason = StopReason::BinaryTooOld {
            binary_version: 1,
            cluster_version: 2,
        };
        assert_eq!(cluster.await_stop(old), reason);
        if is_compacted {
            let error = restart(&mut cluster, old, 1).unwrap_err();
            let expected = StartError::BinaryTooOld {
                binary_version: 1,
                cluster_version: 2,
            };
            assert_eq!(error.to_string(), expected.to_string());
        }
        restart(&mut cluster, old, 2).unwrap();
        assert_eq!(cluster.propose(old, 2), Ok(2));
    }
}

#[test]
fn limit_holds_the_cluster_version_until_it_is_raised() {
    let mut cluster = cluster(3, 1);
    cluster.settings.engine.max_version = 1;
    assert_eq!(settled(&mut cluster, 0).0, 1);
    (0..3).for_each(|node| restart(&mut cluster, node, 2).unwrap());
    assert_eq!(settled(&mut cluster, 0).0, 1);
    restart(&mut cluster, 0, 1).expect("rollback should still be possible");

    cluster.settings.engine.max_version = 2;
    (0..3).for_each(|node| restart(&mut cluster, node, 2).unwrap());
    assert_eq!(settled(&mut cluster, 0).0, 2);
}
