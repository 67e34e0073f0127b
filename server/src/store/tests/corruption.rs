//! Tests of file corruption, both at rest and while the store is running. Corruption must be either
//! detected or harmless, so that corrupt data is never used.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use redb::BackendError;

use super::*;
use crate::store::record::{Record, Revision};

const PATH: &str = "the/store";
/// The log positions at which the store is flushed. The last commands exist only in the log.
const FLUSHED_AT: [u64; 3] = [60, 110, 150];

/// An in-memory file that a test can corrupt while a store has it open.
#[derive(Clone, Debug, Default)]
pub(crate) struct File {
    bytes: Arc<Mutex<Vec<u8>>>,
    read_bytes: Arc<AtomicUsize>,
    flushes: Arc<AtomicUsize>,
    /// Syncs block while a test holds this lock.
    pub(crate) flush: Arc<Mutex<()>>,
}

impl File {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.bytes.lock()
    }

    /// Returns the total number of bytes read.
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of syncs started.
    pub(crate) fn flushes(&self) -> usize {
        self.flushes.load(Ordering::Relaxed)
    }

    pub(crate) fn copy(&self) -> Self {
        Self { bytes: Arc::new(Mutex::new(self.bytes().clone())), ..Self::default() }
    }

    /// Flips one bit in every byte after the first page.
    pub(crate) fn corrupt(&self) {
        self.bytes()[4096..].iter_mut().for_each(|byte| *byte ^= 1);
    }
}

impl redb::StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.bytes().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.read_bytes.fetch_add(out.len(), Ordering::Relaxed);
        let bytes = self.bytes();
        let stored = bytes.get(offset as usize..).unwrap_or_default();
        let stored = stored.get(..out.len());
        out.copy_from_slice(stored.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, bytes: u64) -> Result<(), BackendError> {
        self.bytes().resize(bytes as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.flushes.fetch_add(1, Ordering::Relaxed);
        drop(self.flush.lock());
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let at = offset as usize;
        self.bytes()[at..at + data.len()].copy_from_slice(data);
        Ok(())
    }
}

/// Opens a store without a cache, so that every read goes to the file.
pub(crate) fn open(file: &File) -> Result<Store, StoreError> {
    Store::without_thread(Disk::with_backend(Path::new(PATH), file.clone(), 0)?)
}

/// A kind of file corruption.
#[derive(Clone, Copy, Debug)]
enum Corruption {
    Bit(usize),
    Sector(usize),
}

impl Corruption {
    /// Corrupts the file. Returns `false` if the file's contents did not change.
    fn inject(self, file: &File) -> bool {
        let mut bytes = file.bytes();
        match self {
            Self::Bit(bit) => bytes[bit / 8] ^= 1 << (bit % 8),
            Self::Sector(sector) => {
                let sector = &mut bytes[sector * 512..][..512];
                if sector.iter().all(|byte| *byte == 0) {
                    return false;
                }
                sector.fill(0);
            }
        }
        true
    }

    /// Yields one corruption for each sector, and one bit flip every `bits_apart` bits.
    fn all(file: &File, bits_apart: usize) -> impl Iterator<Item = Self> {
        let bytes = file.bytes().len();
        let bits = (0..bytes * 8).step_by(bits_apart).map(Self::Bit);
        (0..bytes / 512).map(Self::Sector).chain(bits)
    }
}

/// Returns enough commands to produce a multi-level tree with compacted versions.
fn commands() -> Vec<Kind> {
    let value = "value".repeat(20);
    let put = |n| put(&format!("key{}", n * 7 % 100), &format!("{value}{n}"));
    let mut commands: Vec<Kind> = (0..160).map(put).collect();
    commands[80] = compact(50);
    commands[120] = Kind::DeleteRange(delete("key1", "key2"));
    commands
}

/// Returns the checksums of a store's records and of its history.
fn checksums(store: &TestStore) -> io::Result<(u32, Option<u64>)> {
    let failure = |_| store.reader().failure().expect("failure should be recorded");
    let hash = store.reader().hash().map_err(failure)?;
    Ok((hash, store.inner.digest()))
}

