//! Group commit: all writes that have queued up become durable with one append.

use little_raft_core::{Input, Message, Write};

use crate::error::StorageError;
use crate::storage::Storage;

/// A write, and the reply to the leader that may leave once it is durable (rule 1).
#[derive(Debug)]
pub struct LogWork {
    /// The write.
    pub write: Write,
    /// The reply. Only a follower has one.
    pub acknowledgement: Option<Box<Message>>,
}

/// Owns the storage's appending end.
pub struct LogWriter {
    storage: Box<dyn Storage>,
    /// The writes that are not durable yet, in order, and the newest reply to them. The earlier ones may be lost, like any message.
    unwritten: Vec<Write>,
    acknowledgement: Option<Box<Message>>,
    low: bool,
}

/// The result of an append.
#[derive(Debug, Default)]
pub struct LogOutcome {
    /// The last write that is durable now.
    pub flushed: Option<u64>,
    /// Send this at once. The leader waits for it, and the algorithm need not see the flush first.
    pub acknowledgement: Option<Box<Message>>,
    /// Whether there is room, if that has changed.
    pub has_disk_space: Option<bool>,
    /// Whether to run again after a while, also with nothing new: the storage is full, or nearly so.
    pub retry: bool,
}

impl LogOutcome {
    /// Gives the algorithm its inputs.
    pub fn tell(&self, mut step: impl FnMut(Input)) {
        // The room is told first: if this write has filled the disk, a proposal after its answer is refused.
        if let Some(has_disk_space) = self.has_disk_space {
            step(Input::HasDiskSpace(has_disk_space));
        }
        if let Some(write) = self.flushed {
            step(Input::Flushed(write));
        }
    }
}

impl LogWriter {
    /// The writer of an opened storage.
    pub fn new(storage: Box<dyn Storage>) -> Self {
        Self {
            storage,
            unwritten: Vec::new(),
            acknowledgement: None,
            low: false,
        }
    }

    /// Makes the writes durable, after what is still unwritten. Reports exactly what was in this append.
    ///
    /// # Errors
    /// If a write or a flush failed. The replica must stop then (rule 2), and the writer must not be used again. A full
    /// storage is no error: nothing was written, and it is tried again.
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
            Err(StorageError::NoSpace(_)) => Ok(self.report(None, true)),
            Err(fatal) => Err(fatal),
        }
    }

    /// Runs the storage's periodic work.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    pub fn maintain(&mut self) -> Result<(), StorageError> {
        self.storage.maintain()
    }

    fn report(&mut self, flushed: Option<u64>, low: bool) -> LogOutcome {
        let changed = std::mem::replace(&mut self.low, low) != low;
        LogOutcome {
            flushed,
            acknowledgement: self.acknowledgement.take_if(|_| flushed.is_some()),
            has_disk_space: changed.then_some(!low),
            retry: low,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::{Arc, Mutex};

    use little_raft_core::HardState;

    use super::*;
    use crate::storage::{Identity, LogReader, Opened, SnapshotFiles, Space};

    /// A disk with room or without.
    #[derive(Clone, Default)]
    struct Narrow {
        full: Arc<AtomicBool>,
        written: Arc<Mutex<Vec<u64>>>,
    }

    impl Storage for Narrow {
        fn open(&mut self, _: &Identity) -> Result<Opened, StorageError> {
            Err(StorageError::fatal("never opened"))
        }
        fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
            if self.full.load(Ordering::SeqCst) {
                return Err(StorageError::no_space("not a byte"));
            }
            let mut written = self.written.lock().expect("no panic");
            written.extend(writes.iter().map(|write| write.number));
            Ok(Space { low: false })
        }
        fn reader(&self) -> Arc<dyn LogReader> {
            unreachable!("only written to")
        }
        fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
            unreachable!("only written to")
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

    /// Nothing of it was written, so that it may be tried again (rule 2 is about what failed half-way).
    #[test]
    fn what_finds_no_room_is_written_later_and_in_order() {
        let disk = Narrow::default();
        let mut log = LogWriter::new(Box::new(disk.clone()));
        disk.full.store(true, Ordering::SeqCst);
        for number in [1, 2] {
            let outcome = log.run([write(number)]).expect("a full disk is no failure");
            assert!(outcome.retry);
            assert_eq!(outcome.flushed, None);
            assert_eq!(outcome.acknowledgement, None, "rule 1");
        }
        disk.full.store(false, Ordering::SeqCst);
        let outcome = log.run([write(3)]).expect("there is room");
        assert!(!outcome.retry && outcome.acknowledgement.is_some());
        let mut inputs = Vec::new();
        outcome.tell(|input| inputs.push(input));
        assert_eq!(inputs, [Input::HasDiskSpace(true), Input::Flushed(3)]);
        log.run([write(4)]).expect("there still is");
        assert_eq!(*disk.written.lock().expect("no panic"), [1, 2, 3, 4]);
    }
}
