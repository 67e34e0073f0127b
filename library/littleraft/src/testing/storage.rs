//! The conformance check for a storage.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::{
    Entry, EntryKind, HardState, LogId, Member, MemberId, Membership, ReplicaId, SnapshotMeta,
    Write,
};
use littleraft_engine::error::StorageError;
use littleraft_engine::storage::{Identity, Opened, SnapshotFiles, Storage};

use super::{Violation, ensure, violation};

const OPENS: &str = "a storage opens empty the first time, and with its data afterward";
const IDENTITY: &str = "a storage keeps its first identity until `set_identity` replaces it";
const FIRST_BASE: &str = "a base at index 0 is stored with its membership";
const DURABLE: &str = "writes survive a restart once `append` has returned";
const ORDER: &str =
    "writes are applied in order, and new entries replace the log from their first index";
const READS: &str = "`entries` returns as many entries from `first` as fit, and at least one";
const BASE: &str =
    "the log starts after its base, and keeps later entries if it contained the base entry";
const WHOLE: &str = "a snapshot is visible only once it is finished, and is intact";
const KEEPS: &str =
    "only the two newest snapshots are kept, and `remove_up_to` removes those up to an index";

/// Checks that a storage persists its identity, its log and its snapshots.
///
/// Each call to `open` must return a storage at the same location, and that location must initially
/// be empty. The previous storage is dropped before the next call.
///
/// This check cannot verify that `append` syncs to disk, because that would require a power
/// failure.
///
/// ```
/// use littleraft::storage::MemoryStorage;
///
/// let disk = MemoryStorage::new();
/// littleraft::testing::storage(|| disk.clone()).unwrap();
/// ```
///
/// # Errors
/// Returns the first violated requirement.
pub fn storage<S: Storage>(mut open: impl FnMut() -> S) -> Result<(), Violation> {
    let mut at = StorageCheck {
        open: Box::new(move || Box::new(open())),
        identity: NEW,
        starts: 0,
        number: 0,
    };
    let (storage, opened) = at.start()?;
    let is_empty = opened.restored.tail.is_empty() && opened.snapshots.is_empty();
    ensure(is_empty, OPENS, || "the new storage was not empty".into())?;
    drop(storage);
    at.enters_cluster()?;
    at.remembers()?;
    at.begins_later()?;
    at.keeps_snapshots()
}

struct StorageCheck<'a> {
    open: Box<dyn FnMut() -> Box<dyn Storage> + 'a>,
    /// The identity that the storage must have.
    identity: Identity,
    starts: u64,
    number: u64,
}

/// The identity with which the storage is created.
const NEW: Identity = Identity {
    cluster: 0,
    replica: ReplicaId(1),
    directory_id: 9,
};

fn entry(index: u64, term: u64) -> Entry {
    let payload = Bytes::from(format!("command {index} of term {term}"));
    Entry {
        position: LogId::new(index, term),
        proposal: index,
        kind: EntryKind::Command,
        time: index,
        checksum: crc32c::crc32c(&payload),
        payload,
    }
}

fn base(index: u64, term: u64) -> SnapshotMeta {
    let member = Member {
        directory_id: Some(NEW.directory_id),
        ..Member::voter(2, "here")
    };
    SnapshotMeta {
        position: LogId::new(index, term),
        membership: Membership {
            cluster: 7,
            ..Membership::initial([member])
        },
        terms: vec![LogId::new(index, term)],
    }
}

