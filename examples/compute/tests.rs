use std::time::Duration;

use littleraft_testing::{App, Test};
use tokio::time::sleep;

use crate::{Command, Computation, run};

const TASKS: u64 = 100;
const TOTAL: u64 = TASKS * (TASKS - 1) / 2;

/// A task that takes half a virtual second, and whose result is its number.
async fn compute(task: u64) -> u64 {
    sleep(Duration::from_millis(500)).await;
    task
}

#[tokio::test(start_paused = true)]
async fn every_task_counts_once_under_random_faults() {
    let app = App::new(Computation::default).task(async |replica| {
        assert_eq!(run(&replica, TASKS, compute).await, TOTAL);
    });
    let test = Test::new(app).seeds(1..=5);
    test.run(async |cluster| {
        cluster.inject_faults();
        let is_done = |state: &Computation| state.results.len() as u64 == TASKS;
        while cluster.any().await.read(is_done).await != Ok(true) {
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(cluster.assert_agreement(Computation::total).await, Some(TOTAL));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn task_is_claimed_again_once_its_lease_expires() {
    let test = Test::new(App::new(Computation::default));
    test.run(async |cluster| {
        let propose = async |command| cluster.replica(1).propose(command).await.unwrap();
        propose(Command::Submit { tasks: 1 }).await;
        assert_eq!(propose(Command::Claim).await, Some(0));
        assert_eq!(propose(Command::Claim).await, None);
        sleep(crate::LEASE).await;
        assert_eq!(propose(Command::Claim).await, Some(0));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn lease_survives_an_outage() {
    let test = Test::new(App::new(Computation::default)).seeds(1..=5);
    test.run(async |cluster| {
        let propose = async |command| cluster.replica(1).propose(command).await.unwrap();
        propose(Command::Submit { tasks: 2 }).await;
        assert_eq!(propose(Command::Claim).await, Some(0));
        cluster.ids().into_iter().for_each(|id| cluster.isolate(id));
        sleep(6 * crate::LEASE).await;
        cluster.heal();

        assert_eq!(propose(Command::Claim).await, Some(1), "only the unclaimed task is available");
        assert_eq!(propose(Command::Claim).await, None);
        sleep(7 * crate::LEASE).await;
        assert_eq!(propose(Command::Claim).await, Some(0), "the lease should still expire");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn lease_survives_a_restart_with_a_wrong_clock() {
    let test = Test::new(App::new(Computation::default)).seeds(1..=5);
    test.run(async |cluster| {
        // One follower misses the writes and the other crashes, so only the leader can be elected.
        let leader = cluster.leader().await;
        let (lagging, crashed) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let propose = async |command| cluster.replica(leader).propose(command).await.unwrap();
        cluster.isolate(lagging);
        propose(Command::Submit { tasks: 1 }).await;
        assert_eq!(propose(Command::Claim).await, Some(0));
        let before = cluster.replica(leader).status().time;
        cluster.crash(crashed);
        cluster.heal();
        cluster.shift_clock(leader, 3_600);
        cluster.restart(leader).unwrap();

        assert_eq!(propose(Command::Claim).await, None);
        assert!(cluster.replica(leader).status().time < before + Duration::from_secs(30));
    })
    .await;
}
