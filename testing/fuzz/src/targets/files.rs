//! Targets that corrupt the files in a data directory: the log, the manifest, the identity or a
//! snapshot.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arbtest::arbitrary::{Result, Unstructured};
use littleraft_core::{Codec, HardState, Identity, LogId, ReplicaId, Write};
use littleraft_sim::SimDisk;
use littleraft_wal::{OfflineWal, Options, SnapshotStore, Wal};

use crate::memory::within;
use crate::mutate::{mutate, number_at, put_checksum};
use crate::values::{base, entry_at, hard_state, membership};

const DIR: &str = "data";
const OPTIONS: Options = Options {
    segment_bytes: 1 << 10,
    tail_bytes: 1 << 20,
    leaves_room: false,
};
/// The size of the fields before a record's value. See `library/wal/FORMAT.md`.
const RECORD_PREFIX: usize = 20;
const MAX_AMPLIFICATION: usize = 32;
const SLACK_BYTES: usize = 4 << 20;

fn identity() -> Identity {
    Identity {
        cluster: 0xc1,
        replica: ReplicaId(2),
        directory_id: 0x1234_5678,
    }
}

pub fn run_log(u: &mut Unstructured<'_>) -> Result<()> {
    let disk = Arc::new(SimDisk::default());
    let last = write_log(u, &disk)?;
    if u.ratio(1, 4)? {
        recover_cluster(u, &disk, last)?;
    }
    let paths = disk.paths();
    let mut is_forged = false;
    for _ in 0..u.int_in_range(1..=2)? {
        let path = u.choose(&paths)?;
        let fix = u.ratio(3, 4)?;
        is_forged |= fix;
        disk.change(path, |bytes| damage(u, path, bytes, fix))?;
    }
    let bound = MAX_AMPLIFICATION * disk.used() as usize + SLACK_BYTES;
    within(bound, || {
        drop(OfflineWal::read(disk.clone(), Path::new(DIR), OPTIONS));
        use_log(&disk, is_forged);
    });
    Ok(())
}

/// Writes a short log that spans a few segments.
fn write_log(u: &mut Unstructured<'_>, disk: &Arc<SimDisk>) -> Result<LogId> {
    let opened = Wal::open(disk.clone(), Path::new(DIR), OPTIONS, &identity());
    let (mut wal, _) = opened.expect("opening an empty disk should succeed");
    let mut last = LogId::default();
    for _ in 0..u.int_in_range(0..=12)? {
        let mut entries = Vec::new();
        for _ in 0..u.int_in_range(0..=4)? {
            last = LogId::new(last.index + 1, last.term.max(1) + u.int_in_range(0..=1)?);
            let mut entry = entry_at(u, last)?;
            entry.checksum = crc32c::crc32c(&entry.payload);
            entries.push(entry);
        }
        let hard_state = HardState {
            current_term: last.term,
            ..hard_state(u)?
        };
        let write = Write {
            id: 0,
            hard_state,
            base: None,
            entries: entries.into(),
        };
        wal.append(&[&write]).expect("write should succeed");
        wal.maintenance().expect("write should succeed");
    }
    Ok(last)
}

/// Runs quorum-loss recovery, so that the log contains two cluster ids.
fn recover_cluster(u: &mut Unstructured<'_>, disk: &Arc<SimDisk>, last: LogId) -> Result<()> {
    let survivor = OfflineWal::read(disk.clone(), Path::new(DIR), OPTIONS);
    let survivor = survivor
        .expect("directory should be intact")
        .expect("directory should contain a replica");
    let next = LogId::new(last.index + 1, last.term + 1);
    let mut entry = entry_at(u, next)?;
    entry.checksum = crc32c::crc32c(&entry.payload);
    let write = Write {
        id: 0,
        hard_state: HardState {
            current_term: next.term,
            ..HardState::default()
        },
        base: None,
        entries: vec![entry].into(),
    };
    let recovered = Identity {
        cluster: 0xc2,
        ..identity()
    };
    let mut wal = survivor.open().expect("log should open");
    wal.set_identity(&recovered, &[&write])
        .expect("write should succeed");
    Ok(())
}

/// Opens the log, reads from it, appends to it and reopens it. If the first open succeeds, the
/// second open must succeed too, unless checksums were forged. With forged checksums, the second
/// open may detect corruption that the first open did not check for.
fn use_log(disk: &Arc<SimDisk>, is_forged: bool) {
    let open = || Wal::open(disk.clone(), Path::new(DIR), OPTIONS, &identity());
    let Ok((mut wal, recovered)) = open() else {
        return;
    };
    let base = recovered.restored.base.position;
    let read_from = base.index.saturating_add(1);
    drop(wal.reader().read(read_from, u64::MAX, 1 << 20));
    let hard_state = HardState {
        current_term: u64::MAX,
        ..HardState::default()
    };
    let write = Write {
        id: 0,
        hard_state,
        base: None,
        entries: [].into(),
    };
    if wal.append(&[&write]).is_err() {
        return;
    }
    drop(wal);
    match open() {
        Ok((_, again)) => assert_eq!(again.restored.hard_state, hard_state),
        Err(error) => assert!(
            is_forged,
            "the log opened once, but failed to reopen: {error}"
        ),
    }
}

