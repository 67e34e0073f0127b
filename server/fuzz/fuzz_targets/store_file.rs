//! Corrupts a record, a metadata value or both in the store's database file.

#![no_main]

use std::path::Path;

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use littleraft_fuzz::{Corruption, forge_trailing_checksum, with_allocation_limit};
use littleraft_server::store::Store;
use littleraft_server_fuzz::{STORE_BYTES, ValidCommand, fill, forge_record, use_store};
use redb::{Database, ReadableTable, TableDefinition, WriteTransaction};
use tempfile::TempDir;

const RECORDS: TableDefinition<'_, (i64, u32), &[u8]> = TableDefinition::new("records");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

#[derive(Arbitrary, Debug)]
struct Scenario {
    record: Option<Fault>,
    meta: Option<Fault>,
    commands: Vec<ValidCommand>,
}

/// The corruption of a value in a table, which is selected by its index.
#[derive(Arbitrary, Debug)]
struct Fault {
    index: u8,
    corruption: Corruption,
}

fuzz_target!(|scenario: Scenario| run(&scenario));

fn run(scenario: &Scenario) {
    // Prefer a directory in memory, because a store is synced often.
    let dir = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new());
    let dir = dir.expect("temporary directory should be writable");
    let file = dir.path().join("store.redb");
    let mut store = Store::open(&file).expect("store should open");
    fill(&mut store, &scenario.commands);
    store.flush().expect("write should succeed");
    drop(store);

    corrupt(&file, scenario).expect("database should be intact");

    with_allocation_limit(STORE_BYTES, || {
        if let Ok(store) = Store::open(&file) {
            use_store(&store);
        }
    });
}

fn corrupt(file: &Path, scenario: &Scenario) -> Result<(), redb::Error> {
    let database = Database::open(file)?;
    let write = database.begin_write()?;
    if let Some(fault) = &scenario.record {
        corrupt_record(&write, fault.index, &fault.corruption)?;
    }
    if let Some(fault) = &scenario.meta {
        corrupt_meta(&write, fault.index, &fault.corruption)?;
    }
    Ok(write.commit()?)
}

fn corrupt_record(
    write: &WriteTransaction,
    index: u8,
    corruption: &Corruption,
) -> Result<(), redb::Error> {
    let mut table = write.open_table(RECORDS)?;
    let entry = table.iter()?.nth(usize::from(index % 16)).transpose()?;
    let entry = entry.map(|(revision, record)| (revision.value(), record.value().to_vec()));
    if let Some(((main, sub), mut record)) = entry {
        let revision = [&main.to_le_bytes()[..], &sub.to_le_bytes()].concat();
        corruption.apply(&mut record, |record| forge_record(&revision, record));
        table.insert((main, sub), &record[..])?;
    }
    Ok(())
}

fn corrupt_meta(
    write: &WriteTransaction,
    index: u8,
    corruption: &Corruption,
) -> Result<(), redb::Error> {
    let mut table = write.open_table(META)?;
    let entry = table.iter()?.nth(usize::from(index % 4)).transpose()?;
    let entry = entry.map(|(name, value)| (name.value().to_owned(), value.value().to_vec()));
    if let Some((name, mut value)) = entry {
        match name.as_str() {
            // The sum of the records' checksums has no checksum of its own.
            "sum" => corruption.edit(&mut value),
            _ => corruption.apply(&mut value, forge_trailing_checksum),
        }
        table.insert(&name[..], &value[..])?;
    }
    Ok(())
}