/// Applies the commands and returns the resulting file and the store's final checksums.
fn write_file(commands: &[Kind]) -> (File, (u32, Option<u64>)) {
    let file = File::default();
    let mut store = TestStore::new(open(&file).unwrap());
    for command in commands {
        store.apply(command.clone()).unwrap();
        if FLUSHED_AT.contains(&store.index) {
            store.inner.flush().unwrap();
        }
    }
    let actual = checksums(&store).unwrap();
    (file, actual)
}

/// Opens the file and returns the error if it is rejected as corrupt. Otherwise, checks that
/// replaying the rest of the log produces the expected state.
fn rejection(file: &File, commands: &[Kind], expected: (u32, Option<u64>)) -> Option<StoreError> {
    let mut store = match open(file) {
        Ok(store) => TestStore::new(store),
        Err(error) => {
            assert_names_the_file(&error);
            return Some(error);
        }
    };
    for command in &commands[store.index as usize..] {
        store.apply(command.clone()).unwrap();
    }
    assert_eq!(checksums(&store).unwrap(), expected);
    None
}

fn assert_names_the_file(error: &impl ToString) {
    let text = error.to_string();
    let is_named = text.starts_with("the store the/store is corrupt: ");
    assert!(is_named, "{text}");
}

#[test]
fn corruption_at_rest_is_detected_or_harmless() {
    let commands = commands();
    let (intact, expected) = write_file(&commands);
    let mut rejected = 0;
    let mut harmless = 0;
    for corruption in Corruption::all(&intact, 8191) {
        let file = intact.copy();
        if !corruption.inject(&file) {
            continue;
        }
        println!("{corruption:?}");
        match rejection(&file, &commands, expected) {
            Some(_) => rejected += 1,
            None => harmless += 1,
        }
    }
    assert!(rejected > 50 && harmless > 50, "{rejected}, {harmless}");
}

#[test]
fn corruption_while_running_is_detected_or_harmless() {
    let commands = commands();
    let (intact, expected) = write_file(&commands);
    let mut detected = 0;
    let mut harmless = 0;
    for corruption in Corruption::all(&intact, 8191) {
        let file = intact.copy();
        let mut store = TestStore::new(open(&file).unwrap());
        if !corruption.inject(&file) {
            continue;
        }
        println!("{corruption:?}");
        match finish_log(&mut store, &commands) {
            Ok(actual) => {
                assert_eq!(actual, expected);
                harmless += 1;
            }
            Err(error) => {
                assert_names_the_file(&error);
                let failure = store.reader().failure().expect("store should have failed");
                assert_names_the_file(&failure);
                assert_eq!(contents(&store.reader(), 0), Err(Rejection::Corrupt));
                detected += 1;
            }
        }
        drop(store);
        // Later writes may have given corrupt pages valid checksums.
        drop(rejection(&file, &commands, expected));
    }
    assert!(detected > 50 && harmless > 50, "{detected}, {harmless}");
}

/// Applies the rest of the log, flushes, and reads all data.
fn finish_log(store: &mut TestStore, commands: &[Kind]) -> io::Result<(u32, Option<u64>)> {
    for command in &commands[store.index as usize..] {
        // A failure is reported by the commit.
        drop(store.apply_only(command.clone()));
        let up_to = LogId::new(store.index, 1);
        store.inner.commit(up_to, &LibraryState::default())?;
    }
    store.inner.flush()?;
    checksums(store)
}

/// A record key type that sorts in reverse order.
#[derive(Debug)]
struct NewestFirst;

impl redb::Value for NewestFirst {
    type SelfType<'a> = (i64, u32);
    type AsBytes<'a> = <(i64, u32) as redb::Value>::AsBytes<'a>;

    fn fixed_width() -> Option<usize> {
        <(i64, u32)>::fixed_width()
    }

