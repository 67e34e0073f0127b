//! Tests of appending, restarting and reading.

use std::path::Path;
use std::sync::Arc;

use littleraft_core::{LogId, Restored, Write};

use super::disk::TestDisk;
use super::harness::*;
use crate::{Options, Wal};

#[test]
fn new_directory_is_empty_and_reopening_restores_writes() {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, recovered) = open(&disk).expect("opens");
    assert_eq!(recovered.identity, identity());
    assert_eq!(recovered.restored, Restored::default());
    let writes = [write(1, 3, 1), write(4, 2, 2), write(3, 1, 3), write_with_base(2, 1)];
    for write in &writes {
        wal.append(&[write]).expect("appends");
    }
    drop(wal);
    let (_wal, recovered) = open(&disk).expect("opens");
    assert_eq!(recovered.identity, identity());
    assert_eq!(recovered.restored, model(&writes));
    assert_eq!(recovered.torn, None);
}

/// A leader needs the last entry's timestamp, because timestamps must never decrease.
#[test]
fn last_entry_is_restored_even_if_it_exceeds_the_limit() {
    let disk = Arc::new(TestDisk::default());
    let options = Options { tail_bytes: 0, ..small() };
    let open = || Wal::open(disk.clone(), Path::new(DIR), options, &identity()).expect("opens");
    let (mut wal, _) = open();
    wal.append(&[&write(1, 3, 1)]).expect("appends");
    drop(wal);
    let (_wal, recovered) = open();
    let tail = &recovered.restored.tail;
    assert_eq!(tail[..], write(3, 1, 1).entries[..]);
}

#[test]
fn log_survives_many_segments_and_restarts() {
    let disk = Arc::new(TestDisk::default());
    let mut writes = Vec::new();
    for start in 0..30 {
        let (mut wal, recovered) = open(&disk).expect("opens");
        assert_eq!(recovered.restored.clone(), model(&writes));
        for step in 0..7 {
            let last = model(&writes).last;
            let write = match step {
                3 if last > 5 => write(last - 2, 4, start + 1),
                6 if last > 40 => {
                    let log = model(&writes).tail;
                    let at = log[log.len() / 2].position;
                    let mut base = write_with_base(at.index, at.term);
                    base.hard_state.current_term = start + 1;
                    base
                }
                _ => write(last + 1, 5, start + 1),
            };
            wal.append(&[&write]).expect("appends");
            writes.push(write);
            wal.maintenance().expect("maintains");
        }
        let expected = model(&writes);
        let first = expected.base.position.index + 1;
        let read = wal.reader().read(first, u64::MAX, usize::MAX).expect("reads");
        assert_eq!(read, expected.tail);
    }
}

/// The first membership of a replica is stored as a base that precedes the first entry.
#[test]
fn base_at_index_zero_survives_restarts_and_new_segments() {
    let disk = Arc::new(TestDisk::default());
    let mut other = write_with_base(0, 0);
    other.base.as_mut().unwrap().membership.version = 7;
    // A replica that crashes before it stores its cluster id may store another base later.
    let mut writes = vec![other, write_with_base(0, 0)];
    // Each write replaces the entries of the previous one, so that the oldest segments are dropped.
    writes.extend((1..60).map(|term| write(1, 3, term)));
    for (count, write) in (1..).zip(&writes) {
        let (mut wal, _) = open(&disk).expect("opens");
        wal.append(&[write]).expect("appends");
        if count % 2 == 0 {
            wal.checkpoint().expect("checkpoints");
        }
        wal.maintenance().expect("maintains");
        let (_wal, recovered) = open(&disk.after_power_cut()).expect("opens");
        assert_eq!(recovered.restored, model(&writes[..count]));
        assert_eq!(recovered.restored.base.position, LogId::default());
        assert_eq!(recovered.restored.base.membership.members.len(), 1);
    }
    let first = Path::new(DIR).join("0000000000000001.wal");
    assert!(!disk.paths().contains(&first), "the first segment should have been dropped");
}

#[test]
fn segments_are_zero_filled_only_for_small_batches() {
    let amplification = |payload_bytes: usize| {
        let disk = Arc::new(TestDisk::default());
        let options = Options { segment_bytes: 1 << 20, ..Options::default() };
        let (mut wal, _) =
            Wal::open(disk.clone(), Path::new(DIR), options, &identity()).expect("opens");
        let count = (8 << 20) / payload_bytes as u64;
        for index in 1..=count {
            let entries = [entry(index, 1, &vec![1; payload_bytes])].into();
            wal.append(&[&Write { entries, ..write(index, 1, 1) }]).expect("appends");
            wal.maintenance().expect("maintains");
        }
        disk.written() as f64 / f64::from(8 << 20)
    };
    let [small, large] = [8 << 10, 64 << 10].map(amplification);
    assert!(small > 2.0 && large < 1.3, "{small}, {large}");
}

#[test]
fn small_appends_share_their_place_in_the_index() {
    let disk = Arc::<TestDisk>::default();
    let open = || Wal::open(disk.clone(), DIR.as_ref(), Options::default(), &identity()).unwrap().0;
    let (mut wal, mut writes, mut next) = (open(), Vec::new(), 1);
    for batch in 1..=1000 {
        // A batch has up to two writes of up to three entries, and sometimes replaces the last ones.
        next -= if batch % 300 == 11 { 2 } else { 0 };
        let start = writes.len();
        for count in [batch % 4, batch % 5 % 3].into_iter().take(batch as usize % 3) {
            writes.push(write(next, count, 1 + (batch + 289) / 300));
            next += count;
        }
        wal.set_identity(&identity(), &writes[start..].iter().collect::<Vec<_>>()).unwrap();
    }
    let expected = model(&writes).tail;
    let check = |wal: Wal| {
        assert!(wal.shared.index.read().log.runs.len() < 10);
        assert_eq!(wal.reader().read(1, u64::MAX, usize::MAX).unwrap(), expected);
        assert_eq!(wal.reader().read(700, 702, usize::MAX).unwrap(), expected[699..702]);
    };
    check(wal);
    check(open());
}
