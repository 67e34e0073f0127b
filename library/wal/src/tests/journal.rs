//! The rules of a journal, one at a time. `littleraft-groups` combines them under random faults.

use std::future::ready;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use littleraft_core::Write;
use minicbor::{Decode, Encode};

use super::disk::{Op, TestDisk};
use super::harness::{entry, identity, write};
use crate::manifest::SegmentList;
use crate::record::Record;
use crate::segment::{HEADER_BYTES, segment_name};
use crate::{Disk, Error, Journal, MarkedLog, Options, StoredJournal, Wal};

const JOURNAL: &str = "journal";
const TRIM_BYTES: usize = 16 << 10;

fn create_journal(disk: &Arc<TestDisk>, id: u64) -> Arc<Journal> {
    Journal::create(disk.clone(), JOURNAL.as_ref(), id, TRIM_BYTES).unwrap()
}

fn options() -> Options {
    Options { first_segment_bytes: 256 << 10, ..Options::default() }
}

fn open(disk: &Arc<TestDisk>, dir: &str) -> Result<Wal, Error> {
    Ok(Wal::open(disk.clone(), dir.as_ref(), options(), &identity())?.0)
}

fn resume(disk: &Arc<TestDisk>, logs: &[&str]) -> Arc<Journal> {
    let logs = logs.iter().map(PathBuf::from).collect();
    Journal::resume(disk.clone(), JOURNAL.as_ref(), logs, 1000, TRIM_BYTES).unwrap().unwrap()
}

fn open_in(disk: &Arc<TestDisk>, dir: &str, journal: &Arc<Journal>) -> Result<Wal, Error> {
    Ok(journal.open_log(disk.clone(), dir.as_ref(), options(), &identity())?.0)
}

fn join(disk: &Arc<TestDisk>, dir: &str, journal: &Arc<Journal>) -> Wal {
    let mut wal = open(disk, dir).unwrap();
    wal.join_journal(journal.clone()).unwrap();
    wal
}

/// Returns a disk with a journal, and the log `a` in it.
fn joined() -> (Arc<TestDisk>, Arc<Journal>, Wal) {
    let disk = Arc::<TestDisk>::default();
    let journal = create_journal(&disk, 1);
    let wal = join(&disk, "a", &journal);
    (disk, journal, wal)
}

fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Appends a write, and calls `meanwhile` if that waits for the journal.
fn append_with(wal: &mut Wal, write: &Write, meanwhile: impl FnOnce()) -> Result<(), Error> {
    let writes = [write];
    let mut append = pin!(wal.append_shared(&writes, ready(())));
    if let Poll::Ready(result) = poll(append.as_mut()) {
        return result.map(drop);
    }
    meanwhile();
    let Poll::Ready(result) = poll(append) else { panic!("the append should have ended") };
    result.map(drop)
}

fn append(wal: &mut Wal, journal: &Journal, indexes: impl IntoIterator<Item = u64>) {
    for index in indexes {
        append_with(wal, &write(index, 1, 1), || journal.append().unwrap()).unwrap();
    }
}

fn trim(journal: &Journal) {
    journal.trim().unwrap();
    journal.append().unwrap();
}

fn marked<'a>(disk: &'a Arc<TestDisk>, dir: &'a str) -> MarkedLog<'a> {
    MarkedLog::open(&**disk, dir.as_ref()).unwrap().expect("log should have a mark")
}

fn replay(disk: &Arc<TestDisk>, dir: &str) {
    let journal = StoredJournal::read(disk.clone(), JOURNAL.as_ref()).unwrap().unwrap();
    marked(disk, dir).replay(&journal).unwrap();
}

fn count(wal: &Wal) -> usize {
    wal.reader().read(1, u64::MAX, usize::MAX).unwrap().len()
}

/// Returns the number of entries after a power failure, a replay and another power failure.
fn survivors(disk: &TestDisk, dir: &str) -> usize {
    let disk = disk.after_power_cut();
    replay(&disk, dir);
    count(&open(&disk.after_power_cut(), dir).unwrap())
}

fn take_syncs(disk: &TestDisk) -> Vec<PathBuf> {
    let path = |op| if let Op::Sync(path) = op { Some(path) } else { None };
    disk.take_ops().into_iter().filter_map(path).collect()
}

fn segment(dir: &str) -> PathBuf {
    Path::new(dir).join(segment_name(1))
}