    fn from_bytes<'a>(data: &'a [u8]) -> (i64, u32)
    where
        Self: 'a,
    {
        <(i64, u32)>::from_bytes(data)
    }

    fn as_bytes<'a, 'b: 'a>(value: &'a (i64, u32)) -> Self::AsBytes<'a>
    where
        Self: 'b,
    {
        <(i64, u32)>::as_bytes(value)
    }

    fn type_name() -> redb::TypeName {
        <(i64, u32)>::type_name()
    }
}

impl redb::Key for NewestFirst {
    fn compare(one: &[u8], other: &[u8]) -> std::cmp::Ordering {
        <(i64, u32)>::compare(other, one)
    }
}

/// When redb rewrites a corrupt page, the new page gets a valid checksum, so checksums alone cannot
/// detect this corruption.
#[test]
fn misordered_records_are_detected_despite_valid_checksums() {
    let file = File::default();
    let database = redb::Database::builder().create_with_backend(file.clone());
    let write = database.unwrap().begin_write().unwrap();
    let records = redb::TableDefinition::<NewestFirst, &[u8]>::new("records");
    for main in [2, 3] {
        let mut stored = Vec::new();
        let revision = Revision { main, sub: 0 };
        Record::tombstone(Bytes::from_static(b"key")).encode(revision, &mut stored);
        let mut records = write.open_table(records).unwrap();
        records.insert((main, 0), &stored[..]).unwrap();
    }
    let checkpoint = Checkpoint { revision: 3, ..Checkpoint::default() };
    let meta = redb::TableDefinition::<&str, &[u8]>::new("meta");
    let mut meta = write.open_table(meta).unwrap();
    meta.insert("point", &checkpoint.encode()[..]).unwrap();
    drop(meta);
    write.commit().unwrap();
    let error = open(&file).map(drop).unwrap_err();
    assert_names_the_file(&error);
    let is_exact = error.to_string().contains("revision 2.0 is out of order");
    assert!(is_exact, "{error}");
}

#[test]
fn compaction_detects_a_missing_record() {
    let mut store = TestStore::in_memory();
    store.apply(put("key", "1")).unwrap();
    store.apply(put("key", "2")).unwrap();
    store.inner.flush().unwrap();
    let shared = store.inner.shared();
    let write = shared.disk.write().unwrap();
    write.remove(&[Revision { main: 2, sub: 0 }]).unwrap();
    write.commit(&shared.read().durable).unwrap();
    store.apply(compact(3)).unwrap();
    let error = store.inner.flush().unwrap_err().to_string();
    assert!(error.contains("revision 2.0 is missing"), "{error}");
}

#[test]
fn corrupt_old_value_fails_only_snapshots_and_can_be_salvaged() {
    use littleraft::raw::Snapshot as _;

    let file = File::default();
    let mut store = TestStore::new(open(&file).unwrap());
    // The values are large enough to have pages of their own.
    for value in ["overwritten", "current"] {
        store.apply(put("key", &value.repeat(1000))).unwrap();
    }
    store.inner.flush().unwrap();
    let expected = contents(&store.reader(), 0).unwrap();
    let at = file.bytes().windows(11).position(|window| window == b"overwritten");
    Corruption::Bit(8 * at.unwrap()).inject(&file);
    for view in [store.inner.snapshot(), store.reader().view()] {
        assert_names_the_file(&view.unwrap().write_to(&mut io::sink()).unwrap_err());
    }
    assert_eq!(contents(&store.reader(), 0).unwrap(), expected);

    drop(store);
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store");
    std::fs::write(&path, &*file.bytes()).unwrap();
    assert!(Store::open(&path).is_err());
    let salvage = crate::store::Salvage::open(&path).unwrap();
    assert_eq!(salvage.corrupt, [(Revision { main: 2, sub: 0 }, b"key".to_vec())]);
    salvage.finish().unwrap();
    assert_eq!(contents(&Store::open(&path).unwrap().reader(), 0).unwrap(), expected);
}
