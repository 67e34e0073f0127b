//! Finds corruption in the log and the snapshots of a running replica.
//!
//! A running replica can repair such corruption without a restart or a quorum, because its state
//! machine already contains the applied entries. The driver passes each [`Finding`] to the engine,
//! which takes one step of the repair, and scans again until nothing is found:
//!
//! 1. If the log is corrupt, the storage stops appending to the corrupt segment.
//! 2. The engine takes a snapshot, or polls a durable state machine for its durable index.
//! 3. Once the durable index or a snapshot that the scan has read back covers the segment, the
//!    engine compacts the log, and the storage deletes the segment.
//!
//! A corrupt snapshot only needs the second step. No step deletes data before its replacement is
//! durable, so a replica that crashes during the repair starts with the original corruption at
//! worst.

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use little_raft_core::LogId;

use crate::error::StorageError;
use crate::event::Observer;
use crate::storage::{LogReader, SnapshotFiles};

/// The number of snapshot bytes to read between two calls of the pause function.
const STEP_BYTES: u64 = 256 << 10;

/// Corruption that the engine must repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The log is corrupt.
    CorruptLog {
        /// The index up to which the log must be compacted to remove the corruption.
        through: u64,
        /// The index of a snapshot that has been read back and from which the replica can restart.
        snapshot: Option<u64>,
    },
    /// The newest snapshot is corrupt.
    CorruptSnapshot {
        /// The index of the snapshot.
        index: u64,
    },
}

/// Scans the stored data of one replica.
pub struct Scrubber {
    log: Arc<dyn LogReader>,
    snapshots: Arc<dyn SnapshotFiles>,
    /// Whether the state machine is durable. Its snapshots cannot replace log entries, because they
    /// may only refer to staged data.
    is_durable: bool,
    /// The description of the corruption that is being repaired.
    repairing: Option<String>,
    /// Receives a warning when corruption is found, and when it has been repaired.
    pub observer: Option<Observer>,
}

/// The result of reading a snapshot.
enum Verdict {
    Intact,
    Corrupt(String),
    /// The snapshot was not read to its end.
    Unknown,
}

impl Scrubber {
    pub(crate) fn new(
        log: Arc<dyn LogReader>,
        snapshots: Arc<dyn SnapshotFiles>,
        is_durable: bool,
    ) -> Self {
        Self {
            log,
            snapshots,
            is_durable,
            repairing: None,
            observer: None,
        }
    }

    /// Returns `true` from the first finding until a complete scan finds no corruption.
    pub fn is_repairing(&self) -> bool {
        self.repairing.is_some()
    }

    /// Scans the log and the snapshots. `pause` is called with the number of bytes read since its
    /// last call, and ends the scan by returning `false` from then on.
    pub fn scan(&mut self, pause: &mut dyn FnMut(usize) -> bool) -> Option<Finding> {
        let is_log_intact = match self.log.verify(pause) {
            Ok(Some((cause, through))) => {
                self.found(cause);
                return Some(self.find_replacement(through, pause));
            }
            Ok(None) => true,
            Err(error) => {
                self.warn(format!("cannot check the log for corruption: {error}"));
                false
            }
        };
        let mut positions = self.positions();
        if let Some(newest) = positions.pop() {
            match self.read_snapshot(newest, pause) {
                Verdict::Intact => self.remove_corrupt(positions, pause),
                Verdict::Corrupt(cause) => return Some(self.corrupt_snapshot(newest, cause)),
                Verdict::Unknown => return None,
            }
        }
        if let Some(cause) = self.repairing.take_if(|_| is_log_intact && pause(0)) {
            self.warn(format!("repaired corruption without a restart: {cause}"));
        }
        None
    }

    /// Reads back the newest snapshot if it can replace the entries up to `through`.
    fn find_replacement(&mut self, through: u64, pause: &mut dyn FnMut(usize) -> bool) -> Finding {
        let is_wanted = |at: &LogId| !self.is_durable && (1..=at.index).contains(&through);
        let mut snapshot = None;
        if let Some(newest) = self.positions().pop().filter(is_wanted) {
            match self.read_snapshot(newest, pause) {
                Verdict::Intact => snapshot = Some(newest.index),
                Verdict::Corrupt(cause) => return self.corrupt_snapshot(newest, cause),
                Verdict::Unknown => {}
            }
        }
        Finding::CorruptLog { through, snapshot }
    }

    fn corrupt_snapshot(&mut self, at: LogId, cause: String) -> Finding {
        self.found(cause);
        Finding::CorruptSnapshot { index: at.index }
    }

    /// Deletes the corrupt ones among the `older` snapshots, which an intact snapshot supersedes.
    fn remove_corrupt(&mut self, older: Vec<LogId>, pause: &mut dyn FnMut(usize) -> bool) {
        for position in older {
            if let Verdict::Corrupt(cause) = self.read_snapshot(position, pause) {
                self.warn(cause);
                if let Err(error) = self.snapshots.remove_up_to(position.index) {
                    self.warn(format!("cannot delete a corrupt older snapshot: {error}"));
                }
            }
        }
    }

    fn read_snapshot(&self, position: LogId, pause: &mut dyn FnMut(usize) -> bool) -> Verdict {
        let mut stream = match self.snapshots.open(position) {
            Ok(stream) => stream,
            Err(StorageError::Corrupt(cause)) => return Verdict::Corrupt(cause.to_string()),
            // A newer snapshot has replaced it.
            Err(_) => return Verdict::Unknown,
        };
        loop {
            match io::copy(&mut stream.by_ref().take(STEP_BYTES), &mut io::sink()) {
                Ok(0) => return Verdict::Intact,
                Ok(bytes) if pause(bytes as usize) => {}
                Ok(_) => return Verdict::Unknown,
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    return Verdict::Corrupt(error.to_string());
                }
                Err(error) => {
                    self.warn(format!("cannot check a snapshot for corruption: {error}"));
                    return Verdict::Unknown;
                }
            }
        }
    }

    /// Returns the positions of the snapshots, oldest first.
    fn positions(&self) -> Vec<LogId> {
        let mut positions = self.snapshots.positions();
        positions.sort_by_key(|position| position.index);
        positions
    }

    fn found(&mut self, cause: String) {
        if self.repairing.is_none() {
            self.warn(format!("repairing corruption without a restart: {cause}"));
            self.repairing = Some(cause);
        }
    }

    fn warn(&self, text: String) {
        if let Some(observer) = &self.observer {
            observer.warn(text);
        }
    }
}
