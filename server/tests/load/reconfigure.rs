//! Membership changes under load must not lose acknowledged writes or apply them twice.

use std::time::{Duration, Instant};

use crate::cluster::change::Change;
use crate::cluster::replicas::{COUNT, SLOTS, State};
use crate::cluster::writer::Writer;
use crate::cluster::{FAST_FAILOVER, TestCluster};
use crate::concurrency::block_on;

const LANES: usize = 8;
const KILLS: usize = 20;
/// The approximate duration of a membership change without faults. Adding a new replica takes
/// `JOINING` times as long.
const CHANGE: Duration = Duration::from_millis(8);
const JOINING: u32 = 50;

/// Grows the cluster from three members to five, and then replaces all five members one by one.
#[test]
fn rolling_replacement_of_five_members_under_load() {
    block_on(async {
        let mut cluster = TestCluster::start(&FAST_FAILOVER).await;
        let writer = cluster.write(LANES);
        cluster.wait_for_writes(&writer, 100).await;
        let mut members = vec![0, 1, 2];
        for new in 3..10 {
            let joins = cluster.new_member(new, &members);
            cluster.request_change(joins, members[0]).await.expect("replica should join");
            writer.set_enabled(new, true);
            members.push(new);
            if members.len() > 5 {
                let old = members.remove(0);
                writer.set_enabled(old, false);
                let removal = cluster.removal(old).await;
                cluster.request_change(removal, members[0]).await.expect("replica should leave");
                cluster.wait_for_exit(old).await;
            }
            cluster.wait_for_writes(&writer, 40).await;
        }
        assert_eq!(members, [5, 6, 7, 8, 9]);
        let ledger = writer.stop().await;
        cluster.verify_at(&ledger, &members).await;
        let listed = cluster.clients[7].members().await.expect("server should respond");
        assert_eq!(listed.len(), 5);
        // The new members must be able to restart even though all initial members have been
        // removed.
        cluster.replicas.kill_all();
        for &replica in &members {
            cluster.replicas.start(replica);
        }
        cluster.verify_at(&ledger, &members).await;
    });
}

/// Repeats four steps: add a replica, transfer leadership, remove the replica, and transfer
/// leadership again. A replica is killed during each step.
#[test]
fn twenty_kills_during_reconfiguration_lose_no_writes() {
    block_on(async {
        let mut cluster = TestCluster::start(&FAST_FAILOVER).await;
        let writer = cluster.write(LANES);
        let mut cycle = 0;
        let mut kills = 0;
        let mut duration = CHANGE;
        while kills < KILLS {
            cluster.wait_for_writes(&writer, 20).await;
            let leader = cluster.wait_for_leader().await;
            let follower = (leader + 1) % COUNT;
            // Each new replica has its own address, and therefore an ID that has never been used.
            let joiner = COUNT + cycle / 4;
            let (change, times) = match cycle % 4 {
                0 => (cluster.new_member(joiner, &[0, 1, 2]), JOINING),
                2 => (cluster.removal(joiner).await, 1),
                _ => (Change::MoveLeader(cluster.id(follower).await), 1),
            };
            let change = cluster.request_change(change, leader);
            // Kill the replica at a different point in the step each time.
            tokio::time::sleep(duration * times * (cycle as u32 % 5) / 4).await;
            if change.is_finished() {
                // The step finished before the replica was killed, so do not count this kill, and
                // shorten the delay for the next one.
                duration /= 2
            } else {
                kills += 1
            }
            match cycle % 3 {
                0 => kill_one(&mut cluster, leader, &writer).await,
                1 => kill_one(&mut cluster, follower, &writer).await,
                _ => kill_all(&mut cluster).await,
            }
            change.await.expect("change should complete despite the kill");
            if cycle % 4 == 2 {
                cluster.wait_for_exit(joiner).await;
            }
            cycle += 1;
        }
        let ledger = writer.stop().await;
        cluster.verify(&ledger).await;
    });
}

async fn kill_one(cluster: &mut TestCluster, victim: usize, writer: &Writer) {
    let killed_at = Instant::now();
    cluster.replicas.kill(victim);
    cluster.acknowledged_since(writer, killed_at).await;
    cluster.replicas.start(victim);
}

async fn kill_all(cluster: &mut TestCluster) {
    let states = cluster.states();
    let running = (0..SLOTS).filter(|replica| states[*replica] == State::Running);
    cluster.replicas.kill_all();
    for replica in running {
        if replica >= COUNT {
            // A joining replica exits if it finds no running member.
            cluster.wait_for_leader().await;
        }
        cluster.replicas.start(replica);
    }
}
