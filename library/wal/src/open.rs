//! Inspection and quorum-loss recovery of a stopped replica's data directory.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_core::{Identity, Restored, Write};

use crate::crash_recovery::{Torn, recover};
use crate::directory::{lock, make_durable};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::identity;
use crate::maintenance::MaintenanceState;
use crate::manifest::Manifest;
use crate::recovery_plan::Plan;
use crate::segment::Segment;
use crate::snapshot::SnapshotStore;
use crate::{Options, Wal};

/// The data directory of a stopped replica, which stays locked until this value is dropped. Only
/// [`rewrite`](Self::rewrite) and [`finish`](Self::finish) modify it.
pub struct OfflineWal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    recorded: Identity,
    plan: Option<Plan>,
    newest_batch: Option<(Arc<Segment>, Range<u64>)>,
    restored: Restored,
    torn: Option<Torn>,
    wal: Wal,
}

/// The changes that a recovery makes to a replica's directory.
#[derive(Clone, Debug)]
pub struct Rewrite {
    /// The new cluster id. It must never have been used, so that replicas of the old cluster are
    /// rejected.
    pub cluster: u64,
    /// The write to append. Its last entry must not be in the log yet.
    pub write: Write,
}

impl OfflineWal {
    /// Reads the directory `dir`. Returns `None` if it contains no replica.
    ///
    /// # Errors
    ///
    /// See [`OpenError`]. [`OpenError::Locked`] means that the replica is running.
    pub fn read(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
    ) -> Result<Option<Self>, OpenError> {
        // Check before taking the lock, which would create a file.
        if Wal::identity(&*disk, dir)?.is_none() {
            return Ok(None);
        }
        let lock = lock(&*disk, dir)?;
        let Some((recorded, true)) = identity::load(&*disk, dir)? else {
            return Ok(None);
        };
        let plan = Plan::load(&*disk, dir, &recorded)?;
        let manifest = Manifest::load(&*disk, dir, recorded.directory_id)?;
        let found = recover(&*disk, dir, recorded.directory_id, manifest.listed())?;
        let (newest_batch, torn) = (found.newest_batch.clone(), found.torn.clone());
        let newest_batch = newest_batch.map(|range| (found.active.clone(), range));
        let maintenance = MaintenanceState {
            manifest,
            spare: found.spare.clone(),
            recycled: Vec::new(),
            lock: Some(lock),
        };
        let directory_id = recorded.directory_id;
        let wal = Wal::assemble(disk.clone(), dir, options, directory_id, maintenance, found);
        Ok(Some(Self {
            disk,
            dir: dir.to_path_buf(),
            options,
            recorded,
            plan,
            newest_batch,
            restored: wal.restored()?,
            torn,
            wal,
        }))
    }

    /// Returns the replica's identity. If a recovery was interrupted, returns the identity that the
    /// replica will have once the recovery completes.
    pub fn identity(&self) -> Identity {
        let recorded = self.recorded;
        match &self.plan {
            Some(plan) => plan.new_identity(recorded),
            None => recorded,
        }
    }

    /// Returns the stored state.
    pub fn restored(&self) -> &Restored {
        &self.restored
    }

    /// Returns the torn write at the end of the log, if any. The next startup truncates it.
    pub fn torn(&self) -> Option<&Torn> {
        self.torn.as_ref()
    }

    /// Returns the snapshots, for reading.
    pub fn snapshots(&self) -> SnapshotStore {
        let dir = self.wal.snapshots_dir();
        SnapshotStore::existing(self.disk.clone(), &dir, self.recorded.directory_id)
    }

    /// Returns whether a recovery was ever started on this directory.
    pub fn is_recovered(&self) -> bool {
        self.plan.is_some()
    }

    /// Returns whether a crash interrupted a recovery. Such a recovery is completed either by
    /// [`finish`](Self::finish) or by the next startup.
    pub fn is_unfinished(&self) -> bool {
        let plan = self.plan.as_ref();
        plan.is_some_and(|plan| plan.cluster != self.recorded.cluster || plan.is_pending(&self.wal))
    }

    /// Completes a recovery that a crash interrupted.
    ///
    /// # Errors
    ///
    /// See [`OpenError`]. The operation can be retried after an error.
    pub fn finish(mut self) -> Result<(), OpenError> {
        self.make_durable()?;
        match self.plan.take() {
            Some(plan) => self.finish_plan(&plan),
            None => Ok(()),
        }
    }

    /// Moves the directory to a new cluster, keeping its log. The operation is atomic: after a
    /// crash, either the directory is unchanged or the next startup completes the remaining steps.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    ///
    /// # Panics
    ///
    /// Panics without changing anything if the write has no entries, or if its entries are not
    /// contiguous with the log.
    pub fn rewrite(mut self, rewrite: Rewrite) -> Result<(), OpenError> {
        let has_entries = !rewrite.write.entries.is_empty();
        assert!(has_entries, "a recovery must write at least one entry");
        self.make_durable()?;
        let plan = Plan {
            cluster: rewrite.cluster,
            write: rewrite.write,
        };
        // Check before storing the plan, because an invalid plan would make every startup fail.
        plan.check(&self.wal)?;
        plan.store(&*self.disk, &self.dir, &self.recorded)?;
        self.finish_plan(&plan)
    }

    fn finish_plan(&mut self, plan: &Plan) -> Result<(), OpenError> {
        let recorded = self.recorded;
        plan.finish(&*self.disk, &self.dir, recorded, &mut self.wal)
    }

    /// Syncs the state that was read from the directory, as is done at startup, so that later steps
    /// can rely on it.
    fn make_durable(&mut self) -> Result<(), OpenError> {
        let newest_batch = self.newest_batch.take();
        let newest_batch = newest_batch.as_ref();
        let newest_batch = newest_batch.map(|(segment, range)| (&**segment, range.clone()));
        let snapshots = self.wal.snapshots_dir();
        match self.disk.sync_dir(&snapshots) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(OpenError::io(&snapshots, error));
            }
            _ => {}
        }
        // The recycled files stay in the directory.
        let (disk, identity) = (&*self.disk, &self.recorded);
        self.wal.with_manifest(|manifest| {
            make_durable(
                disk,
                &self.dir,
                identity,
                manifest,
                newest_batch,
                &self.options,
            )
            .map(drop)
        })
    }
}
