// Three replicas of a counter in one process, for doctests.

include!("counter.rs");

use littleraft::membership::*;
use littleraft::transport::*;
use littleraft::disk::MemoryDisk;
use littleraft::*;

#[allow(dead_code)]
fn three(hub: &MemoryCluster) -> [Replica<Counter>; 3] {
    [1, 2, 3].map(|id: u64| {
        Replica::builder(id)
            .members([(1, "one"), (2, "two"), (3, "three")])
            .config(patient())
            .disk(MemoryDisk::new())
            .cluster(hub.link(id))
            .start(Counter::default)
            .expect("replica should start")
    })
}
