//! Tests with files that lose their tail, or disappear while the log is open.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_core::{Restored, Write};

use super::crash::{files, history, log_with};
use super::disk::{Op, TestDisk};
use super::harness::*;
use crate::segment::ALIGNMENT;
use crate::{CorruptDirectory, Error, Wal};

type Fault = fn(&mut Vec<u8>, usize);

const TRUNCATE: Fault = |bytes, at| bytes.truncate(at);
const ZERO_TAIL: Fault = |bytes, at| bytes[at..].fill(0);

/// Applies `fault` to each file in turn, at every possible batch boundary and at an offset between
/// each pair of boundaries. The log must report corruption or recover one of the `allowed` states.
fn check_every_tail(disk: &TestDisk, fault: Fault, allowed: &[Restored]) {
    let mut rejected = 0;
    for path in files(disk) {
        let intact = disk.bytes(&path);
        // Beyond the last data, all offsets are equivalent.
        let used = intact.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let offsets = (0..intact.len().min(used + 2 * ALIGNMENT)).step_by(ALIGNMENT / 2);
        for at in offsets {
            let mut bytes = intact.clone();
            fault(&mut bytes, at);
            let image = disk.after_kill();
            image.set_bytes(&path, bytes);
            let location = || format!("{} from byte {at}", path.display());
            match open(&image) {
                Ok((_, found)) => assert!(allowed.contains(&found.restored), "{}", location()),
                Err(Error::Corrupt(_)) => rejected += 1,
                Err(other) => panic!("{}: {other}", location()),
            }
        }
    }
    assert!(rejected > 0);
}

/// Returns a log after `writes`, before the segment after the active one is prepared.
fn without_spare(writes: &[Write]) -> (Arc<TestDisk>, Wal) {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = open(&disk).expect("opens");
    for write in writes {
        wal.append(&[write]).expect("appends");
    }
    (disk, wal)
}

/// Calls `check` with a log after each prefix of the history, with and without a spare segment.
fn for_each_log(check: impl Fn(&TestDisk, &Wal, &[Write])) {
    let history = history();
    for count in 1..=history.len() {
        for build in [log_with, without_spare] {
            let (disk, wal) = build(&history[..count]);
            check(&disk, &wal, &history[..count]);
        }
    }
}

#[test]
fn truncation_loses_nothing_even_without_a_checkpoint() {
    for_each_log(|disk, _, writes| check_every_tail(disk, TRUNCATE, &[model(writes)]));
}

#[test]
fn zeroed_tail_loses_nothing_after_a_checkpoint() {
    for_each_log(|disk, wal, writes| {
        wal.checkpoint().expect("checkpoints");
        check_every_tail(&disk.after_power_cut(), ZERO_TAIL, &[model(writes)]);
    });
}

/// This is the window that `FORMAT.md` documents.
#[test]
fn zeroed_tail_can_lose_only_appends_since_the_checkpoint() {
    let writes = &history()[..5];
    let (disk, mut wal) = log_with(&writes[..3]);
    wal.checkpoint().expect("checkpoints");
    for write in &writes[3..] {
        wal.append(&[write]).expect("appends");
    }
    let allowed = [3, 4, 5].map(|count| model(&writes[..count]));
    check_every_tail(&disk, ZERO_TAIL, &allowed);
}

#[test]
fn checkpoint_syncs_only_the_manifest_and_only_after_an_append() {
    let (disk, wal) = log_with(&history());
    disk.take_ops();
    wal.checkpoint().expect("checkpoints");
    wal.checkpoint().expect("checkpoints");
    let ops = disk.take_ops();
    assert!(
        matches!(&ops[..], [Op::Write(..), Op::Sync(path)] if path.ends_with("manifest")),
        "{ops:?}"
    );
}

fn first_segment() -> PathBuf {
    Path::new(DIR).join("0000000000000001.wal")
}

#[test]
fn open_log_detects_lost_files() {
    let faults: [fn(&TestDisk); 3] = [
        |disk| disk.lose_file(&Path::new(DIR).join("manifest")),
        |disk| disk.lose_file(&first_segment()),
        |disk| disk.set_bytes(&first_segment(), Vec::new()),
    ];
    for fault in faults {
        let (disk, wal) = log_with(&[write(1, 1, 1)]);
        wal.check_files().expect("files should be intact");
        fault(&disk);
        assert!(matches!(wal.check_files(), Err(Error::Corrupt(_))));
    }
}

/// A repair must not erase a log whose hard state records a divergence, so an I/O error must not
/// hide the hard state.
#[test]
fn repair_sees_the_readable_hard_state_or_an_error() {
    let (disk, wal) = log_with(&[write(1, 3, 1)]);
    drop(wal);
    let read =
        |disk: &TestDisk| CorruptDirectory::read(disk, Path::new(DIR)).map(|dir| dir.hard_state);
    for path in files(&disk) {
        let image = disk.after_kill();
        image.fail_reads(&path);
        let found = read(&image);
        assert!(matches!(found, Err(Error::Io { .. })), "{path:?}: {found:?}");
    }
    disk.set_bytes(&first_segment(), disk.bytes(&first_segment())[..1024].to_vec());
    assert_eq!(read(&disk).expect("reads"), write(1, 3, 1).hard_state);
}
