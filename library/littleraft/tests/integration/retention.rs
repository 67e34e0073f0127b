//! The entries that the log retains after a snapshot.

use crate::common::log::is_compacted;
use crate::common::{Journals, test_config, wait};

/// Proposes 30 commands, taking a snapshot after each command. Returns the index of the tenth
/// command from the end.
fn write_and_compact(cluster: &Journals) -> u64 {
    let replica = cluster.at(1);
    for _ in 0..30 {
        wait(replica.propose("+".into())).expect("proposal should succeed");
        wait(replica.take_snapshot()).expect("snapshot should succeed");
    }
    replica.status().applied - 9
}

#[test]
fn entries_that_snapshots_cover_are_compacted() {
    let cluster = Journals::new(1);
    let index = write_and_compact(&cluster);
    assert!(is_compacted(cluster.at(1), index));
}

#[test]
fn retention_keeps_entries_that_snapshots_cover() {
    let cluster = Journals::with(1, |builder| {
        builder.config(test_config(|config| config.retained_entries = Some(10)))
    });
    let index = write_and_compact(&cluster);
    assert!(!is_compacted(cluster.at(1), index));
    assert!(is_compacted(cluster.at(1), 1));
}
