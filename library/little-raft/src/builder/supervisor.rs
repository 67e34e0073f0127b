//! Starts a replica, and repairs and restarts it when its data is corrupt.
//!
//! Corruption is handled in the same way at startup and at run time: the runtime ends, the state
//! machine is dropped, `heal` moves the corrupt data aside if that is safe, and a new runtime
//! starts with a new state machine from the factory. A repair that needs the other members is
//! retried until it completes or the replica is stopped.

use std::mem::{Discriminant, discriminant};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use little_raft_engine::error::{StartError, StopReason, StorageError};
use little_raft_engine::event::Observer;
use little_raft_engine::raw::RawStateMachine;

use super::repair::{PendingRepair, Work};
use super::{Builder, command_bytes_max};
use crate::heal::{Corruption, HealError, RemotePeers};
use crate::lifecycle::Lifecycle;
use crate::replica::{Replica, WeakReplica};
use crate::runtime::{Runtime, panicked};

/// The longest backoff between two attempts at a repair.
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The interval at which a waiting repair is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Creates or opens a state machine, given its directory.
pub(super) type Factory<M> = Box<dyn FnMut(&Path) -> Result<M, StorageError> + Send>;

/// The settings and the factory that are needed to restart a replica.
pub(super) struct Supervisor<M> {
    /// Declared first, so that a state machine is dropped before its factory.
    pending: Option<PendingRepair<M>>,
    settings: Builder<M>,
    factory: Factory<M>,
    /// The start errors that were repaired since a runtime last started. Each kind is repaired only
    /// once, so that a persistent error cannot cause an endless loop.
    repaired: Vec<Discriminant<StartError>>,
}

enum Progress<M: RawStateMachine> {
    Started(Arc<Runtime<M>>),
    /// The pending repair is waiting for the other members, for the given reason.
    Waiting(String),
}

