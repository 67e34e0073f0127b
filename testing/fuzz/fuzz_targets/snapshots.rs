//! Corrupts a snapshot file.

#![no_main]

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use littleraft_core::{LogId, Membership, SnapshotMeta};
use littleraft_fuzz::files::{edit_file, forge_record, record_bytes, total_bytes, write_record};
use littleraft_fuzz::{Corruption, Decoded, with_allocation_limit};
use littleraft_wal::{MemoryDisk, SnapshotStore};

const DIR: &str = "/snapshots";
const DIRECTORY_ID: u64 = 0x1234_5678;
const TRAILER_BYTES: usize = 48;
const MAX_AMPLIFICATION: usize = 32;
const SLACK_BYTES: usize = 4 << 20;

#[derive(Arbitrary, Debug)]
struct Scenario {
    corrupt_file: u8,
    corruption: Corruption,
    older: Snapshot,
    newer: Option<Snapshot>,
}

#[derive(Arbitrary, Debug)]
struct Snapshot {
    membership: Decoded<Membership>,
    content: Vec<u8>,
}

fuzz_target!(|scenario: Scenario| run(scenario));

fn run(scenario: Scenario) {
    let disk = Arc::new(MemoryDisk::new());
    let dir = Path::new(DIR);
    let open = || SnapshotStore::open(disk.clone(), dir, DIRECTORY_ID);
    let store = open().expect("opening an empty disk should succeed");
    write(&store, 1, scenario.older);
    if let Some(newer) = scenario.newer {
        write(&store, 2, newer);
    }

    edit_file(&disk, dir, scenario.corrupt_file, |_, bytes| {
        scenario.corruption.apply(bytes, forge_snapshot);
    });

    let limit = MAX_AMPLIFICATION * total_bytes(&disk, dir) + SLACK_BYTES;
    with_allocation_limit(limit, || {
        drop(open());
        read_all(&store);
    });
}

fn write(store: &SnapshotStore, index: u64, snapshot: Snapshot) {
    let meta = SnapshotMeta {
        position: LogId::new(index, 1),
        membership: snapshot.membership.0.unwrap_or_default(),
        terms: Vec::new(),
    };
    let mut writer = store.begin(&meta).expect("write should succeed");
    writer.write(&snapshot.content).expect("write should succeed");
    writer.finish().expect("write should succeed");
}

fn read_all(store: &SnapshotStore) {
    drop(store.newest(LogId::default()));
    for position in store.list().expect("listing snapshots should succeed") {
        if let Ok(mut snapshot) = store.at(position) {
            drop(snapshot.read_to_end(&mut Vec::new()));
            drop(snapshot.chunk(0, usize::MAX));
            drop(snapshot.chunk(u64::MAX, 1));
        }
    }
}

/// Recomputes the checksum of the label, and the length and the checksum in the trailer.
fn forge_snapshot(file: &mut [u8]) {
    forge_record(file);
    let label_bytes = record_bytes(file);
    let (rest, trailer) = file.split_at_mut(file.len().saturating_sub(TRAILER_BYTES));
    if let Some(content) = rest.get(label_bytes..) {
        write_record(trailer, &(content.len(), crc32c::crc32c(content)));
    }
}
