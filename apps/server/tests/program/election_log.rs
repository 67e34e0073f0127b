//! The servers' logs must explain why the leader changed.

use crate::bound::block_on;
use crate::cluster::leader;
use crate::common::Server;
use crate::common::skipped::skipped;
use crate::ctl::{ctl, soon, until};
use crate::flushed::strace;

#[test]
fn logs_explain_election_caused_by_slow_sync() {
    let mut servers = Server::three();
    for server in &servers {
        soon(&server.client_url, &["get", "key"]);
    }
    let slow = block_on(leader(&servers));
    let slowly = [
        "-f",
        "-e",
        "trace=fdatasync",
        "-e",
        "inject=fdatasync:delay_enter=1500000",
    ];
    let Some(mut tracer) = strace(&servers[slow], &slowly) else {
        return skipped("strace is not installed, or tracing is not permitted");
    };
    let other = servers[(slow + 1) % 3].client_url.clone();
    until("another leader", || {
        ctl(&["--endpoints", &other, "put", "key", "value"]);
        block_on(leader(&servers)) != slow
    });
    until("the old leader to log why it stepped down", || {
        let log = servers[slow].logged();
        log.contains("stepped down: the local disk lags a majority")
    });
    until("its successor to log why it started an election", || {
        let mut others = (1..3).map(|offset| servers[(slow + offset) % 3].logged());
        others.any(|log| {
            let election = log.split_once("started an election: no message from leader ");
            election.is_some_and(|(_, later)| later.contains("became leader in term "))
        })
    });
    servers.iter_mut().for_each(Server::kill);
    tracer.wait().expect("strace should exit with its target");
}