fn damage(u: &mut Unstructured<'_>, path: &Path, bytes: &mut Vec<u8>, fix: bool) -> Result<()> {
    if is_segment(path) {
        // Most of a segment is zeros, so only mutate the used part.
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        let zeros = bytes.split_off(used);
        mutate(u, bytes)?;
        bytes.extend(zeros);
        if fix {
            fix_segment(bytes);
        }
        return Ok(());
    }
    mutate(u, bytes)?;
    if fix {
        // The manifest has a record in each of its two slots.
        bytes.chunks_mut(4096).for_each(fix_record);
    }
    Ok(())
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "wal")
}

/// Recomputes the checksum of the record at the start of `bytes`.
fn fix_record(bytes: &mut [u8]) {
    put_checksum(bytes, 12, 16..record_end(bytes));
}

fn record_end(bytes: &[u8]) -> usize {
    RECORD_PREFIX.saturating_add(number_at(bytes, 16) as usize)
}

/// Decodes the value of the record at the start of `bytes`, and stores it again if `change` returns
/// `Some`.
fn change_record<T: Codec>(
    bytes: &mut [u8],
    change: impl FnOnce(&mut T) -> Option<()>,
) -> Option<()> {
    let end = record_end(bytes);
    let space = bytes.get_mut(RECORD_PREFIX..end)?;
    let mut value = T::decode(&mut space.to_vec().into()).ok()?;
    change(&mut value)?;
    let encoded = value.to_bytes();
    space.get_mut(..encoded.len())?.copy_from_slice(&encoded);
    fix_record(bytes);
    Some(())
}

/// Recomputes every checksum in a segment, and chains each batch to its predecessor.
fn fix_segment(bytes: &mut [u8]) {
    const HEADER: usize = 96;
    type BatchHeader = (Identity, u64, (u64, u32), u32, u32);
    fix_record(bytes);
    let mut at = HEADER;
    let mut previous = None;
    while let Some((header, rest)) = bytes
        .get_mut(at..)
        .and_then(|batch| batch.split_at_mut_checked(HEADER))
    {
        let fixed = change_record(
            header,
            |(_, _, chain, length, checksum): &mut BatchHeader| {
                let body = rest.get(..*length as usize)?;
                chain.1 = previous.unwrap_or(chain.1);
                *checksum = crc32c::crc32c_append(chain.1, body);
                previous = Some(*checksum);
                at += (HEADER + body.len()).next_multiple_of(16);
                Some(())
            },
        );
        if fixed.is_none() {
            break;
        }
    }
}

pub fn run_snapshots(u: &mut Unstructured<'_>) -> Result<()> {
    let disk = Arc::new(SimDisk::default());
    let dir = Path::new("snapshots");
    let open = || SnapshotStore::open(disk.clone(), dir, 0x1234_5678);
    let store = open().expect("opening an empty disk should succeed");
    for index in 1..=u.int_in_range(1..=2)? {
        let mut base = base(u)?;
        base.position = LogId::new(index, 1);
        base.membership = membership(u)?;
        let mut writer = store.begin(&base).expect("write should succeed");
        let count = u.int_in_range(0..=200.min(u.len()))?;
        writer.write(u.bytes(count)?).expect("write should succeed");
        writer.finish().expect("write should succeed");
    }
    let paths: Vec<PathBuf> = disk.paths();
    let path = u.choose(&paths)?;
    let fix = u.ratio(3, 4)?;
    disk.change(path, |bytes| {
        mutate(u, bytes)?;
        if fix {
            fix_snapshot(bytes);
        }
        Ok(())
    })?;
    let bound = MAX_AMPLIFICATION * disk.used() as usize + SLACK_BYTES;
    within(bound, || {
        drop(open());
        read_snapshots(&store);
    });
    Ok(())
}

fn read_snapshots(store: &SnapshotStore) {
    drop(store.newest(LogId::default()));
    for position in store.list().expect("listing snapshots should succeed") {
        if let Ok(mut snapshot) = store.at(position) {
            let mut content = Vec::new();
            drop(snapshot.read_to_end(&mut content));
            drop(snapshot.chunk(0, usize::MAX));
            drop(snapshot.chunk(u64::MAX, 1));
        }
    }
}

fn fix_snapshot(bytes: &mut [u8]) {
    const TRAILER: usize = 48;
    fix_record(bytes);
    let start = record_end(bytes);
    let (rest, trailer) = bytes.split_at_mut(bytes.len().saturating_sub(TRAILER));
    change_record(trailer, |fields: &mut (usize, u32)| {
        let content = rest.get(start..)?;
        *fields = (content.len(), crc32c::crc32c(content));
        Some(())
    });
}
