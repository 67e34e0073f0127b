//! Group commit: persists all queued writes with a single append.

use littleraft_core::{Input, Message, Write};

use crate::error::StorageError;
use crate::storage::Storage;

/// A write, and the acknowledgement that may be sent to the leader once the write is durable.
#[derive(Debug)]
pub struct LogWork {
    /// The write.
    pub write: Write,
    /// The acknowledgement. Only followers have one.
    pub acknowledgement: Option<Box<Message>>,
}

/// Appends writes to the storage.
pub struct LogWriter {
    storage: Box<dyn Storage>,
    /// The writes that are not durable yet, in order. Only the acknowledgement of the latest write
    /// is kept, because Raft tolerates lost messages.
    unwritten: Vec<Write>,
    acknowledgement: Option<Box<Message>>,
    low: bool,
}

littleraft_core::impl_debug!(LogWriter);

/// The result of an append.
#[derive(Debug, Default)]
pub struct LogOutcome {
    /// The number of the last durable write.
    pub flushed: Option<u64>,
    /// The acknowledgement to send immediately, without waiting for the Raft core to process the
    /// sync.
    pub acknowledgement: Option<Box<Message>>,
    /// Whether disk space is available, or `None` if that has not changed.
    pub has_disk_space: Option<bool>,
    /// Whether the storage is full or nearly full, so that the writer should run again later even
    /// without new writes.
    pub retry: bool,
}

impl LogOutcome {
    /// Passes the outcome to the Raft core as inputs.
    pub fn for_each_input(&self, mut step: impl FnMut(Input)) {
        // Report the disk space before the completed write. If this write filled the disk, that
        // order ensures that a proposal submitted after the write has completed is rejected.
        if let Some(has_disk_space) = self.has_disk_space {
            step(Input::HasDiskSpace(has_disk_space));
        }
        if let Some(write) = self.flushed {
            step(Input::Synced(write));
        }
    }
}

impl LogWriter {
    /// Creates a writer for a storage that has been opened.
    pub fn new(storage: Box<dyn Storage>) -> Self {
        Self {
            storage,
            unwritten: Vec::new(),
            acknowledgement: None,
            low: false,
        }
    }

    /// Persists the given writes, after any writes that an earlier call could not persist. The
    /// outcome describes only this call.
    ///
    /// # Errors
    ///
    /// Fails if a write or fsync failed. The replica must then stop, and the writer must not be
    /// used again. A full disk is not an error: the next call retries the remaining writes.
    pub fn run(
        &mut self,
        works: impl IntoIterator<Item = LogWork>,
    ) -> Result<LogOutcome, StorageError> {
        for work in works {
            self.unwritten.push(work.write);
            self.acknowledgement = work.acknowledgement.or(self.acknowledgement.take());
        }
        match self.storage.append(&self.unwritten) {
            Ok(space) => {
                let last = self.unwritten.last().map(|write| write.number);
                self.unwritten.clear();
                Ok(self.report(last, space.low))
            }
            Err(StorageError::NoSpace(_)) => {
                let last = self.append_prefix()?;
                Ok(self.report(last, true))
            }
            Err(fatal) => Err(fatal),
        }
    }

    /// Persists the oldest writes that fit, and returns the number of the last one. A burst may
    /// only fit once its first entries have been compacted.
    fn append_prefix(&mut self) -> Result<Option<u64>, StorageError> {
        let mut count = self.unwritten.len() / 2;
        while count > 0 {
            match self.storage.append(&self.unwritten[..count]) {
                Ok(_) => break,
                Err(StorageError::NoSpace(_)) => count /= 2,
                Err(fatal) => return Err(fatal),
            }
        }
        let last = self.unwritten.drain(..count).next_back();
        Ok(last.map(|write| write.number))
    }

    /// Runs the storage's periodic maintenance.
    ///
    /// # Errors
    ///
    /// See [`run`](Self::run).
    pub fn maintain(&mut self) -> Result<(), StorageError> {
        self.storage.maintain()
    }

    fn report(&mut self, flushed: Option<u64>, low: bool) -> LogOutcome {
        let changed = std::mem::replace(&mut self.low, low) != low;
        LogOutcome {
            flushed,
            acknowledgement: self.acknowledgement.take_if(|_| self.unwritten.is_empty()),
            has_disk_space: changed.then_some(!low),
            retry: low,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::{Arc, Mutex};

    use littleraft_core::HardState;

    use super::*;
    use crate::storage::{Identity, LogReader, Opened, SnapshotFiles, Space};

    /// A storage that can simulate a full disk.
    #[derive(Clone, Default)]
    struct FillableStorage {
        full: Arc<AtomicBool>,
        written: Arc<Mutex<Vec<u64>>>,
    }

    impl Storage for FillableStorage {
        fn open(&mut self, _: &Identity) -> Result<Opened, StorageError> {
            Err(StorageError::fatal("never opened"))
        }
        fn set_identity(&mut self, _: &Identity) -> Result<(), StorageError> {
            unreachable!("the test only appends")
        }
        fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
            if self.full.load(Ordering::SeqCst) {
                return Err(StorageError::no_space("simulated full disk"));
            }
            if writes.len() > 3 {
                return Err(StorageError::no_space("simulated small disk"));
            }
            let mut written = self.written.lock().expect("mutex should not be poisoned");
            written.extend(writes.iter().map(|write| write.number));
            Ok(Space { low: false })
        }
        fn reader(&self) -> Arc<dyn LogReader> {
            unreachable!("the test only writes")
        }
        fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
            unreachable!("the test only writes")
        }
    }

    fn write(number: u64) -> LogWork {
        let write = Write {
            number,
            hard_state: HardState::default(),
            base: None,
            entries: [].into(),
        };
        LogWork {
            write,
            acknowledgement: Some(crate::tests::heartbeat().into()),
        }
    }

    #[test]
    fn burst_is_written_in_parts_and_acknowledged_after_the_last() {
        let mut log = LogWriter::new(Box::new(FillableStorage::default()));
        let outcome = log.run((1..=4).map(write)).expect("a part should fit");
        assert_eq!((outcome.flushed, outcome.acknowledgement), (Some(2), None));
        assert!(outcome.retry);
        let outcome = log.run([]).expect("the rest should fit");
        assert_eq!(outcome.flushed, Some(4));
        assert!(outcome.acknowledgement.is_some());
    }

    /// Unlike a failed write, a write that was rejected for lack of space leaves nothing on disk,
    /// so it is safe to retry.
    #[test]
    fn writes_to_a_full_disk_are_retried_in_order() {
        let disk = FillableStorage::default();
        let mut log = LogWriter::new(Box::new(disk.clone()));
        disk.full.store(true, Ordering::SeqCst);
        for number in [1, 2] {
            let outcome = log
                .run([write(number)])
                .expect("a full disk should not be an error");
            assert!(outcome.retry);
            assert_eq!(outcome.flushed, None);
            assert_eq!(outcome.acknowledgement, None, "nothing is durable yet");
        }
        disk.full.store(false, Ordering::SeqCst);
        let outcome = log.run([write(3)]).expect("append should succeed");
        assert!(!outcome.retry && outcome.acknowledgement.is_some());
        let mut inputs = Vec::new();
        outcome.for_each_input(|input| inputs.push(input));
        assert_eq!(inputs, [Input::HasDiskSpace(true), Input::Synced(3)]);
        log.run([write(4)]).expect("append should succeed");
        assert_eq!(
            *disk.written.lock().expect("mutex should not be poisoned"),
            [1, 2, 3, 4]
        );
    }
}