impl StorageCheck<'_> {
    /// Opens the storage. Each call passes another directory id, and only the first one counts.
    fn start(&mut self) -> Result<(Box<dyn Storage>, Opened), Violation> {
        let mut storage = (self.open)();
        let new = Identity {
            directory_id: NEW.directory_id + self.starts,
            ..NEW
        };
        self.starts += 1;
        let opened = storage.open(&new);
        let opened = opened.map_err(|error| violation(OPENS, error))?;
        let (identity, expected) = (opened.identity, self.identity);
        let found = || format!("the identity is {identity:?} instead of {expected:?}");
        ensure(identity == expected, IDENTITY, found)?;
        Ok((storage, opened))
    }

    /// Makes the writes of a replica that enters a cluster, under another replica id than at first.
    fn enters_cluster(&mut self) -> Result<(), Violation> {
        let (mut storage, _) = self.start()?;
        let first = SnapshotMeta {
            terms: Vec::new(),
            ..base(0, 0)
        };
        let mut write = self.write(0, Some(first.clone()), Vec::new());
        write.hard_state = HardState {
            lost_up_to: Some(LogId::new(2, 1)),
            ..HardState::default()
        };
        let hard_state = write.hard_state;
        append(&mut *storage, &[write])?;
        (self.identity.cluster, self.identity.replica) = (7, ReplicaId(2));
        let stored = storage.set_identity(&self.identity);
        stored.map_err(|error| violation(IDENTITY, error))?;
        drop(storage);
        let restored = self.start()?.1.restored;
        let found = || format!("after a restart, the base is {:?}", restored.base);
        ensure(restored.base == first, FIRST_BASE, found)?;
        let found = || format!("the hard state is {:?}", restored.hard_state);
        ensure(restored.hard_state == hard_state, DURABLE, found)
    }

    fn write(&mut self, term: u64, base: Option<SnapshotMeta>, entries: Vec<Entry>) -> Write {
        self.number += 1;
        let committed = base.as_ref().map_or(0, |base| base.position.index);
        Write {
            number: self.number,
            hard_state: HardState {
                term,
                vote: Some(MemberId::new(1, 7)),
                committed,
                ..HardState::default()
            },
            base: base.map(Box::new),
            entries: entries.into(),
        }
    }

    fn remembers(&mut self) -> Result<(), Violation> {
        let (mut storage, _) = self.start()?;
        let first = self.write(1, None, (1..=5).map(|index| entry(index, 1)).collect());
        append(&mut *storage, &[first])?;
        expect(&*storage, 1, &[1; 5], READS)?;
        let reader = storage.reader();
        let few = reader
            .entries(2, 5, 0)
            .map_err(|error| violation(READS, error))?;
        let found = || format!("a limit of 0 bytes returned {} entries", few.len());
        ensure(few == [entry(2, 1)], READS, found)?;
        // Both writes overwrite existing entries, and the second write also overwrites the last
        // entries of the first write.
        let second = self.write(2, None, vec![entry(4, 2), entry(5, 2), entry(6, 2)]);
        let third = self.write(3, None, vec![entry(5, 3)]);
        append(&mut *storage, &[second, third])?;
        expect(&*storage, 1, &[1, 1, 1, 2, 3], ORDER)?;
        drop((storage, reader));
        let (storage, opened) = self.start()?;
        let state = opened.restored.hard_state;
        let found = || format!("term and vote are {state:?}");
        ensure(
            (state.term, state.vote) == (3, Some(MemberId::new(1, 7))),
            DURABLE,
            found,
        )?;
        expect(&*storage, 1, &[1, 1, 1, 2, 3], DURABLE)
    }

    fn begins_later(&mut self) -> Result<(), Violation> {
        let (mut storage, _) = self.start()?;
        let begins = self.write(3, Some(base(3, 1)), Vec::new());
        append(&mut *storage, &[begins])?;
        expect(&*storage, 4, &[2, 3], BASE)?;
        let gone = storage.reader().entries(3, 5, usize::MAX);
        let is_known = matches!(gone, Err(StorageError::Compacted(_)));
        let found =
            || format!("reading a compacted entry returned {gone:?} instead of `Compacted`");
        ensure(is_known, BASE, found)?;
        // The log never contained the last entry of this snapshot, so all existing entries are
        // discarded.
        let other = self.write(4, Some(base(9, 4)), vec![entry(10, 4)]);
        append(&mut *storage, &[other])?;
        // A restored replica rewrites its base when it enters the cluster.
        let same = self.write(4, Some(base(9, 4)), Vec::new());
        append(&mut *storage, &[same])?;
        expect(&*storage, 10, &[4], BASE)?;
        drop(storage);
        let (storage, opened) = self.start()?;
        let begins = opened.restored.base.position;
        let found = || format!("after a restart, the base is {begins}");
        ensure(begins == LogId::new(9, 4), DURABLE, found)?;
        expect(&*storage, 10, &[4], DURABLE)
    }

    fn keeps_snapshots(&mut self) -> Result<(), Violation> {
        let (storage, _) = self.start()?;
        let files = storage.snapshots();
        let open = |index| files.open(LogId::new(index, 1));
        save(&files, 11, false)?;
        let found = || "an unfinished snapshot can be opened".into();
        ensure(open(11).is_err(), WHOLE, found)?;
        for index in 12..=14 {
            save(&files, index, true)?;
            let mut content = String::new();
            let read = open(index).map_err(|error| error.to_string());
            let read = read.and_then(|mut stream| {
                let read = stream.read_to_string(&mut content);
                read.map_err(|error| error.to_string())
            });
            read.map_err(|error| violation(WHOLE, error))?;
            let found = || format!("the snapshot at {index} has the wrong content");
            ensure(content == text(index), WHOLE, found)?;
        }
        let kept = |opened: &Opened| -> Vec<u64> {
            let snapshots = opened.snapshots.iter();
            snapshots.map(|base| base.position.index).collect()
        };
        drop((files, storage));
        let (storage, opened) = self.start()?;
        let found = || {
            format!(
                "after saving 12, 13 and 14, the snapshots are {:?}",
                kept(&opened)
            )
        };
        let is_right = [&[14][..], &[13, 14]].contains(&&kept(&opened)[..]);
        ensure(is_right, KEEPS, found)?;
        let removed = storage.snapshots().remove_up_to(13);
        removed.map_err(|error| violation(KEEPS, error))?;
        drop(storage);
        let (_, opened) = self.start()?;
        let found = || {
            format!(
                "after `remove_up_to(13)`, the snapshots are {:?}",
                kept(&opened)
            )
        };
        ensure(kept(&opened) == [14], KEEPS, found)
    }
}

