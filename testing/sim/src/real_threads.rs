//! Tests a replica with real threads, on a disk that loses unsynced data.
//!
//! The other simulations run all components of a replica on one thread, so writes never overlap. In
//! this test, many commands are in flight when the power fails, and new writes queue up while a
//! sync is running. Runs are not reproducible, but every acknowledged command must be present after
//! the restart.

use std::collections::VecDeque;
use std::time::Duration;

use littleraft::config::Config;
use littleraft::error::ProposeError;
use littleraft::transport::MemoryCluster;
use littleraft::{Pending, Replica};
use littleraft_testing::internal::disk::{Failure, SimDisk};
use littleraft_testing::internal::random::Random;

use crate::histogram::Histogram;

/// The number of concurrent commands.
const IN_FLIGHT: usize = 64;
const SYNC_TIME: Duration = Duration::from_micros(200);

fn start(disk: &SimDisk) -> Replica<Histogram> {
    let mut config = Config::default();
    config.snapshot_entries = Some(1000);
    config.segment_bytes = Some(32 << 10);
    config.self_healing = false;
    Replica::builder(1)
        .members([(1, "")])
        .disk(disk.clone())
        .data_dir("replica")
        .cluster(MemoryCluster::new().link(1))
        .config(config)
        .start(Histogram::default)
        .expect("replica should start after a power failure")
}

/// Proposes commands until the replica stops. Returns the highest count in any of the replica's
/// responses.
fn propose_until_stopped(replica: &Replica<Histogram>) -> u64 {
    let mut in_flight: VecDeque<Pending<u64, ProposeError>> = VecDeque::new();
    let mut acknowledged = 0;
    loop {
        if replica.status().stopped.is_none() {
            in_flight.resize_with(IN_FLIGHT, || replica.propose(vec![0].into()));
        }
        match in_flight.pop_front().map(Pending::wait) {
            Some(response) => acknowledged = acknowledged.max(response.unwrap_or(0)),
            None => return acknowledged,
        }
    }
}

#[test]
fn acknowledged_commands_survive_power_failures() {
    let mut random = Random::new(1);
    let disk = SimDisk::default();
    disk.set_sync_time(SYNC_TIME);
    let mut acknowledged = 0;
    for incarnation in 1..=50 {
        let replica = start(&disk);
        let count = |machine: &Histogram| machine.counts.get(&0).copied().unwrap_or(0);
        let recovered = replica.read(count).wait().expect("single replica should serve reads");
        assert!(
            recovered >= acknowledged,
            "incarnation {incarnation} has only {recovered} of {acknowledged} commands"
        );
        disk.fail_after(random.below(200), Failure::Power);
        acknowledged = acknowledged.max(propose_until_stopped(&replica));
        replica.stop().wait().expect_err("replica should report the disk failure");
        disk.cut_power(&mut random);
    }
    assert!(acknowledged > 500, "only {acknowledged} commands were acknowledged");
}
