//! Online defragmentation after large deletions.

use std::time::{Duration, Instant};

use super::*;
use crate::store::shrink::Defragmenter;

const MIB: u64 = 1 << 20;
const SMALL: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes `count` one-megabyte values followed by small ones, then deletes the large values and
/// compacts.
fn fill_and_delete(driven: &mut TestStore, count: usize) {
    let large = "x".repeat(1_000_000);
    let small = "x".repeat(150_000);
    for n in 0..count {
        driven.apply(put(&format!("large{n}"), &large)).unwrap();
    }
    // The small values do not fit in the gaps between the large values, so some small values are
    // stored at the end of the file, which prevents redb from truncating it.
    driven.store.flush().unwrap();
    for n in 0..SMALL {
        driven.apply(put(&format!("small{n}"), &small)).unwrap();
    }
    driven.store.flush().unwrap();
    let deleted = Kind::DeleteRange(delete("large", "largf"));
    driven.apply(deleted).unwrap();
    driven.apply(compact(driven.reader().revision())).unwrap();
}

fn bytes(path: &Path) -> u64 {
    std::fs::metadata(path).unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn defragmentation_does_not_block_views_or_writes() {
    let folder = TempDir::new().unwrap();
    // Simulate a partial copy left by a crash.
    let left = store_file(&folder).with_extension("smaller");
    std::fs::write(&left, "not a store").unwrap();
    let mut driven = TestStore::new(Store::open(&store_file(&folder)).unwrap());
    fill_and_delete(&mut driven, 30);
    let mut view = driven.store.snapshot().unwrap();
    let reader = driven.reader();
    assert!(reader.wait_cleaned(reader.compacted()).await);
    let before = bytes(&store_file(&folder));
    let hash = reader.hash();
    assert!(before > 20 * MIB, "{before}");

    let shrinking = tokio::spawn(async move { reader.shrink().await });
    let started_at = Instant::now();
    while !shrinking.is_finished() {
        assert!(started_at.elapsed() < TIMEOUT);
        driven.apply(put("meanwhile", "x")).unwrap();
        let count = driven.reader().range(&all()).unwrap().0.count;
        assert_eq!(count as usize, SMALL + 1);
    }
    shrinking
        .await
        .unwrap()
        .expect("store should be open")
        .unwrap();
    let after = bytes(&store_file(&folder));
    assert!(after < 10 * MIB, "{after} of {before}");
    assert!(!left.exists());
    // The view still reads from the old file.
    view.write_to(&mut io::sink()).unwrap();

    let newest = driven.reader().hash();
    assert_ne!(newest, hash);
    drop((view, driven));
    let driven = TestStore::new(Store::open(&store_file(&folder)).unwrap());
    assert_eq!(driven.reader().hash(), newest);
}

#[test]
fn nearly_empty_file_is_defragmented_automatically() {
    let folder = TempDir::new().unwrap();
    let mut driven = TestStore::new(Store::open(&store_file(&folder)).unwrap());
    fill_and_delete(&mut driven, 100);
    let started_at = Instant::now();
    while bytes(&store_file(&folder)) > 10 * MIB {
        assert!(
            started_at.elapsed() < TIMEOUT,
            "{}",
            bytes(&store_file(&folder))
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    let count = driven.reader().range(&all()).unwrap().0.count;
    assert_eq!(count as usize, SMALL);
}

/// After a snapshot is installed, the partial copy contains stale records, so defragmentation must
/// start over.
#[test]
fn snapshot_installed_during_copy_restarts_it() {
    let mut source = TestStore::in_memory();
    source.apply(put("new", "1")).unwrap();
    let snapshot = snapshot_of(&source);
    let folder = TempDir::new().unwrap();
    let disk = Disk::open(&store_file(&folder)).unwrap();
    let mut driven = TestStore::new(Store::without_thread(disk).unwrap());
    let value = "x".repeat(1_000_000);
    for n in 0..10 {
        driven.apply(put(&format!("old{n}"), &value)).unwrap();
    }
    driven.store.flush().unwrap();

    let mut shrinking = Defragmenter::new(driven.store.shared());
    let (answer, mut answered) = oneshot::channel();
    shrinking.waiting.push(answer);
    assert!(shrinking.step(driven.store.shared()));
    assert!(shrinking.is_under_way());
    driven.store.restore(&mut &snapshot[..]).unwrap();
    driven.commit();
    while answered.try_recv().is_err() {
        assert!(
            shrinking.step(driven.store.shared()),
            "request should still be pending"
        );
    }
    let expected = Ok(pairs(&[("new", "1")]));
    assert_eq!(contents(&driven.reader(), 0), expected);
    drop(driven);
    let driven = TestStore::new(Store::open(&store_file(&folder)).unwrap());
    assert_eq!(contents(&driven.reader(), 0), expected);
}
