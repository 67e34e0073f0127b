//! Periodically reads the log and the snapshots, so that corruption is detected while the other
//! replicas still have the data.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;
use std::time::Duration;

use little_raft_core::{Entry, Position};

use super::Runtime;
use crate::heal::{Healing, drop_from_page_cache};
use little_raft_engine::error::{StopReason, StorageError};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::storage::{LogReader, SnapshotFiles};

/// The number of bytes to read between two pauses, which limits a scan to 10 MB/s.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
/// The interval between checks of whether the cluster can tolerate the loss of this member.
const SPARE_INTERVAL: Duration = Duration::from_secs(10);

/// A scanner for the stored data of one replica.
pub(super) struct Scrub {
    pub(super) healing: Healing,
    pub(super) log: Arc<dyn LogReader>,
    pub(super) snapshots: Arc<dyn SnapshotFiles>,
}

impl Scrub {
    /// Scans the data once per interval, and immediately after a read has encountered corruption.
    /// If a scan finds corruption, the runtime is stopped.
    pub(super) fn run<M: RawStateMachine>(&self, runtime: &Runtime<M>) -> Result<(), StopReason> {
        while runtime
            .scrub
            .take(self.healing.options.scrub_interval)
            .is_some()
        {
            if let Err(damage) = self.pass(runtime) {
                return self.stop_when_dispensable(runtime, damage);
            }
        }
        Ok(())
    }

    fn pass<M: RawStateMachine>(&self, runtime: &Runtime<M>) -> Result<(), StopReason> {
        let dir = &self.healing.log_dir;
        let dirs = [dir.clone(), dir.join("snapshots")];
        for file in dirs.iter().flat_map(fs::read_dir).flatten().flatten() {
            drop_from_page_cache(&file.path());
        }
        self.read_log(runtime).map_err(StopReason::Corrupt)?;
        self.read_snapshots(runtime)
            .map_err(StopReason::CorruptSnapshot)
    }

    /// Verifies all snapshots. Only the newest snapshot is required, so an older snapshot that is
    /// corrupt is simply deleted.
    fn read_snapshots<M: RawStateMachine>(&self, runtime: &Runtime<M>) -> Result<(), Arc<str>> {
        let mut positions = self.snapshots.positions();
        positions.sort_by_key(|position| position.index);
        let Some(newest) = positions.pop() else {
            return Ok(());
        };
        self.read_snapshot(runtime, newest)?;
        for older in positions {
            if let Err(damage) = self.read_snapshot(runtime, older) {
                runtime.observer.warn(damage.to_string());
                if let Err(error) = self.snapshots.remove_to(older.index) {
                    let text = format!("cannot delete a corrupt older snapshot: {error}");
                    runtime.observer.warn(text);
                }
            }
        }
        Ok(())
    }

    fn read_log<M: RawStateMachine>(&self, runtime: &Runtime<M>) -> Result<(), Arc<str>> {
        // Stop at the commit index, because later entries may be replaced during the scan.
        let status = runtime.status.get();
        let (mut next, last) = (1, status.committed.min(status.durable));
        loop {
            next = next.max(runtime.status.log_base() + 1);
            if next > last {
                return Ok(());
            }
            let bytes = match self.log.entries(next, last, STEP_BYTES) {
                Ok(entries) => {
                    next += entries.len() as u64;
                    entries.iter().map(Entry::bytes).sum()
                }
                Err(StorageError::Corrupt(damage)) => return Err(damage),
                Err(StorageError::Compacted(_)) => STEP_BYTES,
                Err(error) => {
                    let text = format!("cannot check the log for corruption: {error}");
                    runtime.observer.warn(text);
                    return Ok(());
                }
            };
            if !pause(runtime, bytes) {
                return Ok(());
            }
        }
    }

    fn read_snapshot<M: RawStateMachine>(
        &self,
        runtime: &Runtime<M>,
        position: Position,
    ) -> Result<(), Arc<str>> {
        let mut stream = match self.snapshots.open(position) {
            Ok(stream) => stream,
            Err(StorageError::Corrupt(damage)) => return Err(damage),
            // A newer snapshot has replaced it.
            Err(_) => return Ok(()),
        };
        loop {
            let mut step = stream.by_ref().take(STEP_BYTES as u64);
            match io::copy(&mut step, &mut io::sink()) {
                Ok(bytes) if bytes > 0 && pause(runtime, bytes as usize) => {}
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    return Err(error.to_string().into());
                }
                Err(error) => {
                    let text = format!("cannot check a snapshot for corruption: {error}");
                    runtime.observer.warn(text);
                    return Ok(());
                }
            }
        }
    }

    /// Stops the runtime once the cluster can tolerate the loss of this member. Until then, the
    /// replica can keep running, because it would need to read the corrupt data only if it
    /// restarted.
    fn stop_when_dispensable<M: RawStateMachine>(
        &self,
        runtime: &Runtime<M>,
        damage: StopReason,
    ) -> Result<(), StopReason> {
        runtime.observer.warn(damage.to_string());
        let is_spared = |mark| self.healing.can_be_spared(&mark);
        while !self
            .healing
            .member_file()
            .is_ok_and(|stored| stored.is_some_and(is_spared))
        {
            if runtime.scrub.take(SPARE_INTERVAL).is_none() {
                return Ok(());
            }
        }
        runtime.transfer_leadership_and_wait();
        Err(damage)
    }
}

/// Sleeps in proportion to the number of bytes read. Returns whether the replica is still running.
fn pause<M: RawStateMachine>(runtime: &Runtime<M>, bytes: usize) -> bool {
    let time = PAUSE.mul_f64(bytes as f64 / STEP_BYTES as f64);
    runtime.scrub.take(time).is_some()
}
