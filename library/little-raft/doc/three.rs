// Three replicas of a counter in one process, and others that join them, for the examples in the documentation.

include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));

use std::{thread, time::Duration};

use little_raft::builtin::*;
use little_raft::error::*;
use little_raft::members::*;
use little_raft::*;

fn three(hub: &MemoryCluster) -> [Replica<Counter>; 3] {
    [1, 2, 3].map(|id: u64| {
        let replica = Replica::builder(id).members([(1, "one"), (2, "two"), (3, "three")]);
        let replica = replica.storage(MemoryStorage::new()).cluster(hub.link(id));
        replica.start(Counter::default()).expect("it starts")
    })
}

fn join(hub: &MemoryCluster, id: u64, cluster: u64) -> Replica<Counter> {
    let replica = Replica::builder(id)
        .join_once_added([(id, "here")])
        .cluster_id(cluster);
    let replica = replica.storage(MemoryStorage::new()).cluster(hub.link(id));
    replica.start(Counter::default()).expect("it starts")
}
