//! The servers' logs must explain why the leader changed.

use littleraft_test_support::{skipped, until};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::leader;
use crate::common::Server;
use crate::common::timeouts::block_on;
use crate::ctl::{ctl, retry};
use crate::fsync::strace;

#[test]
fn logs_explain_election_caused_by_slow_sync() {
    let servers = Server::three_with_elections(&[]);
    for server in &servers {
        retry(&server.client_url, &["get", "key"]);
    }
    let slowly = ["-f", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=1500000"];
    let mut is_traced = true;
    // On a busy host, a leader may be replaced for another reason before its disk lags.
    until("the logs to explain an election", || {
        let slow = block_on(leader(&servers));
        let Some(mut tracer) = strace(&servers[slow], &slowly) else {
            is_traced = false;
            return true;
        };
        let other = &servers[(slow + 1) % 3].client_url;
        until("another leader", || {
            ctl(&["--endpoints", other, "put", "key", "value"]);
            block_on(leader(&servers)) != slow
        });
        kill_process(Pid::from_child(&tracer), Signal::TERM).expect("strace should be running");
        tracer.wait().expect("strace should exit");
        is_explained(&servers, slow)
    });
    if !is_traced {
        skipped("strace is not installed, or tracing is not permitted");
    }
}

/// Returns whether the former leader `slow` has reported its lag, and its successor has logged why
/// it started an election.
fn is_explained(servers: &[Server], slow: usize) -> bool {
    // After a read, a server has caught up with the new leader.
    for server in servers {
        retry(&server.client_url, &["get", "key"]);
    }
    let mut others = (1..3).map(|offset| servers[(slow + offset) % 3].logged());
    let log = servers[slow].logged();
    log.contains("because this replica is slow")
        && others.any(|log| {
            let election = log.split_once("started an election: leadership transfer from ");
            election.is_some_and(|(_, later)| later.contains("became leader in term "))
        })
}
