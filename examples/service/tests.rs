use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use littleraft_testing::{App, Test};
use tokio::time::sleep;

use crate::{Command, Registry, execute, lookup, split_list, watch};

fn register(port: u16) -> Json<Command> {
    let name = port.to_string();
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    Json(Command::Register { name, address })
}

#[tokio::test(start_paused = true)]
async fn clients_see_each_registration_under_random_faults() {
    let test = Test::new(App::new(Registry::default)).seeds(1..=5);
    test.run(async |cluster| {
        cluster.inject_faults();
        let mut seen = 0;
        let mut checked = 0;
        for port in 1..=60 {
            sleep(Duration::from_millis(cluster.random(800))).await;
            if execute(State(cluster.any().await), register(port)).await.is_err() {
                continue;
            }
            if let Ok(Json(address)) =
                lookup(State(cluster.any().await), Path(port.to_string())).await
            {
                assert_eq!(address.map(|address| address.port()), Some(port));
            }
            if let Ok(Json((version, services))) =
                watch(State(cluster.any().await), Path(seen)).await
            {
                assert!(version > seen);
                assert_eq!(services[&port.to_string()].port(), port);
                seen = version;
                checked += 1;
            }
        }
        assert!(checked > 0);
        let state = |registry: &Registry| (registry.version, registry.deadlines.clone());
        cluster.assert_agreement(state).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn registration_expires_after_a_failover() {
    let test = Test::new(App::new(Registry::default));
    test.run(async |cluster| {
        let services = |registry: &Registry| registry.services.clone();
        assert!(execute(State(cluster.replica(1)), register(1)).await.is_ok());
        cluster.crash(cluster.leader().await);
        sleep(Duration::from_secs(55)).await;
        assert_eq!(cluster.assert_agreement(services).await.len(), 1);
        sleep(Duration::from_secs(6)).await;
        assert_eq!(cluster.assert_agreement(services).await, BTreeMap::new());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_abandoned_registration_expires_after_an_outage() {
    let test = Test::new(App::new(Registry::default)).seeds(1..=5);
    test.run(async |cluster| {
        let propose = async |port| cluster.any().await.propose(register(port).0).await.unwrap();
        propose(1).await;
        propose(2).await;
        cluster.ids().into_iter().for_each(|id| cluster.isolate(id));
        sleep(Duration::from_secs(90)).await;
        cluster.heal();
        for _ in 0..4 {
            sleep(Duration::from_secs(20)).await;
            assert!(propose(1).await, "the registration should not have expired");
        }
        let names = |registry: &Registry| Vec::from_iter(registry.services.keys().cloned());
        assert_eq!(cluster.assert_agreement(names).await, ["1"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn registration_in_a_new_term_lasts_one_lease() {
    let test = Test::new(App::new(Registry::default));
    test.run(async |cluster| {
        cluster.restart(cluster.leader().await).unwrap();
        cluster.any().await.propose(register(1).0).await.unwrap();
        sleep(Duration::from_secs(61)).await;
        assert!(cluster.assert_agreement(|registry| registry.services.is_empty()).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn registration_survives_a_restart_with_a_wrong_clock() {
    let test = Test::new(App::new(Registry::default)).seeds(1..=5);
    test.run(async |cluster| {
        // One follower misses a write and the other crashes, so only the leader can be elected.
        let leader = cluster.leader().await;
        let (lagging, crashed) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        cluster.isolate(lagging);
        cluster.replica(leader).propose(register(1).0).await.unwrap();
        let before = cluster.replica(lagging).status().time;
        cluster.crash(crashed);
        cluster.heal();
        cluster.shift_clock(leader, 3_600);
        cluster.restart(leader).unwrap();

        sleep(Duration::from_secs(20)).await;
        assert!(cluster.replica(lagging).status().time < before + Duration::from_secs(30));
        assert_eq!(cluster.assert_agreement(|registry| registry.services.len()).await, 1);
    })
    .await;
}

#[test]
fn list_may_have_spaces_and_a_trailing_comma() {
    assert!(split_list("a:1, b:2 ,\r").eq(["a:1", "b:2"]));
    // The builder rejects the gap. Skipping it would change the ids that follow.
    assert!(split_list("a:1,,c:3").eq(["a:1", "", "c:3"]));
}
