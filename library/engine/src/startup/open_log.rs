//! An open storage, and the writes with which its replica enters a cluster.

use std::io;

use bytes::Bytes;
use littleraft_core::{Codec, Identity, LogId, Membership, SnapshotMeta, Write};

use super::reconcile::reset_log;
use crate::callback::read_only;
use crate::error::{StartError, StopReason};
use crate::raw::{Kind, RawStateMachine, Snapshot};
use crate::session::table::{Sessions, library_state};
use crate::snapshots::stream::{self, FullSnapshot};
use crate::storage::{self, Opened, Storage};

/// A storage that is open, and its contents. An engine can start once it has a cluster.
pub struct OpenLog {
    pub(super) storage: Box<dyn Storage>,
    /// The contents.
    pub opened: Opened,
}

littleraft_core::impl_debug!(OpenLog);

impl OpenLog {
    /// Opens the storage, or creates it with the identity `new`.
    ///
    /// # Errors
    ///
    /// Fails if the storage fails, or has the data of another replica.
    pub fn open(mut storage: Box<dyn Storage>, new: &Identity) -> Result<Self, StartError> {
        let mut opened = storage.open(new)?;
        let (identity, log) = (&mut opened.identity, &opened.restored);
        if identity.cluster == 0 && log.last == 0 {
            identity.replica = new.replica;
        } else if identity.replica != new.replica {
            let (stored, id) = (identity.replica, new.replica);
            return Err(StartError::Config(format!(
                "the data directory belongs to replica {stored}, not to {id}; check the replica's \
                 id, and use a different directory only for a new replica"
            )));
        }
        match log.hard_state.diverged_at {
            Some(at) => Err(StartError::Stopped(StopReason::ClusterLostEntries { at })),
            None => Ok(Self { storage, opened }),
        }
    }

    /// Returns the position of the last entry.
    pub fn last(&self) -> LogId {
        let log = &self.opened.restored;
        LogId::new(log.last, log.term_at(log.last).unwrap_or(0))
    }

    /// Makes the replica a member of `cluster`, whose membership at a `committed` position lists
    /// it. The identity is written last, so a crash before that leaves it without a cluster.
    ///
    /// # Errors
    ///
    /// Fails if the storage fails.
    pub fn enter(&mut self, cluster: u64, committed: &SnapshotMeta) -> Result<(), StartError> {
        // Initial members must not elect a leader that lacks the founder's imported state.
        let lost_up_to = Some(committed.position).filter(|at| *at > self.last());
        let Opened {
            identity, restored, ..
        } = &mut self.opened;
        restored.hard_state.lost_up_to = lost_up_to;
        restored.base.membership = committed.membership.clone();
        identity.cluster = cluster;
        self.storage.append(&[Write {
            number: 0,
            hard_state: restored.hard_state,
            base: Some(Box::new(restored.base.clone())),
            entries: [].into(),
        }])?;
        Ok(self.storage.set_identity(identity)?)
    }

    /// Encodes a new state in memory for the first entry of the log. Returns no bytes for any other
    /// kind of state machine, or if the cluster is known to have entries.
    ///
    /// Any initial member may append that entry, so a new cluster survives the loss of its founder.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be encoded, or exceeds `max_bytes`.
    pub fn initial_state<M: RawStateMachine>(
        &self,
        machine: &M,
        max_bytes: usize,
    ) -> Result<Bytes, StartError> {
        let log = &self.opened.restored;
        let has_entries = log.last > 0 || log.hard_state.lost_up_to.is_some();
        if has_entries || M::Kind::IS_WITNESS || M::Kind::last_persisted(machine).is_some() {
            return Ok(Bytes::new());
        }
        let mut bytes = Vec::new();
        first_snapshot(machine)
            .and_then(|mut snapshot| snapshot.write_to(&mut bytes))
            .map_err(|error| {
                StartError::Config(format!("cannot store the initial state: {error}"))
            })?;
        if bytes.len() > max_bytes {
            return Err(StartError::Config(format!(
                "the initial state is too large for the log ({} bytes, limit: {max_bytes}); use \
                 `Builder::import`, or start with a smaller state",
                bytes.len()
            )));
        }
        Ok(bytes.into())
    }

    /// Makes the state of `machine` the initial state of the cluster with this first membership.
    /// The log starts at a synthetic snapshot index, so every other member receives a snapshot.
    ///
    /// # Errors
    ///
    /// Fails if the storage or the state machine fails.
    pub fn import<M: RawStateMachine>(
        &mut self,
        machine: &mut M,
        first: &Membership,
    ) -> Result<(), StartError> {
        let failed = |error: io::Error| StartError::Machine(error.into());
        let files = self.storage.snapshots();
        let persisted = M::Kind::last_persisted(machine).map(|(position, _)| position.index);
        // A snapshot that has lost its log may be the newest state.
        let saved = self.opened.snapshots.last().map(|base| base.position);
        if let Some(position) = saved.filter(|at| Some(at.index) > persisted) {
            stream::restore(machine, files.open(position)?).map_err(failed)?;
        }
        // An index from the state's previous log must not be mistaken for one of the new log.
        let indices = [
            persisted,
            saved.map(|at| at.index),
            M::Kind::applied_index(machine),
        ];
        let previous = indices.into_iter().flatten().max().unwrap_or(0);
        let position = LogId::new(previous + 1, 1);
        let base = SnapshotMeta {
            position,
            membership: first.clone(),
            terms: [position].into(),
        };
        self.opened.snapshots.clear();
        if persisted.is_some() {
            commit(machine, &base).map_err(failed)?;
        } else {
            storage::save(
                &*files,
                &base,
                &mut first_snapshot(machine).map_err(failed)?,
            )?;
            self.opened.snapshots.push(base.clone());
        }
        files.remove_up_to(previous)?;
        self.storage
            .append(&[reset_log(&mut self.opened.restored, &base)])?;
        Ok(())
    }
}

fn first_snapshot<M: RawStateMachine>(machine: &M) -> io::Result<FullSnapshot<M::Snapshot>> {
    Ok(FullSnapshot {
        sessions: Sessions::default().to_bytes(),
        view: read_only("snapshot", || machine.snapshot())??,
    })
}

fn commit<M: RawStateMachine>(machine: &mut M, base: &SnapshotMeta) -> io::Result<()> {
    let library = library_state(base, &Sessions::default());
    M::Kind::commit(machine, base.position, &library)?;
    M::Kind::sync(machine)?;
    if M::Kind::last_persisted(machine).is_some_and(|(durable, _)| durable != base.position) {
        let text = "cannot import the state, because `sync` has not made it durable";
        return Err(io::Error::other(text));
    }
    Ok(())
}
