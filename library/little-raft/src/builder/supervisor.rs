//! The lifecycle of a replica: it runs, and is repaired and restarted when its data is corrupt.
//!
//! Corruption is handled in the same way at startup and at run time: the engine ends, the state
//! machine is dropped, `heal` moves the corrupt data aside if that is safe, and a new engine starts
//! with a new state machine from the factory. A repair that needs the other members is retried
//! until it completes or the replica is stopped. It blocks the Raft thread, which has no engine to
//! run in the meantime.

use std::mem::{Discriminant, discriminant};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use little_raft_engine::error::{StartError, StopReason, StorageError};
use little_raft_engine::raw::RawStateMachine;

use super::repair::{PendingRepair, Work};
use super::{Builder, command_bytes_max};
use crate::heal::{Corruption, HealError, RemotePeers};
use crate::replica::Replica;
use crate::runtime::{RaftThread, Runtime, panicked};
use crate::transport::{self, Inbox};

/// The longest backoff between two attempts at a repair.
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The interval at which a waiting repair is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Creates or opens a state machine, given its directory.
pub(super) type Factory<M> = Box<dyn FnMut(&Path) -> Result<M, StorageError> + Send>;

/// The settings and the factory that are needed to restart a replica.
pub(super) struct Supervisor<M: RawStateMachine> {
    /// Declared first, so that a state machine is dropped before its factory.
    pending: Option<PendingRepair<M>>,
    settings: Builder<M>,
    factory: Factory<M>,
    runtime: Arc<Runtime<M>>,
    /// The start errors that were repaired since an engine last started. Each kind is repaired only
    /// once, so that a persistent error cannot cause an endless loop.
    repaired: Vec<Discriminant<StartError>>,
}

enum Progress<M: RawStateMachine> {
    Started(Box<RaftThread<M>>),
    /// The pending repair is waiting for the other members, for the given reason.
    Waiting(String),
    /// The member was removed from the cluster, so it needs no repair.
    Removed,
}

impl<M: RawStateMachine> Supervisor<M> {
    /// Starts the replica on the calling thread, and then passes it to the Raft thread. If a repair
    /// has to wait, that thread continues it.
    pub(super) fn start(
        mut settings: Builder<M>,
        factory: Factory<M>,
    ) -> Result<Replica<M>, StartError> {
        // Spawn the thread first, so that a spawn failure does not leak running workers.
        let (sender, receiver) = mpsc::sync_channel::<(Self, Progress<M>)>(1);
        let thread = thread::Builder::new().name("raft".into());
        let spawned = thread.spawn(move || {
            if let Ok((supervisor, progress)) = receiver.recv() {
                supervisor.run(progress);
            }
        });
        spawned.map_err(StartError::Thread)?;

        let message_bytes_max = settings.peers().0.max_message_bytes();
        let runtime = settings.create_runtime(message_bytes_max);
        let has_hosts = settings.cluster.is_none();
        let replica = Replica::new(
            runtime.clone(),
            command_bytes_max(message_bytes_max),
            has_hosts,
        );
        replica.serve_clients(crate::serving::answer);
        if let Some(custom) = settings.cluster.take() {
            settings.cluster = Some(settings.start_cluster(custom, Inbox::new(runtime.clone()))?);
        }
        let mut supervisor = Self {
            pending: None,
            settings,
            factory,
            runtime,
            repaired: Vec::new(),
        };
        let progress = supervisor.advance();
        let progress = progress.map_err(|error| error.expect("no engine should have run yet"))?;
        match &progress {
            Progress::Started(_) => {}
            Progress::Waiting(reason) => supervisor.publish_repair(reason.clone())?,
            Progress::Removed => supervisor.runtime.stop_permanently(StopReason::Removed),
        }
        let sent = sender.send((supervisor, progress));
        assert!(sent.is_ok(), "Raft thread should still be waiting");
        Ok(replica)
    }

    /// Publishes the status of a replica whose repair has to wait at startup.
    fn publish_repair(&self, waiting: String) -> Result<(), StartError> {
        let file = self.settings.healing.as_ref().map(|it| it.member_file());
        if let Some(file) = file.transpose()?.flatten() {
            self.runtime
                .status
                .set_cluster(file.identity.cluster, &file.members);
        }
        let repair = self.pending.as_ref().expect("a repair should be pending");
        self.runtime.fail(repair.corruption.stop_reason());
        self.runtime.status.set_waiting(waiting);
        Ok(())
    }

