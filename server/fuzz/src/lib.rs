//! Shared code of the server's fuzz targets. `testing/README.md` explains how to run them.

pub mod requests;

use arbitrary::Arbitrary;
use bytes::Bytes;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
use littleraft_api::etcdserverpb::RangeRequest;
use littleraft_server::command::command::Kind;
use littleraft_server::store::{Store, encode};

/// The maximum number of commands that `fill` applies.
const COMMANDS_MAX: usize = 12;
/// The fixed memory overhead of the store's database.
pub const STORE_BYTES: usize = 16 << 20;

/// A command that the store can decode.
#[derive(Arbitrary, Debug)]
pub struct ValidCommand(#[arbitrary(with = requests::command)] Kind);

impl ValidCommand {
    /// Returns the command as it appears in the log.
    pub fn encode(&self) -> Bytes {
        encode(self.0.clone())
    }
}

/// Applies `commands` to an empty store.
///
/// # Panics
///
/// Panics if the store fails.
pub fn fill(store: &mut Store, commands: &[ValidCommand]) {
    let library = LibraryState(Bytes::from_static(b"library"));
    for (index, command) in (1..).zip(commands.iter().take(COMMANDS_MAX)) {
        let position = LogId::new(index, 1);
        drop(store.execute(position, 1, &command.encode()));
        store.commit(position, &library).expect("commit should succeed");
    }
}

/// Reads and flushes everything in a store that may be corrupt. Errors are expected.
pub fn use_store(store: &Store) {
    let all = RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        ..RangeRequest::default()
    };
    drop(store.reader().range(&all));
    let _ = store.reader().hash();
    drop(store.flush());
}

/// Recomputes the checksum at the start of an encoded record, which also covers its `revision`.
pub fn forge_record(revision: &[u8], record: &mut [u8]) {
    if let Some((checksum, rest)) = record.split_first_chunk_mut() {
        *checksum = crc32c::crc32c_append(crc32c::crc32c(revision), rest).to_le_bytes();
    }
}
