//! Learners, settings that differ between hosts, and the retention of the log.

use littleraft::membership::{MemberChange, Role};
use littleraft_testing::{App, Test, TestCluster};
use tokio::time::sleep;

use crate::{Counter, SECOND, assert_fails, counters};

fn learners(cluster: &TestCluster<Counter>) -> Vec<u64> {
    let members = cluster.replica(1).status().membership.members.clone();
    let learners = members.iter().filter(|member| member.role == Role::Learner);
    learners.map(|member| member.id.0).collect()
}

#[tokio::test(start_paused = true)]
async fn learners_stay_learners_under_random_faults() {
    let test = counters().learners(2).seeds(1..=5).run(async |cluster| {
        assert_eq!(learners(&cluster), [4, 5]);
        cluster.wipe(5);
        cluster.restart(5).unwrap();
        cluster.inject_faults();
        for _ in 0..100 {
            let _ = cluster.any().await.propose(1).await;
            sleep(SECOND / 5).await;
        }
        cluster.assert_agreement(|counter| counter.0).await;
        sleep(10 * SECOND).await;
        assert_eq!(learners(&cluster), [4, 5]);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn random_faults_wipe_disks_beside_a_learner() {
    let test = counters().learners(1).run(async |cluster| {
        let directories = || {
            let members = cluster.replica(1).status().stored_membership().members.clone();
            members.iter().map(|member| member.member_id()).collect::<Vec<_>>()
        };
        let initial = directories();
        cluster.inject_faults();
        while !cluster.is_up(1) || directories().iter().all(|id| initial.contains(id)) {
            sleep(SECOND).await;
        }
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn member_is_added_at_the_address_of_its_host() {
    let test = counters().run(async |cluster| {
        let change = MemberChange::new().add_learner(7, cluster.address(7));
        cluster.replica(1).change_members(change).await.unwrap();
        let learner = cluster.start(7, &App::new(Counter::default)).unwrap();
        assert_eq!(learner.propose(1).await, Ok(1));
        assert_eq!(learners(&cluster), [7]);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn learners_need_a_voter() {
    let test = counters().replicas(0).learners(1).run(async |_| {});
    assert_fails(test, "needs at least one initial member").await;
}

#[tokio::test(start_paused = true)]
async fn builder_has_the_id_of_its_host() {
    let app = App::with(|builder, _| {
        let id = builder.id();
        let replica = builder.start(Counter::default)?;
        assert_eq!(replica.id(), id);
        Ok(replica)
    });
    Test::new(app).run(async |_| {}).await;
}

#[tokio::test(start_paused = true)]
async fn production_retention_keeps_the_log() {
    let test = counters().production_retention().run(async |cluster| {
        for _ in 0..100 {
            cluster.replica(1).propose(1).await.unwrap();
        }
        assert_eq!(cluster.replica(1).status().first_index, 1);
    });
    test.await;
}
