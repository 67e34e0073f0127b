//! Staging: an incoming snapshot is written to its own file, which then replaces the store file.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;

use super::*;

/// The position of the snapshot.
const POSITION: LogId = LogId::new(3, 1);

/// Returns a snapshot with three keys, and its hash.
fn snapshot() -> (Vec<u8>, u32) {
    let mut other = TestStore::in_memory();
    for key in ["a", "b", "c"] {
        other.apply(put(key, "of the snapshot")).unwrap();
    }
    let mut bytes = Vec::new();
    other.inner.snapshot().unwrap().write_to(&mut bytes).unwrap();
    (bytes, other.reader().hash().unwrap())
}

/// Opens a store with one key.
fn lagging(dir: &TempDir) -> TestStore {
    let mut store = TestStore::new(Store::open(&store_file(dir)).unwrap());
    store.apply(put("old", "x")).unwrap();
    store.inner.flush().unwrap();
    store
}

fn reopen(store: TestStore, dir: &TempDir) -> TestStore {
    drop(store);
    TestStore::new(Store::open(&store_file(dir)).unwrap())
}

fn stage(store: &TestStore, mut snapshot: &[u8]) -> io::Result<String> {
    let name = store.inner.stager().unwrap().stage(POSITION, &mut snapshot)?;
    Ok(String::from_utf8(name).unwrap())
}

fn install(store: &mut TestStore, name: &str) -> io::Result<()> {
    store.inner.restore(&mut name.as_bytes())?;
    store.index = POSITION.index;
    store.commit();
    Ok(())
}

fn files(dir: &TempDir) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.path()).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

fn keys(store: &TestStore) -> i64 {
    store.reader().range(&all()).unwrap().0.count
}

#[test]
fn staged_file_becomes_the_store_even_after_restart() {
    for restarts in [false, true] {
        let dir = TempDir::new().unwrap();
        let (snapshot, hash) = snapshot();
        let mut store = lagging(&dir);
        let name = stage(&store, &snapshot).unwrap();
        let inode = |path: PathBuf| fs::metadata(path).unwrap().ino();
        let staged_inode = inode(dir.path().join(&name));
        if restarts {
            store = reopen(store, &dir);
        }
        assert_eq!(keys(&store), 1);
        let mut view = store.inner.snapshot().unwrap();

        install(&mut store, &name).unwrap();
        assert_eq!(store.reader().hash().unwrap(), hash);
        assert_eq!(inode(store_file(&dir)), staged_inode);
        assert_eq!(files(&dir), [store_file(&dir)]);
        // The view still reads from the old file.
        view.write_to(&mut io::sink()).unwrap();
        drop(view);

        store = reopen(store, &dir);
        assert_eq!(store.inner.last_persisted().unwrap_or_default().0, POSITION);
        store.apply(put("later", "x")).unwrap();
        assert_eq!(keys(&reopen(store, &dir)), 4);
    }
}

#[test]
fn interrupted_snapshot_leaves_no_files() {
    let dir = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let store = lagging(&dir);
    assert!(stage(&store, &snapshot[..snapshot.len() - 1]).is_err());
    assert_eq!(files(&dir), [store_file(&dir)]);

    fs::write(dir.path().join("arriving.redb"), "left by a crash").unwrap();
    assert_eq!(keys(&reopen(store, &dir)), 1);
    assert_eq!(files(&dir), [store_file(&dir)]);
}

#[test]
fn unused_staged_file_is_removed_after_catching_up() {
    let dir = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let mut store = lagging(&dir);
    let name = stage(&store, &snapshot).unwrap();
    store.apply(put("second", "x")).unwrap();
    assert!(dir.path().join(&name).exists());
    store.apply(put("third", "x")).unwrap();
    assert_eq!(files(&dir), [store_file(&dir)]);
    let error = install(&mut store, &name).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[test]
fn corrupt_staged_file_is_treated_as_missing() {
    let dir = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let store = lagging(&dir);
    let name = stage(&store, &snapshot).unwrap();
    let mut store = reopen(store, &dir);
    let mut bytes = fs::read(dir.path().join(&name)).unwrap();
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(b"of the snapshot") {
            bytes[at] ^= 1;
        }
    }
    fs::write(dir.path().join(&name), bytes).unwrap();
    let error = install(&mut store, &name).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    assert_eq!(keys(&store), 1);
}

/// Otherwise, a staged file would appear to be missing, which the library treats as corruption.
#[test]
fn store_does_not_open_if_its_directory_cannot_be_listed() {
    let dir = TempDir::new().unwrap();
    let disk = crate::store::disk::Disk::open(&store_file(&dir)).unwrap();
    let opened = Store::in_directory(disk, "/dev/null/store.redb".as_ref());
    assert!(matches!(opened, Err(crate::store::StoreError::Io { .. })));
}

/// Simulates a process that exited before the library saved the first file's name.
#[test]
fn orphaned_staged_file_is_removed_by_the_next_snapshot() {
    let dir = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let store = lagging(&dir);
    let orphan = stage(&store, &snapshot).unwrap();
    let store = reopen(store, &dir);
    stage(&store, &snapshot).unwrap();
    assert!(!dir.path().join(orphan).exists());
}
