//! Tests of the repair of corruption on a running replica.

use std::io::{Cursor, ErrorKind, Read, Seek, SeekFrom};

use super::*;
use crate::error::StorageError;
use crate::storage::{LogReader, SnapshotFiles, SnapshotSink, SnapshotStream};

/// Reports a finding. Returns the log's new base and the index that the applier must persist.
fn report(engine: &mut Engine<Nothing>, finding: Finding) -> (Option<u64>, Option<u64>) {
    engine.step(START, EngineInput::Scrubbed(finding));
    let outputs = engine.take_outputs(START);
    let base = outputs.write.and_then(|work| work.write.base);
    let persist = outputs.apply.iter().find_map(|work| match work {
        ApplyWork::Persist(index) => Some(*index),
        _ => None,
    });
    (base.map(|base| base.position.index), persist)
}

fn corrupt_log(through: u64, snapshot: Option<u64>) -> Finding {
    Finding::CorruptLog { through, snapshot }
}

#[test]
fn corrupt_entries_are_compacted_only_after_a_snapshot_is_read_back() {
    let engine = &mut engine_of(Duration::from_secs(60), 20);
    assert_eq!(report(engine, corrupt_log(10, None)), (None, Some(10)));
    assert_eq!(log_begins_after(engine, START, 20), None);
    assert_eq!(report(engine, corrupt_log(10, None)).0, None);
    assert_eq!(report(engine, corrupt_log(10, Some(9))).0, None);
    assert_eq!(report(engine, corrupt_log(10, Some(20))), (Some(10), None));
    assert_eq!(report(engine, corrupt_log(10, None)), (None, None));
}

#[test]
fn corrupt_entries_are_compacted_only_after_the_durable_index_covers_them() {
    let engine = &mut engine_of(Duration::from_secs(60), 20);
    for (durable, expected) in [(9, (None, Some(10))), (10, (Some(10), None))] {
        let applied = Applied {
            index: 20,
            durable: Some(durable),
            ..Applied::default()
        };
        engine.step(START, EngineInput::Applied(applied));
        assert_eq!(report(engine, corrupt_log(10, None)), expected);
    }
}

#[test]
fn repair_waits_for_unapplied_entries() {
    let engine = &mut engine_of(Duration::from_secs(60), 20);
    assert_eq!(report(engine, corrupt_log(21, None)), (None, None));
}

#[test]
fn log_is_not_compacted_up_to_a_corrupt_snapshot() {
    for replacement in [12, 20] {
        let engine = &mut engine_of(Duration::from_secs(60), 20);
        log_begins_after(engine, START, 8);
        assert_eq!(log_begins_after(engine, START, 12), Some(8));
        let finding = Finding::CorruptSnapshot { index: 12 };
        assert_eq!(report(engine, finding), (None, Some(12)));
        assert_eq!(log_begins_after(engine, START, replacement), None);
    }
}

#[test]
fn repeated_snapshot_does_not_serve_as_its_own_fallback() {
    let engine = &mut engine_of(Duration::from_secs(60), 20);
    assert_eq!(log_begins_after(engine, START, 20), None);
    assert_eq!(log_begins_after(engine, START, 20), None);
}

/// A storage whose log is corrupt up to index 10, and which has a snapshot at index 20.
struct CorruptStorage {
    /// The error that reading the snapshot returns.
    snapshot_error: Option<ErrorKind>,
}

impl LogReader for CorruptStorage {
    fn entries(&self, _: u64, _: u64, _: usize) -> Result<Vec<Entry>, StorageError> {
        unreachable!("a scan only verifies the log")
    }
    fn verify(
        &self,
        _: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Option<(String, u64)>, StorageError> {
        Ok(Some(("bad batch".into(), 10)))
    }
}

impl SnapshotFiles for CorruptStorage {
    fn create(&self, _: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StorageError> {
        unreachable!("a scan creates no snapshot")
    }
    fn open(&self, _: LogId) -> Result<Box<dyn SnapshotStream>, StorageError> {
        Ok(match self.snapshot_error {
            Some(kind) => Box::new(FailingStream(kind)),
            None => Box::new(Cursor::new([0; 100])),
        })
    }
    fn positions(&self) -> Vec<LogId> {
        vec![LogId::new(20, 1)]
    }
    fn remove_up_to(&self, _: u64) -> Result<(), StorageError> {
        unreachable!("the only snapshot must be kept")
    }
}

struct FailingStream(ErrorKind);

impl Read for FailingStream {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(self.0.into())
    }
}

impl Seek for FailingStream {
    fn seek(&mut self, _: SeekFrom) -> io::Result<u64> {
        Err(self.0.into())
    }
}

#[test]
fn only_a_completely_read_snapshot_replaces_corrupt_entries() {
    let scan = |snapshot_error, is_durable, is_running| {
        let storage = Arc::new(CorruptStorage { snapshot_error });
        Scrubber::new(storage.clone(), storage, is_durable).scan(&mut |_| is_running)
    };
    assert_eq!(scan(None, false, true), Some(corrupt_log(10, Some(20))));
    let uncovered = Some(corrupt_log(10, None));
    assert_eq!(scan(None, false, false), uncovered);
    assert_eq!(scan(None, true, true), uncovered);
    assert_eq!(scan(Some(ErrorKind::Other), false, true), uncovered);
    let corrupt = Some(Finding::CorruptSnapshot { index: 20 });
    assert_eq!(scan(Some(ErrorKind::InvalidData), false, true), corrupt);
}