/// Zeroes the last batch of a segment, which then looks like a shorter log.
fn lose_last_batch(disk: &TestDisk, path: &Path) {
    let mut bytes = disk.bytes(path);
    let last = bytes.windows(8).rposition(|window| window == b"LRBATCH\n").unwrap();
    assert!(last > HEADER_BYTES);
    bytes[last..].fill(0);
    disk.set_bytes(path, bytes);
}

#[test]
fn one_sync_covers_the_appends_of_all_logs() {
    let (disk, journal, mut first) = joined();
    let mut second = join(&disk, "b", &journal);
    disk.take_ops();
    let both = || append(&mut second, &journal, [1]);
    append_with(&mut first, &write(1, 3, 1), both).unwrap();
    assert_eq!(take_syncs(&disk), [segment(JOURNAL)]);
    assert_eq!((count(&first), count(&second)), (3, 1));
    assert_eq!(["a", "b"].map(|dir| survivors(&disk, dir)), [3, 1]);
}

#[test]
fn log_does_not_open_without_its_copies() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=2);
    assert!(matches!(open(&disk.after_power_cut(), "a"), Err(Error::NeedsJournal { .. })));
    for slot in [0, 4096] {
        let disk = disk.after_power_cut();
        let mut manifest = disk.bytes("a/manifest".as_ref());
        manifest[slot + 24] ^= 1;
        disk.set_bytes("a/manifest".as_ref(), manifest);
        assert!(matches!(open(&disk, "a"), Err(Error::NeedsJournal { .. })), "slot at {slot}");
    }
}

#[test]
fn release_without_journals_reads_a_log_only_after_it_has_left() {
    #[derive(Encode, Decode)]
    struct OldSlot(#[n(0)] u64, #[n(1)] u64, #[n(2)] SegmentList);
    impl Record for OldSlot {
        const KIND: &[u8; 8] = b"LRMANIF\n";
    }
    let read_slots = |disk: &TestDisk| {
        let manifest = disk.after_power_cut().bytes("a/manifest".as_ref());
        [0, 4096].map(|at| OldSlot::read(&manifest[at..], "manifest".as_ref(), 0))
    };

    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=2);
    for slot in read_slots(&disk) {
        assert!(matches!(slot, Err(Error::UnknownFormat { .. })));
    }
    let crashed = disk.after_power_cut();
    replay(&crashed, "a");
    wal.leave_journal().unwrap();
    for disk in [disk, crashed] {
        assert!(read_slots(&disk).iter().all(Result::is_ok));
        assert_eq!(count(&open(&disk.after_power_cut(), "a").unwrap()), 2);
    }
}

#[test]
fn large_batch_goes_to_its_segment_after_the_earlier_ones() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=2);
    let large = Write { entries: [entry(3, 1, &[7; 40_000])].into(), ..write(3, 0, 1) };
    append_with(&mut wal, &large, || panic!("the batch should not wait")).unwrap();
    append(&mut wal, &journal, 4..=5);
    assert_eq!(count(&wal), 5);
    assert_eq!(survivors(&disk, "a"), 5);
}

#[test]
fn trim_drops_only_the_copies_that_the_segments_have() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=2);
    // While the second log is being synced, the first one appends again.
    let mut second = join(&disk, "b", &journal);
    append(&mut second, &journal, [1]);
    let (shared, (sender, kept)) = (journal.clone(), std::sync::mpsc::channel());
    disk.before_next_sync_of(&segment("b"), move || {
        append(&mut wal, &shared, [3]);
        sender.send(wal).unwrap();
    });
    trim(&journal);
    assert_eq!(count(&kept.try_recv().unwrap()), 3);
    assert_eq!(["a", "b"].map(|dir| survivors(&disk, dir)), [3, 1]);
}

#[test]
fn journal_with_few_logs_is_trimmed_early() {
    let disk = Arc::<TestDisk>::default();
    let journal = Journal::create(disk.clone(), JOURNAL.as_ref(), 1, 64 << 20).unwrap();
    let mut wal = join(&disk, "a", &journal);
    append(&mut wal, &journal, 1..=100);
    assert!(!journal.is_trim_due());
    append(&mut wal, &journal, 101..=4000);
    assert!(journal.is_trim_due());
}

