//! Membership changes under load must not lose acknowledged writes or apply them twice.

use std::time::{Duration, Instant};

use crate::concurrency::block_on;
use crate::three::change::Change;
use crate::three::replicas::{COUNT, SLOTS, State};
use crate::three::writer::Writer;
use crate::three::{OFTEN_KILLED, TestCluster};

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
        let mut three = TestCluster::start(&OFTEN_KILLED).await;
        let writer = three.write(LANES);
        three.more(&writer, 100).await;
        let mut members = vec![0, 1, 2];
        for new in 3..10 {
            let joins = three.new_member(new, &members);
            three
                .request_change(joins, members[0])
                .await
                .expect("replica should join");
            writer.set_enabled(new, true);
            members.push(new);
            if members.len() > 5 {
                let old = members.remove(0);
                writer.set_enabled(old, false);
                let leaves = three.leaver(old).await;
                three
                    .request_change(leaves, members[0])
                    .await
                    .expect("replica should leave");
                three.gone(old).await;
            }
            three.more(&writer, 40).await;
        }
        assert_eq!(members, [5, 6, 7, 8, 9]);
        let ledger = writer.stop().await;
        three.prove_at(&ledger, &members).await;
        let listed = three.clients[7]
            .members()
            .await
            .expect("server should respond");
        assert_eq!(listed.len(), 5);
        // The new members must be able to restart even though all initial members have been
        // removed.
        three.replicas.kill_all();
        for &which in &members {
            three.replicas.start(which);
        }
        three.prove_at(&ledger, &members).await;
    });
}

/// Repeats four steps: add a replica, transfer leadership, remove the replica, and transfer
/// leadership again. A replica is killed during each step.
#[test]
fn twenty_kills_during_reconfiguration_lose_no_writes() {
    block_on(async {
        let mut three = TestCluster::start(&OFTEN_KILLED).await;
        let writer = three.write(LANES);
        let mut cycle = 0;
        let mut kills = 0;
        let mut lasts = CHANGE;
        while kills < KILLS {
            three.more(&writer, 20).await;
            let leader = three.all_follow().await;
            let follower = (leader + 1) % COUNT;
            // Each new replica has its own address, and therefore an ID that has never been used.
            let guest = COUNT + cycle / 4;
            let (change, times) = match cycle % 4 {
                0 => (three.new_member(guest, &[0, 1, 2]), JOINING),
                2 => (three.leaver(guest).await, 1),
                _ => (Change::MoveLeader(three.id(follower).await), 1),
            };
            let change = three.request_change(change, leader);
            // Kill the replica at a different point in the step each time.
            tokio::time::sleep(lasts * times * (cycle as u32 % 5) / 4).await;
            if change.is_finished() {
                // The step finished before the replica was killed, so do not count this kill, and
                // shorten the delay for the next one.
                lasts /= 2
            } else {
                kills += 1
            }
            match cycle % 3 {
                0 => kill_one(&mut three, leader, &writer).await,
                1 => kill_one(&mut three, follower, &writer).await,
                _ => kill_all(&mut three).await,
            }
            change
                .await
                .expect("change should complete despite the kill");
            if cycle % 4 == 2 {
                three.gone(guest).await;
            }
            cycle += 1;
        }
        let ledger = writer.stop().await;
        three.prove(&ledger).await;
    });
}

async fn kill_one(three: &mut TestCluster, victim: usize, writer: &Writer) {
    let killed = Instant::now();
    three.replicas.kill(victim);
    three.acknowledged_since(writer, killed).await;
    three.replicas.start(victim);
}

async fn kill_all(three: &mut TestCluster) {
    let states = three.states();
    let running = (0..SLOTS).filter(|which| states[*which] == State::Running);
    three.replicas.kill_all();
    for which in running {
        if which >= COUNT {
            // A joining replica exits if it finds no running member.
            three.all_follow().await;
        }
        three.replicas.start(which);
    }
}
