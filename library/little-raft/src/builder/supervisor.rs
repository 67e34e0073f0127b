//! Starts a replica, and repairs and restarts it when its data is corrupt.
//!
//! Corruption is handled in the same way at startup and at run time: the runtime ends, the state
//! machine is dropped, `heal` moves the corrupt data aside if that is safe, and a new runtime
//! starts with a new state machine from the factory.

use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;

use little_raft_engine::error::{StartError, StopReason, StorageError};
use little_raft_engine::raw::RawStateMachine;

use super::Builder;
use crate::heal::Corruption;
use crate::lifecycle::Lifecycle;
use crate::replica::{Replica, WeakReplica};
use crate::runtime::{Runtime, panicked};

/// Creates or opens a state machine, given its directory.
pub(super) type Factory<M> = Box<dyn FnMut(&Path) -> Result<M, StorageError> + Send>;

/// A runtime that has just started.
pub(super) struct Started<M: RawStateMachine> {
    pub(super) runtime: Arc<Runtime<M>>,
    /// The size limit of an encoded command, in bytes.
    pub(super) command_bytes_max: usize,
}

/// The settings and the factory that are needed to restart a replica.
pub(super) struct Supervisor<M> {
    settings: Builder<M>,
    factory: Factory<M>,
}

impl<M: RawStateMachine> Supervisor<M> {
    /// Starts the replica on the calling thread, and then spawns a thread to supervise it.
    pub(super) fn start(
        settings: Builder<M>,
        factory: Factory<M>,
    ) -> Result<Replica<M>, StartError> {
        // Spawn the thread first, so that a spawn failure does not leak a running runtime.
        let (sender, receiver) = mpsc::sync_channel::<(Self, Arc<Lifecycle<M>>, WeakReplica<M>)>(1);
        let thread = thread::Builder::new().name("raft-supervisor".into());
        let spawned = thread.spawn(move || {
            if let Ok((supervisor, lifecycle, replica)) = receiver.recv() {
                supervisor.run(&lifecycle, &replica);
            }
        });
        spawned.map_err(StartError::Thread)?;

        let (has_hosts, interrupt) = (settings.cluster.is_none(), settings.interrupt.clone());
        let mut supervisor = Self { settings, factory };
        let started = supervisor.start_or_repair()?;
        let lifecycle = Arc::new(Lifecycle::new(started.runtime, interrupt));
        let replica = Replica::new(lifecycle.clone(), started.command_bytes_max, has_hosts);
        replica.serve_clients(crate::serving::answer);
        let sent = sender.send((supervisor, lifecycle, replica.downgrade()));
        assert!(sent.is_ok(), "supervisor thread should still be waiting");
        Ok(replica)
    }

    fn run(mut self, lifecycle: &Lifecycle<M>, replica: &WeakReplica<M>) {
        loop {
            let runtime = lifecycle.runtime().into_owned();
            let failure = runtime.when_ended().wait().err();
            let Some(reason) = failure.filter(|_| runtime.status.is_repairing()) else {
                break;
            };
            match catch_unwind(AssertUnwindSafe(|| self.restart(reason))) {
                Ok(Ok(next)) => lifecycle.replace(&next),
                Ok(Err(reason)) => break runtime.abandon_repair(reason),
                Err(panic) => break runtime.abandon_repair(panicked(&*panic)),
            }
            if let Some(replica) = replica.upgrade() {
                replica.serve_clients(crate::serving::answer);
            }
        }
        // Dropping the supervisor drops the factory and any custom transport. Both are user code,
        // so catch any panic.
        drop(catch_unwind(AssertUnwindSafe(|| drop(self))));
        lifecycle.finish();
    }

    /// Repairs the corruption that stopped a runtime, and starts a new runtime. If this fails, the
    /// returned error becomes the replica's final stop reason.
    fn restart(&mut self, reason: StopReason) -> Result<Arc<Runtime<M>>, StopReason> {
        if !Corruption::of(&reason).is_some_and(|corruption| self.repair(&corruption)) {
            return Err(reason);
        }
        match self.start_or_repair() {
            Ok(started) => Ok(started.runtime),
            Err(_) if self.settings.interrupt.is_set() => Err(reason),
            Err(error) => Err(StopReason::RestartFailed {
                is_corrupt: matches!(error, StartError::Corrupt(_))
                    || Corruption::of_start(&error).is_some(),
                error: error.to_string().into(),
            }),
        }
    }

    /// Starts a runtime, repairing corrupt data if necessary. The log and the state may both be
    /// corrupt, so up to two repairs are attempted, one for each.
    fn start_or_repair(&mut self) -> Result<Started<M>, StartError> {
        let mut repaired = Vec::new();
        loop {
            let error = match self.start_once() {
                Ok(started) => return Ok(started),
                Err(error) => error,
            };
            match Corruption::of_start(&error) {
                Some(corruption)
                    if !repaired.contains(&discriminant(&corruption))
                        && self.repair(&corruption) =>
                {
                    repaired.push(discriminant(&corruption));
                }
                _ => return Err(error),
            }
        }
    }

    fn start_once(&mut self) -> Result<Started<M>, StartError> {
        // Check that the volume is mounted before calling the factory. Otherwise, the factory would
        // create its files in the empty mount point.
        if let Some(healing) = &self.settings.healing {
            healing.member_file()?;
        }
        let machine = (self.factory)(&self.settings.state_dir()).map_err(|error| match error {
            StorageError::Corrupt(text) => StartError::CorruptState(text.to_string()),
            error => StartError::Storage(error),
        })?;
        self.settings.start_runtime(machine)
    }

    /// Moves the corrupt data aside, and returns `true` if the replica should restart. The state
    /// machine must already have been dropped.
    fn repair(&mut self, corruption: &Corruption) -> bool {
        if let Some(hook) = &mut self.settings.before_repair {
            hook();
        }
        let is_stopping = || self.settings.interrupt.is_set();
        !is_stopping() && self.settings.repair(corruption) && !is_stopping()
    }
}
