//! Entries that the cluster skips after they were archived.

use little_raft::error::EntryId;
use little_raft_node::SkipMarkers;
use little_raft_tools::skip::skip_entry;

use super::*;

#[test]
fn restore_omits_archived_entry_that_was_skipped_later() {
    let (_, archive) = archive();
    let dir = tempfile::tempdir().expect("temp dir should be writable");
    let start = || Member::start(alone().data_dir(dir.path()), &archive, QUICK);
    let member = start().flushed();
    let before = member.archive("before");
    let first = member.replica.status().applied;
    member.archive("poison");
    let entries = member.replica.export_entries(first, usize::MAX).wait();
    let entries = entries.expect("log should be readable");
    let poison = entries.iter().find(|entry| entry.payload == "poison");
    let poison = EntryId::of(poison.expect("log should contain the entry"));
    member.stop();

    // The state machine fails at the entry after a restart, and an operator skips the entry.
    let notes = SkipMarkers::new(dir.path());
    notes.add_failed(poison).expect("note should be written");
    skip_entry(dir.path(), poison).expect("entry should be marked");
    let member = start();
    let without_poison = member.list();
    assert_eq!(without_poison.0.len(), 1);
    member.archive("after");

    let newest = replay(&archive, RecoveryTarget::Newest);
    assert_eq!(newest.expect("replay should succeed"), member.list());
    let earlier = replay(&archive, RecoveryTarget::At(before));
    assert_eq!(earlier.expect("replay should succeed"), without_poison);
    member.stop();
}
