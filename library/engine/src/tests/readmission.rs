//! Requests to a replica that is waiting for its re-admission.

use super::cluster::{Cluster, ELECTION, TICK};
use super::*;

#[test]
fn requests_fail_immediately_until_the_replica_is_readmitted() {
    let (mut cluster, _, wiped) = Cluster::start();
    cluster.wipe(wiped);
    let (early_write, early_read) = (
        cluster.nodes[wiped].propose(""),
        cluster.nodes[wiped].read(|_| ()),
    );
    cluster.pass(ELECTION);
    let (write, read) = (
        cluster.nodes[wiped].propose(""),
        cluster.nodes[wiped].read(|_| ()),
    );
    cluster.pass(TICK);
    for (write, read) in [(early_write, early_read), (write, read)] {
        assert!(write.is_ready() && read.is_ready());
        assert_eq!(write.wait(), Err(ProposeError::Repairing));
        assert_eq!(read.wait(), Err(ReadError::Repairing));
    }

    cluster.pass(15 * ELECTION);
    let write = cluster.nodes[wiped].propose("");
    cluster.pass(ELECTION);
    assert!(write.is_ready());
    assert_eq!(write.wait(), Ok(1));
}
