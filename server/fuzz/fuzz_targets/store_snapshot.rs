//! Corrupts a snapshot of the store, as it is received from a peer.

#![no_main]

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_fuzz::{Corruption, forge_trailing_checksum, u32_at, with_allocation_limit};
use littleraft_server::store::Store;
use littleraft_server_fuzz::{STORE_BYTES, ValidCommand, fill, forge_record, use_store};

const MAX_AMPLIFICATION: usize = 64;
/// The size of the magic number, the two revisions and the digest.
const HEADER_BYTES: usize = 8 + 8 + 8 + 4;
const LENGTH_BYTES: usize = 4;
const REVISION_BYTES: usize = 12;

#[derive(Arbitrary, Debug)]
struct Scenario {
    corruption: Corruption,
    commands: Vec<ValidCommand>,
}

fuzz_target!(|scenario: Scenario| run(&scenario));

fn run(scenario: &Scenario) {
    let mut sender = Store::in_memory().expect("in-memory store should open");
    fill(&mut sender, &scenario.commands);
    let mut snapshot = Vec::new();
    let mut view = sender.snapshot().expect("store should be readable");
    view.write_to(&mut snapshot).expect("writing to memory should succeed");

    scenario.corruption.apply(&mut snapshot, forge_snapshot);

    with_allocation_limit(MAX_AMPLIFICATION * snapshot.len() + STORE_BYTES, || {
        let mut receiver = Store::in_memory().expect("in-memory store should open");
        if receiver.restore(&mut &snapshot[..]).is_ok() {
            receiver
                .commit(LogId::new(100, 1), &LibraryState::default())
                .expect("commit should succeed");
        }
        use_store(&receiver);
    });
}

/// Recomputes the checksums of the registry, the records and the entire snapshot.
fn forge_snapshot(snapshot: &mut [u8]) {
    if let Some(rest) = snapshot.get_mut(HEADER_BYTES..)
        && let Some((registry, mut rest)) = split_item(rest, 0)
    {
        forge_trailing_checksum(registry);
        while let Some((item, tail)) = split_item(rest, REVISION_BYTES) {
            let (revision, record) = item.split_at_mut(REVISION_BYTES);
            forge_record(revision, record);
            rest = tail;
        }
    }
    forge_trailing_checksum(snapshot);
}

/// Splits off a length-prefixed item, whose length excludes its first `uncounted` bytes.
fn split_item(bytes: &mut [u8], uncounted: usize) -> Option<(&mut [u8], &mut [u8])> {
    let length = u32_at(bytes, 0) as usize + uncounted;
    bytes.get_mut(LENGTH_BYTES..)?.split_at_mut_checked(length)
}
