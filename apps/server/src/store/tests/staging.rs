//! Staging: an incoming snapshot is written to its own file, which then replaces the store file.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;

use super::*;

/// The position of the snapshot.
const AT: LogId = LogId::new(3, 1);

/// Returns a snapshot with three keys, and its hash.
fn snapshot() -> (Vec<u8>, u32) {
    let mut other = TestStore::in_memory();
    for key in ["a", "b", "c"] {
        other.apply(put(key, "of the snapshot")).unwrap();
    }
    let mut bytes = Vec::new();
    other
        .store
        .snapshot()
        .unwrap()
        .write_to(&mut bytes)
        .unwrap();
    (bytes, other.reader().hash().unwrap())
}

/// Opens a store with one key.
fn lagging(folder: &TempDir) -> TestStore {
    let mut driven = TestStore::new(Store::open(&store_file(folder)).unwrap());
    driven.apply(put("old", "x")).unwrap();
    driven.store.flush().unwrap();
    driven
}

fn reopen(driven: TestStore, folder: &TempDir) -> TestStore {
    drop(driven);
    TestStore::new(Store::open(&store_file(folder)).unwrap())
}

fn stage(driven: &TestStore, mut snapshot: &[u8]) -> io::Result<String> {
    let name = driven.store.stager().unwrap().stage(AT, &mut snapshot)?;
    Ok(String::from_utf8(name).unwrap())
}

fn install(driven: &mut TestStore, name: &str) -> io::Result<()> {
    driven.store.restore(&mut name.as_bytes())?;
    driven.index = AT.index;
    driven.commit();
    Ok(())
}

fn files(folder: &TempDir) -> Vec<PathBuf> {
    let files = fs::read_dir(folder.path()).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

fn keys(driven: &TestStore) -> i64 {
    driven.reader().range(&all()).unwrap().0.count
}

#[test]
fn staged_file_becomes_the_store_even_after_restart() {
    for restarts in [false, true] {
        let folder = TempDir::new().unwrap();
        let (snapshot, hash) = snapshot();
        let mut driven = lagging(&folder);
        let name = stage(&driven, &snapshot).unwrap();
        let inode = |path: PathBuf| fs::metadata(path).unwrap().ino();
        let arrived = inode(folder.path().join(&name));
        if restarts {
            driven = reopen(driven, &folder);
        }
        assert_eq!(keys(&driven), 1);
        let mut view = driven.store.snapshot().unwrap();

        install(&mut driven, &name).unwrap();
        assert_eq!(driven.reader().hash().unwrap(), hash);
        assert_eq!(inode(store_file(&folder)), arrived);
        assert_eq!(files(&folder), [store_file(&folder)]);
        // The view still reads from the old file.
        view.write_to(&mut io::sink()).unwrap();
        drop(view);

        driven = reopen(driven, &folder);
        assert_eq!(driven.store.last_persisted().0, AT);
        driven.apply(put("later", "x")).unwrap();
        assert_eq!(keys(&reopen(driven, &folder)), 4);
    }
}

#[test]
fn interrupted_snapshot_leaves_no_files() {
    let folder = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let driven = lagging(&folder);
    assert!(stage(&driven, &snapshot[..snapshot.len() - 1]).is_err());
    assert_eq!(files(&folder), [store_file(&folder)]);

    fs::write(folder.path().join("arriving.redb"), "left by a crash").unwrap();
    assert_eq!(keys(&reopen(driven, &folder)), 1);
    assert_eq!(files(&folder), [store_file(&folder)]);
}

#[test]
fn unused_staged_file_is_removed_after_catching_up() {
    let folder = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let mut driven = lagging(&folder);
    let name = stage(&driven, &snapshot).unwrap();
    driven.apply(put("second", "x")).unwrap();
    assert!(folder.path().join(&name).exists());
    driven.apply(put("third", "x")).unwrap();
    assert_eq!(files(&folder), [store_file(&folder)]);
    let gone = install(&mut driven, &name).unwrap_err();
    assert_eq!(gone.kind(), ErrorKind::NotFound);
}

#[test]
fn corrupt_staged_file_is_treated_as_missing() {
    let folder = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let driven = lagging(&folder);
    let name = stage(&driven, &snapshot).unwrap();
    let mut driven = reopen(driven, &folder);
    let mut bytes = fs::read(folder.path().join(&name)).unwrap();
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(b"of the snapshot") {
            bytes[at] ^= 1;
        }
    }
    fs::write(folder.path().join(&name), bytes).unwrap();
    let gone = install(&mut driven, &name).unwrap_err();
    assert_eq!(gone.kind(), ErrorKind::NotFound, "{gone}");
    assert_eq!(keys(&driven), 1);
}

/// Simulates a process that exited before the library saved the first file's name.
#[test]
fn orphaned_staged_file_is_removed_by_the_next_snapshot() {
    let folder = TempDir::new().unwrap();
    let (snapshot, _) = snapshot();
    let driven = lagging(&folder);
    let orphan = stage(&driven, &snapshot).unwrap();
    let driven = reopen(driven, &folder);
    stage(&driven, &snapshot).unwrap();
    assert!(!folder.path().join(orphan).exists());
}
