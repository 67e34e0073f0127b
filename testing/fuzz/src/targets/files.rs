//! Targets that corrupt the files in a data directory: the log, the manifest, the identity, the
//! recovery plan or a snapshot.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arbtest::arbitrary::{Result, Unstructured};
use littleraft_core::{HardState, Identity, LogId, ReplicaId, Write};
use littleraft_sim::SimDisk;
use littleraft_wal::{OfflineWal, Options, Rewrite, SnapshotStore, Wal};

use crate::memory::within;
use crate::mutate::{mutate, number_at, put_checksum};
use crate::values::{base, entry_at, hard_state, membership};

const DIR: &str = "data";
const OPTIONS: Options = Options {
    segment_bytes: 1 << 10,
    tail_bytes: 1 << 20,
};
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
            term: last.term,
            ..hard_state(u)?
        };
        let write = Write {
            number: 0,
            hard_state,
            base: None,
            entries: entries.into(),
        };
        wal.append(&[&write]).expect("write should succeed");
        wal.maintenance().expect("write should succeed");
    }
    Ok(last)
}

/// Runs quorum-loss recovery, so that the directory has a completed plan.
fn recover_cluster(u: &mut Unstructured<'_>, disk: &Arc<SimDisk>, last: LogId) -> Result<()> {
    let survivor = OfflineWal::read(disk.clone(), Path::new(DIR), OPTIONS);
    let survivor = survivor
        .expect("directory should be intact")
        .expect("directory should contain a replica");
    let next = LogId::new(last.index + 1, last.term + 1);
    let mut entry = entry_at(u, next)?;
    entry.checksum = crc32c::crc32c(&entry.payload);
    let write = Write {
        number: 0,
        hard_state: HardState {
            term: next.term,
            ..HardState::default()
        },
        base: None,
        entries: vec![entry].into(),
    };
    let rewrite = Rewrite {
        cluster: 0xc2,
        write,
    };
    survivor.rewrite(rewrite).expect("write should succeed");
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
        term: u64::MAX,
        ..HardState::default()
    };
    let write = Write {
        number: 0,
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
        // The identity file, the recovery plan and both manifest slots start with a magic number, a
        // version and a checksum of the remaining bytes.
        let whole = 16..bytes.len();
        match path.file_name().and_then(|name| name.to_str()) {
            Some("manifest") => [0, 4096]
                .into_iter()
                .for_each(|slot| put_checksum(bytes, slot + 12, slot + 16..slot + 48)),
            _ => put_checksum(bytes, 12, whole),
        }
    }
    Ok(())
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

/// Recomputes every checksum in a segment, and chains each batch to its predecessor.
fn fix_segment(bytes: &mut [u8]) {
    const HEADER: usize = 64;
    const BATCH_HEADER: usize = 40;
    put_checksum(bytes, 12, 16..HEADER);
    let mut at = HEADER;
    let mut previous = number_at(bytes, 40);
    while bytes.len() >= at + BATCH_HEADER && bytes[at..at + 4] == *b"RLTB" {
        let length = number_at(bytes, at + 24) as usize;
        let body = at + BATCH_HEADER..at.saturating_add(BATCH_HEADER).saturating_add(length);
        put_checksum(bytes, at + 28, body.clone());
        bytes[at + 32..at + 36].copy_from_slice(&previous.to_le_bytes());
        put_checksum(bytes, at + 4, at + 8..at + BATCH_HEADER);
        previous = number_at(bytes, at + 4);
        at = body.end.saturating_add(7) / 8 * 8;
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
    const HEADER: usize = 20;
    const TRAILER: usize = 20;
    let base = HEADER.saturating_add(number_at(bytes, 12) as usize);
    put_checksum(bytes, 16, HEADER..base);
    let Some(trailer) = bytes.len().checked_sub(TRAILER) else {
        return;
    };
    if base <= trailer {
        let content = (trailer - base) as u64;
        bytes[trailer + 4..trailer + 12].copy_from_slice(&content.to_le_bytes());
        put_checksum(bytes, trailer + 12, base..trailer);
    }
    put_checksum(bytes, trailer + 16, trailer..trailer + 16);
}
