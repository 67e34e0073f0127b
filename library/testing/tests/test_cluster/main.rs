//! Tests the test cluster: its faults, its errors, and that it finds typical bugs of applications.
#![allow(missing_docs)]

mod bugs;
mod deployments;
mod divergence;
mod durable;
mod faults;
mod misuse;
mod replay;
mod slowness;
mod state_machines;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use littleraft::raw::RawStateMachine;
use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test, TestCluster};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, _: &Context) -> u64 {
        self.0 += add;
        self.0
    }
}

fn counters() -> Test<Counter> {
    Test::new(App::new(Counter::default))
}

async fn leader_and_follower<M: RawStateMachine>(cluster: &TestCluster<M>) -> (u64, u64) {
    let leader = cluster.leader().await;
    (leader, leader % 3 + 1)
}

/// Checks that a test fails with this text, and returns the whole message.
async fn assert_fails(test: impl Future<Output = ()>, expected: &str) -> String {
    let panic = AssertUnwindSafe(test).catch_unwind().await;
    let panic = panic.expect_err("test should fail");
    let message = panic.downcast_ref::<String>().cloned();
    let message = message.or(panic.downcast_ref::<&str>().map(|text| text.to_string()));
    let message = message.expect("panic should have a message");
    assert!(message.contains(expected), "{message}");
    message
}
