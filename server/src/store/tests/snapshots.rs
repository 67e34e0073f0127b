//! Taking and restoring snapshots.

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use littleraft_test_support::until;

use super::*;
use crate::command::MemberAttributes;

#[test]
fn member_attributes_survive_restart_and_snapshot() {
    let attributes = MemberAttributes {
        id: 7,
        name: "seven".into(),
        client_urls: vec!["http://h:1".into()],
        ..MemberAttributes::default()
    };
    let dir = TempDir::new().unwrap();
    let mut store =
        TestStore::new(Store::without_thread(Disk::open(&store_file(&dir)).unwrap()).unwrap());
    let revision = store.inner.reader().revision();
    let response = store.apply(Kind::Attributes(attributes.clone()));
    assert_eq!(response, Ok(CommandResponse::Attributes));
    assert_eq!(store.inner.reader().revision(), revision);
    let expected: Attributes = [(7, attributes)].into();
    let bytes = snapshot_of(&store);
    store.inner.flush().unwrap();
    drop(store);
    let reopened = Store::without_thread(Disk::open(&store_file(&dir)).unwrap()).unwrap();
    assert_eq!(*reopened.reader().attributes(), expected);
    let mut other = Store::in_memory().unwrap();
    other.restore(&mut &bytes[..]).unwrap();
    other.commit(LogId::new(1, 1), &LibraryState::default()).unwrap();
    assert_eq!(*other.reader().attributes(), expected);
}

#[test]
fn snapshot_is_consistent_under_concurrent_writes() {
    for flush_before in [false, true] {
        let mut store = TestStore::in_memory();
        store.apply(put("a", "1")).unwrap();
        if flush_before {
            store.inner.flush().unwrap();
        }
        store.apply(put("b", "1")).unwrap();
        let hash = store.reader().hash().unwrap();
        let mut view = store.inner.snapshot().unwrap();
        store.apply(put("a", "2")).unwrap();
        store.inner.flush().unwrap();
        let mut bytes = Vec::new();
        view.write_to(&mut bytes).unwrap();

        let mut other = TestStore::in_memory();
        other.apply(put("z", "gone after the restore")).unwrap();
        other.inner.restore(&mut &bytes[..]).unwrap();
        other.commit();
        assert_eq!(other.reader().hash().unwrap(), hash);
        assert_eq!(contents(&other.reader(), 0), Ok(pairs(&[("a", "1"), ("b", "1")])));
        other.apply(put("a", "2")).unwrap();
        assert_eq!(other.inner.digest(), store.inner.digest());
    }
}

#[test]
fn reads_continue_while_a_snapshot_is_synced() {
    let mut source = TestStore::in_memory();
    source.apply(put("new", "1")).unwrap();
    let snapshot = snapshot_of(&source);
    let file = corruption::File::default();
    let mut store = TestStore::new(corruption::open(&file).unwrap());
    store.apply(put("old", "1")).unwrap();
    store.inner.flush().unwrap();
    let reader = store.reader();
    store.inner.restore(&mut &snapshot[..]).unwrap();
    let flush_guard = file.flush.lock();
    let flushes = file.flushes();
    let restored = thread::spawn(move || store.commit());
    until("the start of the sync", || file.flushes() > flushes);
    let (response, receiver) = channel();
    let during = reader.clone();
    thread::spawn(move || response.send(contents(&during, 0)));
    let read = receiver.recv_timeout(Duration::from_secs(20));
    assert_eq!(read.expect("read should not block"), Ok(pairs(&[("old", "1")])));
    drop(flush_guard);
    restored.join().unwrap();
    assert_eq!(contents(&reader, 0), Ok(pairs(&[("new", "1")])));
}

#[test]
fn snapshot_of_another_version_is_not_reported_as_corrupt() {
    let mut bytes = snapshot_of(&TestStore::in_memory());
    // The format version follows the magic number.
    bytes[7] += 1;
    let error = TestStore::in_memory().inner.restore(&mut &bytes[..]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::Unsupported, "{error}");
}

/// A snapshot must be installed atomically.
#[test]
fn crash_during_restore_keeps_the_old_state() {
    let file = corruption::File::default();
    let mut source = TestStore::in_memory();
    for n in 0..20 {
        source.apply(put(&format!("new{n}"), "value")).unwrap();
    }
    let bytes = snapshot_of(&source);
    let open = || TestStore::new(corruption::open(&file).unwrap());
    let mut store = open();
    store.apply(put("old", "1")).unwrap();
    store.inner.flush().unwrap();
    let hash = store.reader().hash().unwrap();
    drop(store);
    for cut in 0..bytes.len() {
        let mut store = open();
        assert!(store.inner.restore(&mut &bytes[..cut]).is_err(), "truncated at {cut}");
        assert_eq!(store.reader().hash().unwrap(), hash);
        if cut % 64 == 0 {
            let mut flipped = bytes.clone();
            flipped[cut] ^= 1;
            assert!(store.inner.restore(&mut &flipped[..]).is_err(), "flipped at {cut}");
        }
    }
    let mut store = open();
    store.inner.restore(&mut &bytes[..]).unwrap();
    drop(store);
    let mut store = open();
    assert_eq!(store.reader().hash().unwrap(), hash, "uncommitted restore should have no effect");
    store.inner.restore(&mut &bytes[..]).unwrap();
    store.index = 77;
    store.commit();
    drop(store);
    let store = open();
    assert_eq!(store.reader().hash().unwrap(), source.reader().hash().unwrap());
    assert_eq!(store.inner.last_persisted().unwrap_or_default().0, LogId::new(77, 1));
}