#[test]
fn only_a_journal_in_use_needs_maintenance() {
    let disk = Arc::<TestDisk>::default();
    let journal = Journal::create(disk.clone(), JOURNAL.as_ref(), 1, 64 << 20).unwrap();
    let in_use = || pin!(journal.in_use()).poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(in_use(), Poll::Pending);
    let mut wal = join(&disk, "a", &journal);
    assert_eq!(in_use(), Poll::Ready(true));
    append(&mut wal, &journal, [1]);
    wal.leave_journal().unwrap();
    assert_eq!(in_use(), Poll::Ready(true), "the last append should be maintained");
    journal.maintain().unwrap();
    assert_eq!(in_use(), Poll::Pending);
    journal.close();
    assert_eq!(in_use(), Poll::Ready(false));
}

#[test]
fn size_of_the_journal_is_bounded() {
    let (disk, journal, mut wal) = joined();
    let journal_bytes = || {
        let paths = disk.paths().into_iter().filter(|path| path.starts_with(JOURNAL));
        paths.map(|path| disk.bytes(&path).len()).sum::<usize>()
    };
    append(&mut wal, &journal, 1..=500);
    let full = journal_bytes();
    append(&mut wal, &journal, 501..=600);
    assert!(journal.is_trim_due() && journal_bytes() == full, "the log should sync by itself");
    assert_eq!(survivors(&disk, "a"), 600);

    trim(&journal);
    journal.maintain().unwrap();
    assert!(!journal.is_trim_due() && journal_bytes() < full / 2);
    disk.take_ops();
    append(&mut wal, &journal, [601]);
    assert!(take_syncs(&disk).iter().all(|path| path.starts_with(JOURNAL)));
}

#[test]
fn loss_after_a_trim_or_a_replay_is_not_a_torn_write() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    let replayed = disk.after_power_cut();
    trim(&journal);
    for disk in [replayed, disk.after_power_cut()] {
        replay(&disk, "a");
        lose_last_batch(&disk, &segment("a"));
        assert!(matches!(open(&disk, "a"), Err(Error::Corrupt(_))));
    }
}

#[test]
fn loss_of_the_last_copies_is_detected_after_maintenance() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    journal.maintain().unwrap();
    let disk = disk.after_power_cut();
    lose_last_batch(&disk, &segment(JOURNAL));
    assert!(matches!(StoredJournal::read(disk, JOURNAL.as_ref()), Err(Error::Corrupt(_))));
}

#[test]
fn checkpoint_of_a_log_in_a_journal_needs_no_sync() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    disk.take_ops();
    wal.checkpoint().unwrap();
    assert_eq!(disk.take_ops(), []);
}

#[test]
fn copies_are_not_replayed_into_a_later_log() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    wal.leave_journal().unwrap();
    drop(wal);
    disk.remove_dir("a".as_ref()).unwrap();
    let mut wal = join(&disk, "a", &journal);
    append(&mut wal, &journal, [1]);
    assert_eq!(survivors(&disk, "a"), 1);
}

#[test]
fn logs_sync_their_segments_if_the_journal_fails() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, [1]);
    append_with(&mut wal, &write(2, 1, 1), || {
        disk.fail_op(1, ErrorKind::Other);
        journal.append().unwrap_err();
        journal.close();
    })
    .unwrap();
    assert_eq!(survivors(&disk, "a"), 2);
    append_with(&mut wal, &write(3, 1, 1), || panic!("the batch should not wait")).unwrap();
    assert_eq!(survivors(&disk, "a"), 3);
}

#[test]
fn deleted_journal_fails() {
    let (disk, journal, _wal) = joined();
    disk.lose_file(&segment(JOURNAL));
    assert!(matches!(journal.maintain(), Err(Error::Corrupt(_))));
}

#[test]
fn journal_completes_a_log_whose_sync_has_failed() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    disk.fail_op(1, ErrorKind::Other);
    journal.trim().unwrap_err();
    journal.append().unwrap();
    assert!(matches!(wal.append(&[]), Err(Error::Closed { .. })));
    drop(wal);
    assert_eq!(survivors(&disk, "a"), 3);

    journal.release("a".as_ref()).unwrap();
    assert_eq!(count(&open(&disk.after_power_cut(), "a").unwrap()), 3);
}

#[test]
fn removed_log_does_not_prevent_a_trim() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    drop(wal);
    journal.discard("a".as_ref());
    disk.fail_op(0, ErrorKind::Other);
    journal.trim().unwrap();
}

