//! Sessions, which ensure that a retried command is applied exactly once.

use super::fixture::{Cluster, SECOND, Store, TICK};
use crate::Pending;
use crate::error::{ProposeError, Unavailable};
use crate::replica::options::ProposeOptions;
use crate::state_machine::session::{RequestId, Session};

fn register(cluster: &mut Cluster, node: usize) -> Session {
    let pending = cluster.nodes[node].replica.register_session();
    cluster.wait(pending).expect("session should be registered")
}

fn propose(
    cluster: &mut Cluster,
    node: usize,
    command: &str,
    request_id: RequestId,
) -> Result<usize, ProposeError> {
    let pending = cluster.nodes[node]
        .replica
        .propose_with(command.to_owned(), ProposeOptions::new().request_id(request_id));
    Ok(cluster.wait(pending)?.response)
}

#[test]
fn snapshot_transfers_sessions() {
    let (mut cluster, leader, follower) =
        <Cluster>::start_with(3, |settings| settings.config.snapshot_entries = Some(20));
    cluster.nodes[follower].tasks.crash();
    let request_id = register(&mut cluster, leader).next_request_id();
    assert_eq!(propose(&mut cluster, leader, "once", request_id), Ok(1));
    let index = cluster.nodes[leader].status().last_index;
    cluster.until(|cluster| {
        cluster.propose(leader, "more").unwrap();
        cluster.nodes[leader].has_compacted(index)
    });
    cluster.restart(follower);
    let restored = cluster.read(follower).unwrap();
    assert_eq!(restored.snapshots_restored, 1);
    assert_eq!(propose(&mut cluster, follower, "once", request_id), Ok(1));
    assert_eq!(cluster.read(follower).unwrap().commands, restored.commands);
}

/// One response is restored from the snapshot, and the other by replaying the log.
#[test]
fn sessions_survive_restart() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    let mut session = register(&mut cluster, node);
    let early = session.next_request_id();
    let late = session.next_request_id();
    assert_eq!(propose(&mut cluster, node, "early", early), Ok(1));
    cluster.take_snapshot(node).unwrap();
    assert_eq!(propose(&mut cluster, node, "late", late), Ok(2));
    cluster.restart(node);
    assert_eq!(cluster.read(node).unwrap().snapshots_restored, 1);
    assert_eq!(propose(&mut cluster, node, "early", early), Ok(1));
    assert_eq!(propose(&mut cluster, node, "late", late), Ok(2));
    assert_eq!(cluster.read(node).unwrap().commands, ["early", "late"]);
}

/// A client on each node retries while successive leaders are partitioned.
#[test]
fn commands_apply_once_across_failovers() {
    let (mut cluster, ..) = Cluster::start();
    let mut sessions = [0, 1, 2].map(|node| register(&mut cluster, node));
    let mut proposed = Vec::new();
    // Each round starts the partition at another stage of replication.
    for round in 0..6 {
        let leader = cluster.leader();
        let keys = sessions.each_mut().map(Session::next_request_id);
        let commands = [0, 1, 2].map(|node| format!("{round}: {node}"));
        let attempt = |cluster: &mut Cluster, node: usize| {
            let options = ProposeOptions::new().request_id(keys[node]).timeout(50 * TICK);
            cluster.nodes[node].replica.propose_with(commands[node].to_owned(), options)
        };
        let mut attempts = [0, 1, 2].map(|node| Some(attempt(&mut cluster, node)));
        cluster.advance(round * TICK);
        cluster.isolate(leader);
        let mut has_stepped_down = false;
        cluster.until(|cluster| {
            if cluster.nodes[leader].status().leader.is_none() {
                has_stepped_down = true;
                cluster.heal();
            }
            for (node, slot) in attempts.iter_mut().enumerate() {
                if let Some(Err(error)) =
                    slot.take_if(|pending| pending.is_ready()).map(Pending::wait)
                {
                    let causes = [Unavailable::NoLeader.into(), Unavailable::Busy.into()];
                    assert!(
                        matches!(error, ProposeError::Unknown(_)) || causes.contains(&error),
                        "{error}"
                    );
                    *slot = Some(attempt(cluster, node));
                }
            }
            has_stepped_down && attempts.iter().all(Option::is_none)
        });
        for (session, request_id) in sessions.iter_mut().zip(keys) {
            session.acknowledge(request_id);
        }
        proposed.extend(commands);
        let mut applied = cluster.read(leader).unwrap().commands;
        applied.sort();
        assert_eq!(applied, proposed);
    }
}

#[test]
fn invalid_session_attempts_are_rejected() {
    let (mut cluster, leader, follower) = Cluster::start();
    let mut session = register(&mut cluster, leader);
    let first = session.next_request_id();
    let open = session.next_request_id();
    session.acknowledge(first);
    let third = session.next_request_id();
    assert_eq!(propose(&mut cluster, leader, "third", third), Ok(1));
    let session = session.id() + 1_000;
    let unknown = RequestId { session, ..open };
    for (command, request_id, error) in [
        ("first", first, ProposeError::ResponseDiscarded { number: 1 }),
        ("open", unknown, ProposeError::SessionExpired { session }),
        ("other", third, ProposeError::SequenceReused { number: 3 }),
    ] {
        assert!(error.to_string().contains("not applied"), "{error}");
        for node in [leader, follower] {
            assert_eq!(propose(&mut cluster, node, command, request_id), Err(error.clone()));
        }
    }
    assert_eq!(cluster.read(follower).unwrap().commands, ["third"]);
}

/// Each client that has ever started would otherwise add to the size of every commit.
#[test]
fn abandoned_sessions_expire() {
    let (mut cluster, node, _) = Cluster::<Store>::start_with(1, |_| {});
    let node = &mut cluster.nodes[node];
    let _pending = Vec::from_iter((0..4_096).map(|_| node.replica.register_session()));
    node.run();
    let stored_bytes_after = |seconds| {
        for _ in 0..seconds {
            drop(node.propose(""));
            node.advance(SECOND);
        }
        node.inspect(|store| store.committed.1.0.len())
    };
    let [before, after] = [1_790, 20].map(stored_bytes_after);
    assert!(before > 30_000 && after < 3_000, "{before}, {after}");
}