    /// Runs the replica until it has stopped permanently and released all its resources.
    fn run(mut self, progress: Progress<M>) {
        let runtime = self.runtime.clone();
        if let Progress::Started(raft_thread) = progress {
            raft_thread.run();
        }
        let reason = loop {
            let reason = runtime
                .status
                .stop_reason()
                .expect("engine should have ended");
            if !runtime.status.is_repairing() {
                break reason;
            }
            match catch_unwind(AssertUnwindSafe(|| self.restart(reason))) {
                Ok(Ok(raft_thread)) => raft_thread.run(),
                Ok(Err(reason)) => break reason,
                Err(panic) => break panicked(&*panic),
            }
        };
        // Dropping the supervisor drops the factory and any custom transport. Both are user code,
        // so catch any panic.
        drop(catch_unwind(AssertUnwindSafe(|| drop(self))));
        runtime.stop_permanently(reason);
        runtime.notify_stopped();
    }

    /// Repairs the corruption that ended the engine, and starts a new engine. If this fails, the
    /// returned error becomes the replica's final stop reason.
    fn restart(&mut self, reason: StopReason) -> Result<RaftThread<M>, StopReason> {
        if self.pending.is_none() {
            let corruption = Corruption::of(&reason).ok_or_else(|| reason.clone())?;
            self.begin(corruption, None, Work::MoveAside(None));
        }
        let (began, mut logged) = (Instant::now(), None::<Instant>);
        loop {
            let waiting = match self.advance() {
                Ok(Progress::Started(raft_thread)) => return Ok(*raft_thread),
                _ if self.settings.stopping.is_cancelled() => return Err(reason),
                Ok(Progress::Waiting(waiting)) => waiting,
                Ok(Progress::Removed) => return Err(StopReason::Removed),
                Err(error) => return Err(error.map_or(reason, restart_failed)),
            };
            if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                self.runtime
                    .observer
                    .warn(HealError::Waiting(waiting.clone()).to_string());
                logged = Some(Instant::now());
            }
            self.runtime.status.set_waiting(waiting);
            let backoff = (began.elapsed() / 16).min(BACKOFF_MAX);
            self.settings
                .stopping
                .wait(backoff.max(self.settings.timing.heartbeat));
        }
    }

    /// Alternates between repairing and starting, until an engine starts or a repair has to wait.
    /// The error is `None` if the corruption that a running replica found was not repaired.
    fn advance(&mut self) -> Result<Progress<M>, Option<StartError>> {
        loop {
            let mut machine = None;
            if let Some(mut repair) = self.pending.take() {
                let is_stopping = || self.settings.stopping.is_cancelled();
                match (!is_stopping()).then(|| self.settings.attempt(&mut repair)) {
                    _ if is_stopping() => return Err(repair.error),
                    Some(Ok(())) => {}
                    Some(Err(HealError::Waiting(reason))) => {
                        self.pending = Some(repair);
                        return Ok(Progress::Waiting(reason));
                    }
                    Some(Err(HealError::Removed)) => return Ok(Progress::Removed),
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
                Ok(Some(raft_thread)) => {
                    self.repaired.clear();
                    return Ok(Progress::Started(Box::new(raft_thread)));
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

    /// Starts an engine. If the state is missing, begins to fetch it and returns `None`.
    fn start_once(&mut self, machine: Option<M>) -> Result<Option<RaftThread<M>>, StartError> {
        let mut machine = machine.map_or_else(|| self.create_machine(), Ok)?;
        let error = match self.settings.open(&mut machine) {
            Ok(opened) => {
                return self
                    .settings
                    .start_engine(&self.runtime, machine, opened)
                    .map(Some);
            }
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

impl<M: RawStateMachine> Drop for Supervisor<M> {
    /// Ensures that a custom transport is dropped here, and not later by an abandoned request.
    fn drop(&mut self) {
        self.settings.stopping.cancel();
        if let Some(cluster) = &mut self.settings.cluster {
            transport::exclusive(cluster);
        }
    }
}

fn restart_failed(error: StartError) -> StopReason {
    StopReason::RestartFailed {
        is_corrupt: matches!(error, StartError::Corrupt(_))
            || Corruption::of_start(&error).is_some(),
        error: error.to_string().into(),
    }
}
