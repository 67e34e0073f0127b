//! `shutdown_signal`.

use futures_util::FutureExt;
use littleraft_admin::shutdown_signal;
use tokio::time::timeout;

use crate::fixture::http::runtime;
use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, TIMEOUT, in_child_process, wait};

#[cfg(unix)]
#[test]
fn signal_transfers_leadership_first() {
    use littleraft::status::State;

    use crate::fixture::assert_contains;
    use crate::fixture::http::Client;

    in_child_process("shutdown::signal_transfers_leadership_first", || {
        let hosts = Hosts::new();
        let nodes = hosts.cluster::<Counter, 3>();
        for signal in ["TERM", "INT"] {
            let (leader, _) = crate::fixture::pin_leader(&nodes);
            runtime().block_on(async {
                let shutdown = shutdown_signal(leader.replica.clone()).unwrap();
                let kill = format!("kill -{signal} {}", std::process::id());
                let mut shell = std::process::Command::new("sh");
                assert!(shell.args(["-c", &kill]).status().unwrap().success());
                timeout(TIMEOUT, shutdown).await.unwrap();
            });
            assert_ne!(leader.status().state, State::Leader);
            // The replica still serves the requests that are being drained.
            leader.add(1);
            let ready = Client::anonymous(&leader.endpoint).get("/ready");
            assert_contains(&ready.text(), "shutting down");
            assert_contains(&hosts.run_at(leader, "status").stdout(), "shutting down");
        }
    });
}

#[test]
fn stop_begins_the_shutdown() {
    in_child_process("shutdown::stop_begins_the_shutdown", || {
        let hosts = Hosts::new();
        let [node] = hosts.cluster::<Counter, 1>();
        runtime().block_on(async {
            let mut shutdown = Box::pin(shutdown_signal(node.replica.clone()).unwrap());
            assert_eq!(shutdown.as_mut().now_or_never(), None);
            wait(node.stop());
            timeout(TIMEOUT, shutdown).await.unwrap();
        });
    });
}