impl<M: RawStateMachine> Supervisor<M> {
    /// Starts the replica on the calling thread, and then spawns a thread to supervise it. If a
    /// repair has to wait, that thread continues it.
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
        let command_bytes_max = command_bytes_max(settings.peers().0.max_message_bytes());
        let mut supervisor = Self {
            pending: None,
            settings,
            factory,
            repaired: Vec::new(),
        };
        let progress = supervisor.advance();
        let runtime = match progress.map_err(|error| error.expect("no runtime has failed yet"))? {
            Progress::Started(runtime) => runtime,
            Progress::Waiting(reason) => supervisor.placeholder(reason)?,
        };
        let lifecycle = Arc::new(Lifecycle::new(runtime, interrupt));
        let replica = Replica::new(lifecycle.clone(), command_bytes_max, has_hosts);
        replica.serve_clients(crate::serving::answer);
        let sent = sender.send((supervisor, lifecycle, replica.downgrade()));
        assert!(sent.is_ok(), "supervisor thread should still be waiting");
        Ok(replica)
    }

    /// Returns a runtime that shows the pending repair and rejects all requests.
    fn placeholder(&self, waiting: String) -> Result<Arc<Runtime<M>>, StartError> {
        let Builder { id, timing, .. } = self.settings;
        let repair = self.pending.as_ref().expect("a repair should be pending");
        let file = self.settings.healing.as_ref().map(|it| it.member_file());
        let reason = repair.corruption.stop_reason();
        let observer = Observer::new(id, self.settings.listener.clone());
        let runtime =
            Runtime::placeholder(id, timing, file.transpose()?.flatten(), observer, reason);
        runtime.status.set_waiting(waiting);
        Ok(runtime)
    }

    fn run(mut self, lifecycle: &Lifecycle<M>, replica: &WeakReplica<M>) {
        let failure = loop {
            let runtime = lifecycle.runtime().into_owned();
            let failure = runtime.when_ended().wait().err();
            let Some(reason) = failure.filter(|_| runtime.status.is_repairing()) else {
                break None;
            };
            match catch_unwind(AssertUnwindSafe(|| self.restart(&runtime, reason))) {
                Ok(Ok(next)) => lifecycle.replace(&next),
                Ok(Err(reason)) => break Some(reason),
                Err(panic) => break Some(panicked(&*panic)),
            }
            if let Some(replica) = replica.upgrade() {
                replica.serve_clients(crate::serving::answer);
            }
        };
        // Dropping the supervisor drops the factory and any custom transport. Both are user code,
        // so catch any panic.
        drop(catch_unwind(AssertUnwindSafe(|| drop(self))));
        if let Some(reason) = failure {
            lifecycle.runtime().abandon_repair(reason);
        }
        lifecycle.finish();
    }

    /// Repairs the corruption that stopped the runtime `old`, and starts a new runtime. If this
    /// fails, the returned error becomes the replica's final stop reason.
    fn restart(
        &mut self,
        old: &Runtime<M>,
        reason: StopReason,
    ) -> Result<Arc<Runtime<M>>, StopReason> {
        if self.pending.is_none() {
            let corruption = Corruption::of(&reason).ok_or_else(|| reason.clone())?;
            self.begin(corruption, None, Work::MoveAside(None));
        }
        let (began, mut logged) = (Instant::now(), None::<Instant>);
        loop {
            let waiting = match self.advance() {
                Ok(Progress::Started(runtime)) => return Ok(runtime),
                _ if self.settings.interrupt.is_set() => return Err(reason),
                Ok(Progress::Waiting(waiting)) => waiting,
                Err(error) => return Err(error.map_or(reason, restart_failed)),
            };
            if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                old.warn(HealError::Waiting(waiting.clone()).to_string());
                logged = Some(Instant::now());
            }
            old.status.set_waiting(waiting);
            let backoff = (began.elapsed() / 16).min(BACKOFF_MAX);
            self.settings
                .interrupt
                .wait(backoff.max(self.settings.timing.heartbeat));
        }
    }

    /// Alternates between repairing and starting, until a runtime starts or a repair has to wait.
    /// The error is `None` if the corruption that a running replica found was not repaired.
    fn advance(&mut self) -> Result<Progress<M>, Option<StartError>> {
        loop {
            let mut machine = None;
            if let Some(mut repair) = self.pending.take() {
                let is_stopping = || self.settings.interrupt.is_set();
                match (!is_stopping()).then(|| self.settings.attempt(&mut repair)) {
                    _ if is_stopping() => return Err(repair.error),
                    Some(Ok(())) => {}
                    Some(Err(HealError::Waiting(reason))) => {
                        self.pending = Some(repair);
                        return Ok(Progress::Waiting(reason));
                    }
                    None | Some(Err(HealError::Alone)) => return Err(repair.error),
                    Some(Err(why)) => {
                        tracing::error!(id = %self.settings.id, "cannot repair this member: {why}");
                        return Err(repair.error);
                    }
                }
                if let Work::Fetch(_, staged) = repair.work {
                    machine = Some(staged);
                }
            }
            match self.start_once(machine) {
                Ok(Some(runtime)) => {
                    self.repaired.clear();
                    return Ok(Progress::Started(runtime));
                }
                Ok(None) => {}
                Err(error) => match Corruption::of_start(&error) {
                    Some(corruption) if self.may_repair(&error) => {
                        self.begin(corruption, Some(error), Work::MoveAside(None));
                    }
                    _ => return Err(Some(error)),
                },
            }
        }
    }

    /// Starts a runtime. If the state is missing, begins to fetch it and returns `None`.
    fn start_once(&mut self, machine: Option<M>) -> Result<Option<Arc<Runtime<M>>>, StartError> {
        let mut machine = machine.map_or_else(|| self.create_machine(), Ok)?;
        let error = match self.settings.open(&mut machine) {
            Ok(opened) => return self.settings.start_runtime(machine, opened).map(Some),
            Err(error) => error,
        };
        let corruption = match &error {
            StartError::Corrupt(text) if self.may_repair(&error) => Corruption::State(text.clone()),
            _ => return Err(error),
        };
        let Some(work) = self.settings.open_for_fetch(machine)? else {
            return Err(error);
        };
        self.begin(corruption, Some(error), work);
        Ok(None)
    }

    fn create_machine(&mut self) -> Result<M, StartError> {
        if let Some(healing) = &self.settings.healing {
            healing.check_directory()?;
        }
        (self.factory)(&self.settings.state_dir()).map_err(|error| match error {
            StorageError::Corrupt(text) => StartError::CorruptState(text.to_string()),
            error => StartError::Storage(error),
        })
    }

    fn may_repair(&self, error: &StartError) -> bool {
        self.settings.healing.is_some() && !self.repaired.contains(&discriminant(error))
    }

    /// Begins a repair. Unless it is a fetch, the state machine must already have been dropped.
    fn begin(&mut self, corruption: Corruption, error: Option<StartError>, work: Work<M>) {
        let action = match work {
            Work::Fetch(..) => "fetches the state from another member",
            Work::MoveAside(_) => {
                self.settings
                    .before_repair
                    .iter_mut()
                    .for_each(|hook| hook());
                "attempts a repair"
            }
        };
        tracing::warn!(id = %self.settings.id, "{corruption}; this member {action}");
        self.settings.probe_timeout = RemotePeers::SLOW_PROBE;
        self.repaired.extend(error.as_ref().map(discriminant));
        self.pending = Some(PendingRepair {
            corruption,
            error,
            work,
        });
    }
}

fn restart_failed(error: StartError) -> StopReason {
    StopReason::RestartFailed {
        is_corrupt: matches!(error, StartError::Corrupt(_))
            || Corruption::of_start(&error).is_some(),
        error: error.to_string().into(),
    }
}
