//! Mistakes in a test give an error instead of hanging.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::task::Poll;
use std::time::Duration;

use littleraft::Replica;
use littleraft::membership::Witness;
use littleraft::transport::MemoryCluster;
use littleraft_testing::{App, Test};

use crate::{Counter, assert_fails, counters};

#[tokio::test(start_paused = true)]
async fn blocking_wait_is_rejected() {
    let test = counters().run(async |cluster| drop(cluster.replica(1).propose(1).wait()));
    assert_fails(test, "use `.await`").await;
    let test = counters().run(async |cluster| {
        drop(cluster.replica(1).propose(1).wait_timeout(Duration::MAX));
    });
    assert_fails(test, "use `.await`").await;
}

#[tokio::test]
async fn running_clock_is_rejected() {
    assert_fails(counters().run(async |_| {}), "start_paused = true").await;
}

#[tokio::test(start_paused = true)]
async fn replica_on_real_sockets_is_rejected() {
    let app = App::with(|_, _| {
        let own = Replica::builder(1).members([(1, "127.0.0.1:7001")]);
        own.start(Counter::default)
    });
    assert_fails(Test::new(app).run(async |_| {}), "real threads and sockets").await;
}

#[tokio::test(start_paused = true)]
async fn other_transport_is_rejected() {
    let app = App::with(|builder, _| {
        builder.cluster(MemoryCluster::new().link(1)).start(Counter::default)
    });
    assert_fails(Test::new(app).run(async |_| {}), "does not use the simulated network").await;
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_real_socket_ends_at_the_time_limit() {
    let test = counters().time_limit(Duration::from_secs(10)).run(async |_| {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        drop(listener.accept().await);
    });
    assert_fails(test, "a real socket").await;
}

#[tokio::test(start_paused = true)]
async fn unknown_and_crashed_hosts_are_named() {
    assert_fails(counters().run(async |cluster| cluster.isolate(4)), "has no host 4").await;
    let test = counters().run(async |cluster| {
        cluster.crash(2);
        cluster.replica(2);
    });
    assert_fails(test, "host 2 has crashed").await;
}

#[tokio::test(start_paused = true)]
async fn panic_of_a_task_fails_the_test() {
    let app = App::new(Counter::default).task(async |replica| {
        assert_ne!(replica.propose(1).await, Ok(3), "third proposal");
    });
    assert_fails(Test::new(app).run(async |_| std::future::pending().await), "third proposal")
        .await;
}

#[tokio::test(start_paused = true)]
async fn retry_loop_without_a_sleep_is_rejected() {
    let test = counters().run(async |cluster| {
        let replica = cluster.replica(1);
        cluster.crash(1);
        while replica.propose(1).await.is_err() {}
    });
    assert_fails(test, "sleep before you repeat").await;
}

#[tokio::test(start_paused = true)]
async fn loop_around_leader_lets_the_time_advance() {
    let test = counters().run(async |cluster| {
        let old = cluster.leader().await;
        drop(cluster.replica(old).transfer_leadership(None));
        while cluster.leader().await == old {}
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn wait_for_another_type_is_rejected() {
    let test = counters().run(async |cluster| drop(cluster.view::<Witness>().any().await));
    assert_fails(test, "use `TestCluster::view`").await;
}

#[test]
#[should_panic(expected = "the range of seeds is empty")]
fn empty_range_of_seeds_is_rejected() {
    drop(counters().seeds(RangeInclusive::new(5, 1)));
}

#[tokio::test(start_paused = true)]
async fn task_that_never_sleeps_is_rejected() {
    let app = App::new(Counter::default).task(async |_| {
        let spin = poll_fn(|context| {
            context.waker().wake_by_ref();
            Poll::Pending
        });
        spin.await
    });
    assert_fails(Test::new(app).run(async |_| {}), "never sleeps").await;
}
