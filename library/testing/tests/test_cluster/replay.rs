//! A seed determines a run, and a failure shows how to replay it.

use std::env;
use std::ops::RangeInclusive;
use std::process::Command;
use std::time::Duration;

use tokio::time::sleep;

use crate::{assert_fails, counters};

/// Returns the trace of each seed, with concurrent clients and random faults.
async fn traces(seeds: RangeInclusive<u64>) -> Vec<u64> {
    let mut traces = Vec::new();
    let test = counters().seeds(seeds).run(async |cluster| {
        cluster.inject_faults();
        let clients = [1, 2, 3].map(|add| {
            let cluster = cluster.clone();
            tokio::spawn(async move {
                for _ in 0..40 {
                    let _ = cluster.any().await.propose(add).await;
                    sleep(Duration::from_millis(100 * cluster.random(4))).await;
                }
            })
        });
        for client in clients {
            client.await.unwrap();
        }
        cluster.assert_agreement(|counter| counter.0).await;
        traces.push(cluster.trace_hash());
    });
    test.await;
    traces
}

#[tokio::test(start_paused = true)]
async fn print_traces() {
    let traces = traces(1..=4).await;
    assert!(traces.windows(2).all(|pair| pair[0] != pair[1]));
    println!("traces: {traces:?}");
}

/// The other process runs the seed without the earlier ones.
#[tokio::test(start_paused = true)]
async fn another_process_replays_a_seed() {
    for (seed, expected) in (1..).zip(traces(1..=4).await).skip(2) {
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", "replay::print_traces", "--nocapture"])
            .env("LITTLE_RAFT_TEST_SEED", format!("{seed}"))
            .output()
            .unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        assert!(output.contains(&format!("traces: [{expected}]")), "{output}");
    }
}

#[tokio::test(start_paused = true)]
async fn failure_shows_the_seed_and_the_last_faults() {
    let test = counters().seeds(7..=9).run(async |cluster| {
        cluster.crash(2);
        cluster.isolate(3);
        cluster.replica(1).propose(1).await.expect("no majority");
    });
    let message = assert_fails(test, "no majority").await;
    for part in [
        "seed 7 failed",
        "2 crashes",
        "3 is isolated",
        "2 is down",
        "becomes the leader",
        "LITTLE_RAFT_TEST_SEED=7",
    ] {
        assert!(message.contains(part), "{message}");
    }
}