fn append(storage: &mut dyn Storage, writes: &[Write]) -> Result<(), Violation> {
    let appended = storage.append(writes);
    appended
        .map(drop)
        .map_err(|error| violation(DURABLE, error))
}

/// Checks that the log contains exactly the entries with these terms, starting at `first`.
fn expect(
    storage: &dyn Storage,
    first: u64,
    terms: &[u64],
    requirement: &'static str,
) -> Result<(), Violation> {
    let last = first + terms.len() as u64 - 1;
    let reader = storage.reader();
    let read = reader.entries(first, last, usize::MAX);
    let read = read.map_err(|error| violation(requirement, error))?;
    let entries = (first..)
        .zip(terms)
        .map(|(index, term)| entry(index, *term));
    let found = || {
        let positions: Vec<_> = read
            .iter()
            .map(|entry| entry.position.to_string())
            .collect();
        format!("entries {first} to {last} are {positions:?}, with wrong positions or contents")
    };
    ensure(
        read.iter().eq(&entries.collect::<Vec<_>>()),
        requirement,
        found,
    )?;
    let beyond = reader.entries(last + 1, last + 1, usize::MAX);
    let found = || format!("unexpected entry {} after the end of the log", last + 1);
    ensure(beyond.unwrap_or_default().is_empty(), requirement, found)
}

fn text(index: u64) -> String {
    format!("the state at {index} ").repeat(10_000)
}

fn save(files: &Arc<dyn SnapshotFiles>, index: u64, is_finished: bool) -> Result<(), Violation> {
    let sink = files.create(&base(index, 1));
    let mut sink = sink.map_err(|error| violation(WHOLE, error))?;
    let written = sink.write_all(text(index).as_bytes());
    written.map_err(|error| violation(WHOLE, error))?;
    if is_finished {
        sink.finish().map_err(|error| violation(WHOLE, error))
    } else {
        Ok(())
    }
}
