//! Exports of applied entries.

use littleraft::error::ReadError;
use littleraft::raw::EntryKind;
use littleraft::request::ProposeOptions;

use crate::common::{Journals, test_config, until, wait};

#[test]
fn follower_exports_applied_commands_in_order() {
    let cluster = Journals::new(3);
    let leader = cluster.at(cluster.leader());
    let follower = cluster.at(cluster.follower());
    let propose = |number: usize| {
        // These commands are large enough to require several exports.
        let command = number.to_string().repeat(50_000);
        let committed = wait(leader.propose_with(command.clone().into(), ProposeOptions::new()));
        (committed.unwrap().index, command.into())
    };
    let mut proposed: Vec<_> = (0..20).map(propose).collect();
    // The export starts in the middle of the log.
    let expected = proposed.split_off(2);
    let mut next = expected[0].0;
    let mut exported = Vec::new();
    until("all commands are exported", || {
        for entry in wait(follower.export_entries(next, 256 << 10)).unwrap() {
            next = entry.position.index + 1;
            assert!(follower.status().applied >= entry.position.index);
            if entry.kind == EntryKind::Command {
                exported.push((entry.position.index, entry.payload));
            }
        }
        exported.len() >= expected.len()
    });
    assert!(exported == expected);
}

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

/// Returns the index of the first entry in an export that starts at `index`.
fn first_exported(cluster: &Journals, index: u64) -> Result<u64, ReadError> {
    wait(cluster.at(1).export_entries(index, 1)).map(|entries| entries[0].position.index)
}

#[test]
fn export_of_a_compacted_entry_fails() {
    let cluster = Journals::new(1);
    let index = write_and_compact(&cluster);
    assert_eq!(
        first_exported(&cluster, index),
        Err(ReadError::Compacted { index })
    );
}

#[test]
fn retention_keeps_entries_that_snapshots_cover() {
    let cluster = Journals::with(1, |builder| {
        builder.config(test_config(|config| config.retained_entries = Some(10)))
    });
    let index = write_and_compact(&cluster);
    assert_eq!(first_exported(&cluster, index), Ok(index));
    assert_eq!(
        first_exported(&cluster, 1),
        Err(ReadError::Compacted { index: 1 })
    );
}
