//! Reads the log and the snapshots now and then. Damage is then found while the others still have the data.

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

/// A pass reads this many bytes at a time, and pauses after them: 10 MB a second.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
/// The time between two looks at whether the group can spare this member.
const SPARE_INTERVAL: Duration = Duration::from_secs(10);

/// The stored data of one replica.
pub(super) struct Scrub {
    pub(super) healing: Healing,
    pub(super) log: Arc<dyn LogReader>,
    pub(super) snapshots: Arc<dyn SnapshotFiles>,
}

impl Scrub {
    /// Makes a pass after each interval, and at once if a read has met damage. Damage stops the replica.
    pub(super) fn run<M: RawStateMachine>(&self, runtime: &Runtime<M>) -> Result<(), StopReason> {
        while runtime
            .scrub
            .take(self.healing.options.scrub_interval)
            .is_some()
        {
            if let Err(damage) = self.pass(runtime) {
                return self.stop_once_spared(runtime, damage);
            }
        }
        Ok(())
    }

    fn pass<M: RawStateMachine>(&self, runtime: &Runtime<M>) -> Result<(), StopReason> {
        let dir = &self.healing.log_dir;
        let folders = [dir.clone(), dir.join("snapshots")];
        for file in folders.iter().flat_map(fs::read_dir).flatten().flatten() {
            drop_from_page_cache(&file.path());
        }
        self.read_log(runtime).map_err(StopReason::Damaged)?;
        self.read_snapshots(runtime)
            .map_err(StopReason::DamagedSnapshot)
    }

    /// Only the newest snapshot is needed. An older one is kept in case that one gets damaged.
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
        // Later entries may be replaced while they are read.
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
                Err(StorageError::Damaged(damage)) => return Err(damage),
                Err(StorageError::Compacted(_)) => STEP_BYTES,
                Err(error) => {
                    let text = format!("the log can't be checked for damage: {error}");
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
            Err(StorageError::Damaged(damage)) => return Err(damage),
            // A newer one has taken its place.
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
                    let text = format!("a snapshot can't be checked for damage: {error}");
                    runtime.observer.warn(text);
                    return Ok(());
                }
            }
        }
    }

    /// The replica works without the damaged bytes, but could not start again. So it runs on as long as its group needs it.
    fn stop_once_spared<M: RawStateMachine>(
        &self,
        runtime: &Runtime<M>,
        damage: StopReason,
    ) -> Result<(), StopReason> {
        runtime.observer.warn(damage.to_string());
        let is_spared = |mark| self.healing.can_be_spared(&mark);
        while !self
            .healing
            .mark()
            .is_ok_and(|stored| stored.is_some_and(is_spared))
        {
            if runtime.scrub.take(SPARE_INTERVAL).is_none() {
                return Ok(());
            }
        }
        runtime.hand_over();
        Err(damage)
    }
}

/// Waits for the time that so many bytes may take. Returns whether the replica still runs.
fn pause<M: RawStateMachine>(runtime: &Runtime<M>, bytes: usize) -> bool {
    let time = PAUSE.mul_f64(bytes as f64 / STEP_BYTES as f64);
    runtime.scrub.take(time).is_some()
}
