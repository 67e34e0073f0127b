//! The detection of failed hosts.

use std::time::Duration;

use littleraft::status::{Event, State, Status};
use tokio::time::{Instant, sleep, timeout};

use crate::common::{
    Cluster, SECOND, await_leaders, record_events, statuses, terms, test, write_all,
};

/// Checks that all groups survive a fault of host 1 within a second, which is a third of their
/// election timeout.
async fn fails_over_within_a_second(fault: fn(&Cluster)) {
    let test = test(6).seeds(1..=4);
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
        sleep(SECOND).await;
        fault(&cluster);
        timeout(SECOND, write_all(&cluster, 3, "after")).await.unwrap();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn crashed_host_fails_over() {
    fails_over_within_a_second(|cluster| cluster.crash(1)).await;
}

#[tokio::test(start_paused = true)]
async fn silent_host_fails_over() {
    fails_over_within_a_second(|cluster| cluster.pause(1)).await;
    fails_over_within_a_second(|cluster| cluster.isolate(1)).await;
}

#[tokio::test(start_paused = true)]
async fn target_of_a_transfer_fails_over() {
    // The delays cover each step of the transfer, from the request to the first heartbeat.
    for delay in (0..12).map(Duration::from_millis) {
        let test = test(3);
        test.run(async |cluster| {
            await_leaders(&cluster, 15 * SECOND, &[1, 1, 1]).await;
            let leads = |status: &Status| status.state == State::Leader;
            let group = statuses(&cluster, 2).iter().position(leads).unwrap();
            let replica = cluster.groups(2).get(group as u64).unwrap();
            let _transfer = replica.transfer_leadership(Some(1.into()));
            sleep(delay).await;
            cluster.crash(1);
            let written = timeout(SECOND, write_all(&cluster, 3, "after")).await;
            assert!(written.is_ok(), "crash after {delay:?}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn host_that_is_replaced_at_once_fails_over() {
    fails_over_within_a_second(|cluster| {
        // The new process sends heartbeats, but cannot campaign.
        cluster.slow_down(1, littleraft_testing::Work::Sync, 10 * SECOND);
        cluster.restart(1).unwrap();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn false_suspicion_causes_no_election() {
    let test = test(6);
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
        sleep(SECOND).await;
        let before = terms(&cluster, 3);
        cluster.cut(1, 2);
        // A longer cut would move the leaders to host 3.
        sleep(SECOND).await;
        let hosts = cluster.groups(2).hosts();
        assert!(hosts.iter().all(|host| host.is_up == (host.id != 1)), "{hosts:?}");
        write_all(&cluster, 3, "during").await;
        cluster.heal();
        sleep(2 * SECOND).await;
        write_all(&cluster, 2, "after").await;
        assert_eq!(terms(&cluster, 3), before);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn paused_host_suspects_no_other() {
    let test = test(3);
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[1, 1, 1]).await;
        let events = record_events(&cluster, 1);
        cluster.pause(1);
        cluster.isolate(1);
        sleep(2 * SECOND).await;
        cluster.heal();
        sleep(SECOND).await;
        assert!(!events.lock().iter().any(|(_, event)| matches!(event, Event::Unreachable { .. })));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn idle_group_sends_only_a_heartbeat_per_second_and_rare_pings() {
    let test = test(3);
    test.run(async |cluster| {
        sleep(20 * SECOND).await;
        let events = [1, 2, 3].map(|id| record_events(&cluster, id));
        sleep(100 * SECOND).await;
        let events: Vec<_> = events.iter().flat_map(|events| events.lock().clone()).collect();
        let sent = events
            .iter()
            .filter(|(group, event)| *group == 0 && matches!(event, Event::Sent { .. }));
        // Two heartbeats per second, six pings per ten seconds, and their replies.
        let count = sent.count();
        assert!((500..=540).contains(&count), "{count} messages");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn first_election_does_not_wait_for_the_long_timeout() {
    let test = test(3);
    test.run(async |cluster| {
        let started_at = Instant::now();
        cluster.ids().into_iter().for_each(|id| cluster.crash(id));
        cluster.ids().into_iter().for_each(|id| cluster.restart(id).unwrap());
        write_all(&cluster, 1, "after").await;
        assert!(started_at.elapsed() < 2 * SECOND);
        assert!(statuses(&cluster, 1).iter().all(|status| status.timing.election == 3 * SECOND));
    })
    .await;
}
