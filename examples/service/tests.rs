use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use littleraft_testing::{App, Test};
use tokio::time::sleep;

use crate::{Command, Registry, execute, lookup, watch};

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
        sleep(Duration::from_secs(50)).await;
        assert_eq!(cluster.assert_agreement(services).await.len(), 1);
        sleep(Duration::from_secs(11)).await;
        assert_eq!(cluster.assert_agreement(services).await, BTreeMap::new());
    })
    .await;
}
