//! Restores to a point before an entry that makes the state machine panic.

use std::panic::{AssertUnwindSafe, catch_unwind};

use littleraft::error::StopReason;
use littleraft_tools::restore::Restoration;

use super::*;

const POISON: &str = "poison";

/// A [`List`] that panics on [`POISON`].
#[derive(Default)]
struct Fragile(List);

impl RawStateMachine for Fragile {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<u64> {
        assert_ne!(command, POISON);
        self.0.apply(command, context)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0.restore(snapshot)
    }
}

/// Restores a cluster with the uncorrected state machine, writes the command `after`, and returns
/// all commands.
fn restore_and_write(archive: &Archive, target: RecoveryTarget<Fragile>) -> Vec<Bytes> {
    let parent = tempfile::tempdir().expect("temp dir should be writable");
    let dir = parent.path().join("restored");
    let member = Restoration::new(1, [(1, "")], "");
    archive
        .replay(|| Ok(Fragile::default()), target)
        .and_then(|past| past.restore(&dir, member, &Fragile::default()))
        .expect("restore should succeed");
    let replica = alone().data_dir(dir).start(Fragile::default);
    let replica = replica.expect("replica should start");
    let written = replica.propose("after".into()).wait();
    written.expect("proposal should succeed");
    let list = replica.read(|fragile| fragile.0.clone()).wait();
    replica.stop().wait().expect("replica should stop cleanly");
    let entries = list.expect("read should succeed").0;
    entries.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn newest_archived_state_precedes_a_poison_entry() {
    let (_, archive) = new_archive();
    let builder = alone().disk(MemoryDisk::new());
    let replica = builder.start(Fragile::default).unwrap();
    let archiver = archive.write(&replica, QUICK).unwrap();
    replica.propose("before".into()).wait().unwrap();
    until("a flush", || archiver.flush(Duration::from_secs(1)));
    replica.propose(POISON.into()).wait().unwrap_err();
    until("the replica to stop", || replica.status().stopped.is_some());
    archiver.stop();
    let stopped = replica.stop().wait();
    assert!(
        matches!(stopped, Err(StopReason::Command { .. })),
        "{stopped:?}"
    );

    let commands = restore_and_write(&archive, RecoveryTarget::Newest);
    assert_eq!(commands, ["before", "after"]);
}

#[test]
fn restore_to_an_earlier_time_omits_an_archived_poison_entry() {
    let (_, archive) = new_archive();
    // The state machine of this member can apply the entry, so the entry reaches the archive.
    let member = Member::alone(&archive);
    let before = member.write_and_flush("before");
    member.write_and_flush(POISON);
    member.stop();
    let newest = || archive.replay(|| Ok(Fragile::default()), RecoveryTarget::Newest);
    assert!(catch_unwind(AssertUnwindSafe(newest)).is_err());

    let commands = restore_and_write(&archive, RecoveryTarget::At(before));
    assert_eq!(commands, ["before", "after"]);
}
