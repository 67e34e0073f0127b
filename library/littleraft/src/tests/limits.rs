//! The limits on pending reads, leader queries and reports of corruption.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use super::fixture::{Cluster, Node, REQUEST_TIMEOUT, SECOND, id, outcome};
use crate::Pending;
use crate::error::Unavailable;

#[test]
fn reads_beyond_the_limit_are_rejected() {
    let mut node = <Node>::scripted(60 * SECOND);
    let reads: Vec<_> = (0..1 << 16).map(|_| node.replica.read(|_| ())).collect();
    node.run();
    assert_eq!(outcome(node.replica.read(|_| ())), Err(Unavailable::Busy.into()));
    drop(node.replica.stop());
    node.run();
    for read in reads {
        assert_eq!(outcome(read), Err(Unavailable::Stopped.into()));
    }
}

/// Leader queries are also limited by size, because large ones could exhaust memory.
#[test]
fn leader_queries_beyond_the_byte_limit_are_rejected() {
    let mut node = <Node>::scripted(60 * SECOND);
    let payload = Bytes::from(vec![0; 15 << 10]);
    let query = |node: &Node| node.replica.query_leader(payload.clone());
    let queries: Vec<_> = (0..4096).map(|_| query(&node)).collect();
    node.run();
    assert!(!queries.iter().any(Pending::is_ready));
    assert_eq!(outcome(query(&node)), Err(Unavailable::Busy.into()));
    node.advance(REQUEST_TIMEOUT);
    assert!(queries.iter().all(Pending::is_ready));
    assert!(!query(&node).is_ready());
}

#[test]
fn piled_up_reads_do_not_block_a_leadership_transfer() {
    let (mut cluster, leader, follower) = Cluster::start();
    let replica = &cluster.nodes[leader].replica;
    // The replica is not running, so a read is only ready if it has exceeded the limit.
    assert!((0..=1 << 16).any(|_| replica.read(|_| ()).is_ready()));
    assert!((0..=1 << 16).any(|_| replica.read_stale(|_| ()).is_ready()));
    let transfer = replica.transfer_leadership(Some(id(follower)));
    assert_eq!(cluster.wait(transfer), Ok(id(follower)));
}

#[test]
fn corruption_reports_beyond_the_limit_are_dropped() {
    let mut node = <Node>::scripted(60 * SECOND);
    let checks = Arc::new(AtomicUsize::new(0));
    let report = |node: &Node| {
        let checks = checks.clone();
        node.replica.report_corruption(move |_| {
            checks.fetch_add(1, Ordering::Relaxed);
            Ok(())
        });
    };
    for _ in 0..=1 << 16 {
        report(&node);
    }
    node.run();
    assert_eq!(checks.swap(0, Ordering::Relaxed), 1 << 16);
    report(&node);
    node.run();
    assert_eq!(checks.load(Ordering::Relaxed), 1);
}
