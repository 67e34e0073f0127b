//! Online defragmentation after large deletions.

use std::time::{Duration, Instant};

use littleraft_test_support::until;
use tokio::sync::oneshot;

use super::*;
use crate::store::defragment::Defragmenter;

const MIB: u64 = 1 << 20;
const SMALL: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes `count` one-megabyte values followed by small ones.
fn fill(store: &mut TestStore, count: usize) {
    let large = "x".repeat(1_000_000);
    let small = "x".repeat(150_000);
    for n in 0..count {
        store.apply(put(&format!("large{n}"), &large)).unwrap();
    }
    // The small values do not fit in the gaps between the large values, so some small values are
    // stored at the end of the file, which prevents redb from truncating it.
    store.inner.flush().unwrap();
    for n in 0..SMALL {
        store.apply(put(&format!("small{n}"), &small)).unwrap();
    }
    store.inner.flush().unwrap();
}

fn delete_large_values(store: &mut TestStore) {
    let deleted = Kind::DeleteRange(delete("large", "largf"));
    store.apply(deleted).unwrap();
    store.apply(compact(store.reader().revision())).unwrap();
}

fn bytes(path: &Path) -> u64 {
    std::fs::metadata(path).unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn defragmentation_does_not_block_views_or_writes() {
    let dir = TempDir::new().unwrap();
    // Simulate a partial copy left by a crash.
    let partial_copy = store_file(&dir).with_extension("smaller");
    std::fs::write(&partial_copy, "not a store").unwrap();
    let mut store = TestStore::new(Store::open(&store_file(&dir)).unwrap());
    fill(&mut store, 30);
    delete_large_values(&mut store);
    let mut view = store.inner.snapshot().unwrap();
    let reader = store.reader();
    assert!(reader.wait_cleaned(reader.compacted()).await);
    let before = bytes(&store_file(&dir));
    let hash = reader.hash();
    assert!(before > 20 * MIB, "{before}");

    let defragmenting = tokio::spawn(async move { reader.defragment().await });
    let started_at = Instant::now();
    while !defragmenting.is_finished() {
        assert!(started_at.elapsed() < TIMEOUT);
        store.apply(put("meanwhile", "x")).unwrap();
        let count = store.reader().range(&all()).unwrap().0.count;
        assert_eq!(count as usize, SMALL + 1);
    }
    defragmenting.await.unwrap().expect("store should be open").unwrap();
    let after = bytes(&store_file(&dir));
    assert!(after < 10 * MIB, "{after} of {before}");
    assert!(!partial_copy.exists());
    // The view still reads from the old file.
    view.write_to(&mut io::sink()).unwrap();

    let newest = store.reader().hash();
    assert_ne!(newest, hash);
    drop((view, store));
    let store = TestStore::new(Store::open(&store_file(&dir)).unwrap());
    assert_eq!(store.reader().hash(), newest);
}

#[tokio::test]
async fn nearly_empty_file_is_defragmented_automatically() {
    let dir = TempDir::new().unwrap();
    let mut store = TestStore::new(Store::open(&store_file(&dir)).unwrap());
    fill(&mut store, 100);
    // An earlier defragmentation of the full file must not prevent the next one.
    store.reader().defragment().await.expect("store should be open").unwrap();
    delete_large_values(&mut store);
    until("a small file", || bytes(&store_file(&dir)) <= 10 * MIB);
    let count = store.reader().range(&all()).unwrap().0.count;
    assert_eq!(count as usize, SMALL);
}

/// After a snapshot is installed, the partial copy contains stale records, so defragmentation must
/// start over.
#[test]
fn snapshot_installed_during_copy_restarts_it() {
    let mut source = TestStore::in_memory();
    source.apply(put("new", "1")).unwrap();
    let snapshot = snapshot_of(&source);
    let dir = TempDir::new().unwrap();
    let disk = Disk::open(&store_file(&dir)).unwrap();
    let mut store = TestStore::new(Store::without_thread(disk).unwrap());
    let value = "x".repeat(1_000_000);
    for n in 0..10 {
        store.apply(put(&format!("old{n}"), &value)).unwrap();
    }
    store.inner.flush().unwrap();

    let mut defragmenting = Defragmenter::new(store.inner.shared());
    let (response, mut receiver) = oneshot::channel();
    defragmenting.pending.push(response);
    assert!(defragmenting.step(store.inner.shared()));
    assert!(defragmenting.is_in_progress());
    store.inner.restore(&mut &snapshot[..]).unwrap();
    store.commit();
    while receiver.try_recv().is_err() {
        assert!(defragmenting.step(store.inner.shared()), "request should still be pending");
    }
    let expected = Ok(pairs(&[("new", "1")]));
    assert_eq!(contents(&store.reader(), 0), expected);
    drop(store);
    let store = TestStore::new(Store::open(&store_file(&dir)).unwrap());
    assert_eq!(contents(&store.reader(), 0), expected);
}
