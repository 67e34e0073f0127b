//! Drives a [`Node`] on real threads.
//!
//! The caller of `start` takes the steps that need no peer, so that it receives local errors. The
//! Raft thread takes all further steps, and runs each engine.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use littleraft_engine::error::{StartError, StopReason};
use littleraft_engine::raw::RawStateMachine;
use littleraft_node::{Corruption, Node, RepairError, Step};

use super::host::{Factory, RealHost};
use super::{Builder, max_command_bytes};
use crate::client::RemotePeers;
use crate::replica::Replica;
use crate::runtime::panicked;
use crate::transport::{Inbox, Requester};

/// The interval at which the reason for a wait is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Driver<M: RawStateMachine> {
    /// Declared first, so that a state machine is dropped before its factory.
    node: Node<M>,
    host: RealHost<M>,
    /// When the reason for a wait is logged next.
    log_at: Option<Instant>,
}

impl<M: RawStateMachine> Driver<M> {
    pub(super) fn start(
        mut settings: Builder<M>,
        factory: Factory<M>,
    ) -> Result<Replica<M>, StartError> {
        // Spawn the thread first, so that a spawn failure does not leak running workers.
        let (sender, receiver) = mpsc::sync_channel::<Self>(1);
        let thread = thread::Builder::new().name("raft".into());
        thread
            .spawn(move || receiver.recv().map(Self::run))
            .map_err(|error| StartError::Thread(error.into()))?;

        let (mut cluster, has_hosts) = (settings.transport()?, settings.cluster.take().is_none());
        let max_message_bytes = cluster.max_message_bytes();
        let runtime = settings.create_runtime(max_message_bytes);
        let replica = Replica::new(
            runtime.clone(),
            max_command_bytes(max_message_bytes),
            has_hosts,
        );
        replica.serve_requests(crate::serving::answer);
        let bootstrap = settings.plan_bootstrap();
        Arc::get_mut(&mut cluster)
            .expect("transport should not be shared before it starts")
            .start(Inbox::new(&bootstrap.settings.address, runtime.clone()))
            .map_err(|error| StartError::Cluster(error.into()))?;
        runtime.use_transport(&cluster);
        let node = Node::new(bootstrap, settings.repairer.clone(), runtime.status.clone());
        let host = RealHost {
            peers: RemotePeers(Requester {
                cluster,
                cancellation: settings.stopping.clone(),
            }),
            settings,
            factory,
            runtime,
            background: None,
        };
        let mut driver = Self {
            node,
            host,
            log_at: None,
        };
        driver.start_locally()?;
        assert!(
            sender.send(driver).is_ok(),
            "Raft thread should still be waiting"
        );
        Ok(replica)
    }

    fn start_locally(&mut self) -> Result<(), StartError> {
        while self.node.running().is_none() && self.log_at.is_none() {
            if self.node.idle().is_some() {
                self.host.runtime.become_idle();
            }
            if self.node.needs_peers() {
                return self.host.settings.check_data_dir();
            }
            self.step()?;
        }
        Ok(())
    }

    /// Runs the replica until it has stopped permanently and released all its resources.
    fn run(mut self) {
        let runtime = self.host.runtime.clone();
        let error = loop {
            match catch_unwind(AssertUnwindSafe(|| self.step())) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => break error,
                Err(panic) => break StartError::Stopped(panicked(&*panic)),
            }
        };
        // The factory and a custom transport are user code, which may panic when it is dropped.
        drop(catch_unwind(AssertUnwindSafe(|| drop(self))));
        runtime.finish(stop_reason(&error));
        // A removal is not a failure, whether or not the member had to run to learn of it.
        let is_removed = matches!(error, StartError::Stopped(StopReason::Removed));
        runtime
            .started
            .set(if is_removed { Ok(()) } else { Err(error) });
    }

    /// Runs the engine if there is one, and otherwise takes a step toward the next one.
    fn step(&mut self) -> Result<(), StartError> {
        if let Some(background) = self.host.background.take() {
            self.host.runtime.run_engine(&mut self.node, background);
            if self.node.corruption().is_some() {
                self.host.before_repair();
            }
        }
        self.check_stop()?;
        if let Some(machine) = self.node.idle() {
            if self.host.accept_invitation(machine)? {
                self.node.configure(self.host.settings.plan_bootstrap());
            }
            return Ok(());
        }
        match self.node.step(&mut self.host) {
            Step::Started => {
                self.log_at = None;
                self.host.runtime.started.set(Ok(()));
            }
            // A stop interrupts requests, so the outcome of the step is meaningless.
            _ if self.host.settings.stopping.is_cancelled() => return self.check_stop(),
            Step::FoundCorruption => self.host.before_repair(),
            Step::Continue | Step::Repaired => {}
            Step::Blocked(reason) => {
                self.host.runtime.become_idle();
                self.log_wait(format!(
                    "this member has no data, and is waiting for a member that has; it does not \
                     bootstrap a new cluster, because {reason}"
                ));
            }
            Step::Waiting(reason, delay) => self.wait(reason, delay),
            Step::Abandoned(why, error) => return Err(self.abandon(why, error)),
            Step::Failed(error) => return Err(error),
        }
        Ok(())
    }

    fn check_stop(&self) -> Result<(), StartError> {
        if self.host.settings.stopping.is_cancelled() {
            return Err(StartError::Stopped(self.node.stop_reason()));
        }
        Ok(())
    }

    /// Logs why the repair is waiting, and sleeps until its next attempt.
    fn wait(&mut self, reason: String, delay: Duration) {
        self.host.runtime.reject_queued();
        self.log_wait(RepairError::Waiting(reason).to_string());
        self.host.runtime.started.set(Ok(()));
        self.host.settings.stopping.wait(delay);
    }

    fn log_wait(&mut self, warning: String) {
        let now = Instant::now();
        if self.log_at.is_none_or(|at| now >= at) {
            self.host.runtime.warn(warning);
            self.log_at = Some(now + LOG_INTERVAL);
        }
    }

    fn abandon(&self, why: RepairError, error: Option<StartError>) -> StartError {
        match why {
            RepairError::Removed => return StartError::Stopped(StopReason::Removed),
            RepairError::Alone => {}
            _ => tracing::error!(id = %self.host.settings.id, "cannot repair this member: {why}"),
        }
        error.unwrap_or_else(|| StartError::Stopped(self.node.stop_reason()))
    }
}

fn stop_reason(error: &StartError) -> StopReason {
    match error {
        StartError::Stopped(reason) => reason.clone(),
        _ => StopReason::StartFailed {
            is_corrupt: Corruption::of_start(error).is_some(),
            error: error.to_string().into(),
        },
    }
}
