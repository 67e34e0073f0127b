//! Probes and forwarded leadership transfers, over real sockets.

use std::io::ErrorKind;
use std::slice;
use std::sync::mpsc::channel;

use littleraft::cluster::TcpCluster;
use littleraft::raw::{Bytes, RawStateMachine};
use littleraft::status::PeerProbe;
use littleraft::storage::MemoryStorage;
use littleraft::{Builder, Cluster, Replica};

use crate::common::{
    Journal, TIMEOUT, await_start, members, outcome, stop, test_builder, timing, until,
};

fn builder<M: RawStateMachine>(id: u64, members: &[(u64, String)]) -> Builder<M> {
    let builder = test_builder(id).members(members.to_vec());
    builder.storage(MemoryStorage::new()).timing(timing())
}

/// Starts a cluster, and returns its replicas and their addresses.
fn start(count: u64) -> (Vec<Replica<Journal>>, Vec<String>) {
    let members = members(count);
    let start = |id| {
        builder(id, &members)
            .start(Journal::default)
            .and_then(await_start)
            .unwrap()
    };
    let replicas = (1..=count).map(start).collect();
    (
        replicas,
        members.into_iter().map(|(_, address)| address).collect(),
    )
}

fn probe() -> PeerProbe {
    PeerProbe::new(TcpCluster::new(Vec::new(), None))
}

#[test]
fn status_needs_no_quorum_but_a_read_barrier_does() {
    let (mut replicas, addresses) = start(2);
    let probe = probe();
    until("a read barrier", || {
        probe.read_barrier(&addresses, TIMEOUT).then_some(())
    });
    assert_eq!(probe.status(&addresses, TIMEOUT).len(), 2);

    stop(replicas.pop());
    outcome(replicas[0].status_when(|status| status.leader.is_none())).unwrap();
    assert!(!probe.read_barrier(&addresses, timing().election));
    let [status] = &probe.status(&addresses, TIMEOUT)[..] else {
        panic!("only the running replica should respond");
    };
    assert_eq!(status.cluster, replicas[0].status().cluster_id);
    assert_eq!((status.has_leader, status.members.len()), (false, 2));
    assert_eq!(status.has_token("other"), Some(false));
}

/// A witness has no state machine, but it returns the addresses of the other members.
#[test]
fn witness_reports_the_members() {
    let members = members(3);
    let _full = [1, 2].map(|id| {
        let builder = builder(id, &members).bootstrap(|options| options.witnesses = vec![3.into()]);
        builder
            .start(Journal::default)
            .and_then(await_start)
            .unwrap()
    });
    let witness = builder(3, &members).bootstrap(|options| options.witnesses = vec![3.into()]);
    let _witness = witness.start_witness().and_then(await_start).unwrap();
    let (probe, address) = (probe(), slice::from_ref(&members[2].1));
    assert!(!probe.read_barrier(address, TIMEOUT));
    let listed = probe.status(address, TIMEOUT).remove(0).members;
    let listed = Vec::from_iter(listed.into_iter().map(|member| member.address));
    until("a read barrier", || {
        probe.read_barrier(&listed, TIMEOUT).then_some(())
    });
}

/// When the replica stops, it closes the idle connection. The transport must not reuse that
/// connection, because a request sent on it would have an unknown outcome.
#[test]
fn request_to_a_stopped_replica_is_definitely_not_executed() {
    let (replicas, addresses) = start(1);
    let transport = TcpCluster::new(Vec::new(), None);
    let call = || {
        let (sender, response) = channel();
        let reply = Box::new(move |response| sender.send(response).unwrap());
        transport.request(&addresses[0], Bytes::from("request"), TIMEOUT, reply);
        response.recv().unwrap()
    };
    call().unwrap();
    stop(replicas);
    assert_eq!(call().unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn idle_connections_do_not_lock_out_another() {
    let (_replicas, addresses) = start(1);
    // The replica accepts 256 connections.
    let probes = Vec::from_iter((0..260).map(|_| probe()));
    for probe in probes.iter().chain(&probes[..1]) {
        assert_eq!(probe.status(&addresses, TIMEOUT / 4).len(), 1);
    }
}

#[test]
fn any_replica_transfers_leadership() {
    let (replicas, _) = start(3);
    let follows =
        |replica: &&Replica<Journal>| replica.status().leader.is_some_and(|id| id != replica.id());
    until("a forwarded transfer", || {
        let follower = replicas.iter().find(follows)?;
        let leader = outcome(follower.transfer_leadership(Some(follower.id()))).ok()?;
        assert_eq!(leader, follower.id());
        Some(())
    });
}
