//! Targets that corrupt either a store snapshot received from a peer or the store's database file.
//! Checksums are sometimes recomputed after the corruption.

use std::path::Path;

use arbtest::arbitrary::{Result, Unstructured};
use bytes::Bytes;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId, RawStateMachine, Snapshot};
use littleraft_api::etcdserverpb::RangeRequest;
use littleraft_fuzz::{mutate, number_at, put_checksum, within};
use littleraft_server::store::{Store, encode};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use tempfile::TempDir;

use crate::requests::command;

const COMMANDS_MAX: usize = 12;
const MAX_AMPLIFICATION: usize = 64;
/// The fixed memory overhead of the store's database.
const SLACK_BYTES: usize = 16 << 20;
const RECORDS: TableDefinition<'_, (i64, u32), &[u8]> = TableDefinition::new("records");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

fn fill(u: &mut Unstructured<'_>, store: &mut Store) -> Result<()> {
    for index in 1..=u.int_in_range(1..=COMMANDS_MAX as u64)? {
        let encoded = encode(command(u)?);
        let position = LogId::new(index, 1);
        drop(store.execute(position, 1, &encoded));
        let committed = store.commit(position, &LibraryState(Bytes::from_static(b"library")));
        committed.expect("commit should succeed");
    }
    Ok(())
}

/// Reads everything in the store.
fn use_store(store: &Store) {
    let all = RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        ..RangeRequest::default()
    };
    drop(store.reader().range(&all));
    let _ = store.reader().hash();
    drop(store.flush());
}

pub fn run_snapshots(u: &mut Unstructured<'_>) -> Result<()> {
    let mut store = Store::in_memory().expect("in-memory store should open");
    fill(u, &mut store)?;
    let mut snapshot = Vec::new();
    let written = store
        .snapshot()
        .and_then(|mut view| view.write_to(&mut snapshot));
    written.expect("writing to memory should succeed");
    mutate(u, &mut snapshot)?;
    if u.ratio(3, 4)? {
        fix_snapshot(&mut snapshot);
    }
    let bound = MAX_AMPLIFICATION * snapshot.len() + SLACK_BYTES;
    within(bound, || {
        let mut other = Store::in_memory().expect("in-memory store should open");
        if other.restore(&mut &snapshot[..]).is_ok() {
            let up_to = LogId::new(100, 1);
            let committed = other.commit(up_to, &LibraryState::default());
            committed.expect("commit should succeed");
        }
        use_store(&other);
    });
    Ok(())
}

/// Recomputes the checksums of the attributes, the records and the whole snapshot, stopping at the
/// first length field that cannot be read.
fn fix_snapshot(bytes: &mut [u8]) {
    const HEAD: usize = 8 + 8 + 8 + 4;
    let mut at = HEAD + 4;
    let attributes = number_at(bytes, HEAD) as usize;
    if let Some(end) = at.checked_add(attributes).filter(|end| *end >= at + 4) {
        put_checksum(bytes, end - 4, at..end - 4);
        at = end;
    }
    loop {
        let length = number_at(bytes, at) as usize;
        let begin = at.saturating_add(4);
        if length == 0 || begin >= bytes.len() {
            break;
        }
        // A record's checksum also covers the revision that precedes it.
        let record = begin + 12;
        let end = begin.saturating_add(12).saturating_add(length);
        let (Some(revision), Some(rest)) = (bytes.get(begin..record), bytes.get(record + 4..end))
        else {
            break;
        };
        let checksum = crc32c::crc32c_append(crc32c::crc32c(revision), rest);
        bytes[record..record + 4].copy_from_slice(&checksum.to_le_bytes());
        at = end;
    }
    put_checksum(
        bytes,
        at.saturating_add(4),
        0..at.saturating_add(4).min(bytes.len()),
    );
}

pub fn run_file(u: &mut Unstructured<'_>) -> Result<()> {
    let dir = temp_dir();
    let file = dir.path().join("store.redb");
    let mut store = Store::open(&file).expect("store should open");
    fill(u, &mut store)?;
    store.flush().expect("write should succeed");
    drop(store);
    corrupt(u, &file)?;
    within(SLACK_BYTES, || {
        if let Ok(store) = Store::open(&file) {
            use_store(&store);
        }
    });
    Ok(())
}

/// Corrupts one or two stored values, either records or metadata.
fn corrupt(u: &mut Unstructured<'_>, file: &Path) -> Result<()> {
    let database = Database::open(file).expect("database should be readable");
    let mut values = Values::read(&database);
    for _ in 0..u.int_in_range(1..=2)? {
        let fix = u.ratio(3, 4)?;
        let meta = values.records.is_empty() || u.ratio(1, 3)?;
        if meta {
            let index = u.choose_index(values.meta.len())?;
            let value = &mut values.meta[index].1;
            mutate(u, value)?;
            if let Some(end) = value.len().checked_sub(4).filter(|_| fix) {
                put_checksum(value, end, 0..end);
            }
        } else {
            let index = u.choose_index(values.records.len())?;
            let ((main, sub), value) = &mut values.records[index];
            mutate(u, value)?;
            if fix && value.len() >= 4 {
                let sum = crc32c::crc32c(&main.to_le_bytes());
                let sum = crc32c::crc32c_append(sum, &sub.to_le_bytes());
                let sum = crc32c::crc32c_append(sum, &value[4..]);
                value[..4].copy_from_slice(&sum.to_le_bytes());
            }
        }
    }
    values.write(&database);
    Ok(())
}

/// The content of a store's file.
struct Values {
    records: Vec<((i64, u32), Vec<u8>)>,
    meta: Vec<(String, Vec<u8>)>,
}

impl Values {
    fn read(database: &Database) -> Self {
        let read = database.begin_read().expect("database should be readable");
        let records = read.open_table(RECORDS).expect("table should exist");
        let meta = read.open_table(META).expect("table should exist");
        let records = records
            .iter()
            .expect("database should be readable")
            .map(|record| {
                let (revision, value) = record.expect("database should be readable");
                (revision.value(), value.value().to_vec())
            });
        let meta = meta
            .iter()
            .expect("database should be readable")
            .map(|entry| {
                let (name, value) = entry.expect("database should be readable");
                (name.value().to_owned(), value.value().to_vec())
            });
        Self {
            records: records.collect(),
            meta: meta.collect(),
        }
    }

    fn write(&self, database: &Database) {
        let write = database.begin_write().expect("write should succeed");
        {
            let mut records = write.open_table(RECORDS).expect("table should exist");
            for (revision, value) in &self.records {
                records
                    .insert(revision, &value[..])
                    .expect("write should succeed");
            }
            let mut meta = write.open_table(META).expect("table should exist");
            for (name, value) in &self.meta {
                meta.insert(&name[..], &value[..])
                    .expect("write should succeed");
            }
        }
        write.commit().expect("write should succeed");
    }
}

/// Creates a temporary directory, in `/dev/shm` if possible, because a store is synced often.
fn temp_dir() -> TempDir {
    let dir = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new());
    dir.expect("temp dir should be writable")
}