#[test]
fn log_is_corrupt_until_its_lost_journal_returns() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    let disk = disk.after_power_cut();
    let other = Journal::create(disk.clone(), "other".as_ref(), 2, TRIM_BYTES).unwrap();
    other.close();
    let stored = StoredJournal::read(disk.clone(), "other".as_ref()).unwrap().unwrap();
    marked(&disk, "a").replay(&stored).unwrap();
    other.release("a".as_ref()).unwrap();
    assert!(matches!(open(&disk, "a"), Err(Error::Corrupt(_))));
    assert_eq!(survivors(&disk, "a"), 3);
}

#[test]
fn log_stays_in_its_journal_after_a_crash() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=2);
    trim(&journal);
    append(&mut wal, &journal, 3..=4);
    let disk = disk.after_power_cut();
    let journal = resume(&disk, &["a"]);
    disk.take_ops();
    let mut wal = open_in(&disk, "a", &journal).unwrap();
    append(&mut wal, &journal, [5]);
    assert!(wal.is_in_journal() && !take_syncs(&disk).contains(&segment("a")));
    assert_eq!((count(&wal), survivors(&disk, "a")), (5, 5));
    trim(&journal);
    assert_eq!(survivors(&disk, "a"), 5);
}

#[test]
fn trim_after_a_crash_completes_the_logs_that_are_not_open() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    let disk = disk.after_power_cut();
    trim(&resume(&disk, &["a"]));
    assert_eq!(count(&open(&disk.after_power_cut(), "a").unwrap()), 3);
}

#[test]
fn log_that_was_missing_after_a_crash_is_corrupt() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    let _other = join(&disk, "b", &journal);
    let disk = disk.after_power_cut();
    let journal = resume(&disk, &["b"]);
    trim(&journal);
    assert!(matches!(open_in(&disk, "a", &journal), Err(Error::Corrupt(_))));
    journal.close();
    replay(&disk, "a");
    assert!(matches!(open(&disk, "a"), Err(Error::Corrupt(_))));
}

#[test]
fn copies_from_before_a_crash_are_not_replayed_into_a_later_log() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    let disk = disk.after_power_cut();
    let journal = resume(&disk, &["a"]);
    let mut later = [join(&disk, "b", &journal), join(&disk, "c", &journal)];
    later.iter_mut().for_each(|wal| append(wal, &journal, [1]));
    assert_eq!(["a", "b", "c"].map(|dir| survivors(&disk, dir)), [3, 1, 1]);
}

#[test]
fn journal_without_space_is_not_resumed() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    let disk = disk.after_power_cut();
    disk.report_free_bytes(0);
    let resumed = Journal::resume(disk, JOURNAL.as_ref(), vec!["a".into()], 1000, TRIM_BYTES);
    assert!(resumed.unwrap().is_none(), "only a replay frees its space in any case");
}

#[test]
fn closed_journal_replays_no_log() {
    let (disk, journal, mut wal) = joined();
    append(&mut wal, &journal, 1..=3);
    let disk = disk.after_power_cut();
    let journal = resume(&disk, &["a"]);
    journal.close();
    disk.take_ops();
    journal.trim().unwrap();
    assert_eq!(disk.take_ops(), []);
}

#[test]
fn journal_whose_manifest_has_lost_a_segment_is_corrupt() {
    let (disk, journal, mut wal) = joined();
    let second = Path::new(JOURNAL).join(segment_name(2));
    let mut indexes = 1..;
    while !disk.paths().contains(&second) {
        append(&mut wal, &journal, indexes.next());
    }
    append(&mut wal, &journal, indexes.take(20));
    let disk = disk.after_power_cut();
    let mut manifest = disk.bytes("journal/manifest".as_ref());
    manifest[4096 + 24] ^= 1;
    disk.set_bytes("journal/manifest".as_ref(), manifest);
    assert!(matches!(StoredJournal::read(disk, JOURNAL.as_ref()), Err(Error::Corrupt(_))));
}

#[test]
fn journal_completes_a_resumed_log_whose_sync_has_failed() {
    let (disk, journal, mut wal) = joined();
    // The copies cover several pages of the cache.
    append(&mut wal, &journal, 1..=60);
    let disk = disk.after_power_cut();
    let journal = resume(&disk, &["a"]);
    let wal = open_in(&disk, "a", &journal).unwrap();
    disk.take_ops();
    disk.fail_op(1, ErrorKind::Other);
    journal.trim().unwrap_err();
    drop(wal);
    journal.release("a".as_ref()).unwrap();
    assert_eq!(count(&open(&disk.after_power_cut(), "a").unwrap()), 60);
}
