//! The conformance check for a storage.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::{
    Entry, EntryKind, HardState, LogId, Member, Membership, ReplicaId, SnapshotMeta, Vote, Write,
};
use littleraft_engine::error::StorageError;
use littleraft_engine::storage::{Identity, Opened, SnapshotFiles, Storage};

use super::{Violation, ensure, violation};

const OPENS: &str = "a storage opens empty the first time, and with its data afterward";
const BELONGS: &str = "a storage keeps its identity, and rejects other replicas and clusters";
const COUNTS: &str = "`Identity::incarnation` increases durably with each start";
const DURABLE: &str = "writes survive a restart once `append` has returned";
const ORDER: &str =
    "writes are applied in order, and new entries replace the log from their first index";
const READS: &str = "`entries` returns as many entries from `first` as fit, and at least one";
const BASE: &str =
    "the log starts after its base, and keeps later entries if it contained the base entry";
const WHOLE: &str = "a snapshot is visible only once it is finished, and is intact";
const KEEPS: &str =
    "only the two newest snapshots are kept, and `remove_to` removes those up to an index";

/// Checks that a storage persists its data, and that it cannot be opened with the identity of a
/// different replica or cluster.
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
        incarnation: 0,
        number: 0,
    };
    let (storage, opened) = at.start()?;
    let is_empty = opened.restored.tail.is_empty() && opened.snapshots.is_empty();
    ensure(is_empty, OPENS, || "the new storage was not empty".into())?;
    drop(storage);
    at.refuses()?;
    at.remembers()?;
    at.begins_later()?;
    at.keeps_snapshots()
}

struct StorageCheck<'a> {
    open: Box<dyn FnMut() -> Box<dyn Storage> + 'a>,
    incarnation: u64,
    number: u64,
}

fn bootstrap() -> Identity {
    Identity {
        cluster: 7,
        replica: ReplicaId(1),
        directory_id: 9,
        initial_members: vec![Member::voter(1, "here")],
        incarnation: 0,
    }
}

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
    SnapshotMeta {
        position: LogId::new(index, term),
        membership: Membership::initial([Member::voter(1, "here")]),
        terms: vec![LogId::new(index, term)],
    }
}

impl StorageCheck<'_> {
    /// Opens the storage as the same replica, but passes a new directory id, which the storage must
    /// ignore.
    fn start(&mut self) -> Result<(Box<dyn Storage>, Opened), Violation> {
        let mut storage = (self.open)();
        let bootstrap = Identity {
            directory_id: 9 + self.incarnation,
            ..bootstrap()
        };
        let opened = storage
            .open(&bootstrap)
            .map_err(|error| violation(OPENS, error))?;
        let identity = &opened.identity;
        let is_ours = (identity.cluster, identity.replica, identity.directory_id);
        let found = || format!("the identity is {identity:?}");
        ensure(is_ours == (7, ReplicaId(1), 9), BELONGS, found)?;
        let (before, incarnation) = (self.incarnation, identity.incarnation);
        let found = || format!("the value was {before} and is now {incarnation}");
        ensure(incarnation > before, COUNTS, found)?;
        self.incarnation = incarnation;
        Ok((storage, opened))
    }

    fn refuses(&mut self) -> Result<(), Violation> {
        let others = [
            Identity {
                cluster: 8,
                ..bootstrap()
            },
            Identity {
                replica: ReplicaId(2),
                ..bootstrap()
            },
        ];
        for other in others {
            let mut storage = (self.open)();
            let found = || format!("the storage opened for {other:?}");
            ensure(storage.open(&other).is_err(), BELONGS, found)?;
        }
        self.start().map(drop)
    }

    fn write(&mut self, term: u64, base: Option<SnapshotMeta>, entries: Vec<Entry>) -> Write {
        self.number += 1;
        let committed = base.as_ref().map_or(0, |base| base.position.index);
        Write {
            number: self.number,
            hard_state: HardState {
                term,
                vote: Some(Vote::new(ReplicaId(1), 7)),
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
            (state.term, state.vote) == (3, Some(Vote::new(ReplicaId(1), 7))),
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
                "after `remove_to(13)`, the snapshots are {:?}",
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
