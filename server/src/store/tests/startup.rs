//! Startup reads the whole file exactly once.

use super::*;

#[test]
fn startup_after_crash_reads_the_file_once() {
    let file = corruption::File::default();
    let mut store = TestStore::new(corruption::open(&file).unwrap());
    // A record of this size nearly fills its pages.
    let value = "x".repeat(65_000);
    for n in 0..100 {
        store.apply(put(&format!("key{n}"), &value)).unwrap();
    }
    store.inner.flush().unwrap();
    let bytes = store.reader().bytes();
    let crashed = file.copy();
    let started = corruption::open(&crashed).unwrap();
    assert_eq!(started.reader().bytes(), bytes);
    let read = crashed.read_bytes() as u64;
    assert!(read < bytes * 5 / 4, "{read} of {bytes}");
}

#[test]
fn missing_aggregate_checksum_is_corruption() {
    let file = corruption::File::default();
    let mut store = TestStore::new(corruption::open(&file).unwrap());
    store.apply(put("key", "1")).unwrap();
    store.inner.flush().unwrap();
    drop(store);
    let database = redb::Database::builder().create_with_backend(file.clone());
    let write = database.unwrap().begin_write().unwrap();
    let meta = redb::TableDefinition::<&str, &[u8]>::new("meta");
    assert!(write.open_table(meta).unwrap().remove("sum").unwrap().is_some());
    write.commit().unwrap();

    let opened = corruption::open(&file);
    assert!(matches!(opened, Err(StoreError::Corrupt { .. })));
}

#[test]
fn missing_record_is_detected_at_startup() {
    let file = corruption::File::default();
    let mut store = TestStore::new(corruption::open(&file).unwrap());
    store.apply(put("key", "1")).unwrap();
    store.apply(put("key", "2")).unwrap();
    store.inner.flush().unwrap();
    drop(store);
    let database = redb::Database::builder().create_with_backend(file.clone());
    let write = database.unwrap().begin_write().unwrap();
    let records = redb::TableDefinition::<(i64, u32), &[u8]>::new("records");
    assert!(write.open_table(records).unwrap().remove((3, 0)).unwrap().is_some());
    write.commit().unwrap();
    let error = corruption::open(&file).map(drop).unwrap_err().to_string();
    assert!(error.contains("records are missing"), "{error}");
}
