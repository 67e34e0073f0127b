//! Drives a [`Node`] on real threads.
//!
//! The caller of `start` takes the steps that need no peer, so that it receives local errors. The
//! Raft thread takes all further steps, and runs each engine.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use littleraft_engine::Corruption;
use littleraft_engine::error::{JoinError, StartError, StopReason};
use littleraft_engine::raw::RawStateMachine;

use super::host::{Factory, RealHost};
use super::{Builder, max_command_bytes};
use crate::lifecycle::{Node, Step};
use crate::repair::RepairError;
use crate::replica::Replica;
use crate::runtime::panicked;
use crate::transport::Inbox;

/// When the reason for a wait is first logged, and the interval at which that is repeated.
const LOG_DELAY: Duration = Duration::from_secs(1);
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
            .map_err(|error| StartError::io("cannot spawn a thread", error))?;

        let (mut cluster, rules) = (settings.transport()?, settings.rules());
        settings.cluster = None;
        let max_message_bytes = cluster.max_message_bytes();
        let runtime = settings.create_runtime(max_message_bytes);
        let inbox = Inbox::new(&settings.own_address(), runtime.clone());
        let max_command_bytes = max_command_bytes(max_message_bytes);
        let replica = Replica::new(runtime.clone(), max_command_bytes, inbox.clone(), rules);
        Arc::get_mut(&mut cluster)
            .expect("transport should not be shared before it starts")
            .start(inbox)
            .map_err(|error| StartError::io("cannot start the transport", error))?;
        let node = Node::new(
            settings.node_settings(max_message_bytes),
            settings.plan_repairs(),
            settings.stop_marker(),
            runtime.status.clone(),
        );
        let host = RealHost {
            cluster,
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
        let has_check = self.host.settings.bootstrap_check.is_some();
        while self.node.engine().is_none() && self.log_at.is_none() {
            // The application's check may block.
            if has_check && self.node.deadline().is_some() {
                break;
            }
            self.step()?;
        }
        Ok(())
    }

    /// Runs the replica until it has stopped permanently and released all its resources.
    fn run(mut self) {
        let runtime = self.host.runtime.clone();
        let error = loop {
            let advance = || {
                self.run_engine();
                self.step()
            };
            match catch_unwind(AssertUnwindSafe(advance)) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => break error,
                Err(panic) => break StartError::Stopped(panicked(&*panic)),
            }
        };
        // Dropping the node fails the waiting requests, whose callers may then read the status.
        runtime.status.stopped(stop_reason(&error));
        // The factory and a custom transport are user code, which may panic when it is dropped.
        drop(catch_unwind(AssertUnwindSafe(|| drop(self))));
        runtime.finish();
        // A removal is not a failure, whether or not the member had to run to learn of it.
        let is_removed = matches!(error, StartError::Stopped(StopReason::Removed));
        runtime
            .started
            .set(if is_removed { Ok(()) } else { Err(error) });
    }

    /// Runs the engine until it stops, if one has started.
    fn run_engine(&mut self) {
        if let Some(background) = self.host.background.take() {
            self.host.runtime.run_engine(&mut self.node, background);
            if self.node.corruption().is_some() {
                self.host.before_repair();
            }
        }
    }

    /// Takes a step toward the next engine.
    fn step(&mut self) -> Result<(), StartError> {
        let inputs = self.host.runtime.wait_while_joining(&self.node);
        // A joining node takes the inputs in any case, so that it fails the requests among them.
        if inputs.is_empty() {
            self.check_stop()?;
        }
        match self.node.step(&mut self.host, inputs) {
            Step::Started => {
                self.log_at = None;
                self.host.runtime.started.set(Ok(()));
            }
            Step::FoundCorruption => self.host.before_repair(),
            Step::Continue | Step::Repaired => {}
            Step::Waiting(reason) => {
                self.check_stop()?;
                self.report_wait(&reason);
            }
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

    /// Logs why the replica has not entered its cluster, unless that takes only a moment. A repair
    /// that takes longer counts as started, so that the application can serve its status.
    fn report_wait(&mut self, reason: &JoinError) {
        let (runtime, now) = (&self.host.runtime, Instant::now());
        runtime.route_to_expected_members();
        let is_expected = matches!(reason, JoinError::Idle | JoinError::SoleMember);
        if now >= *self.log_at.get_or_insert(now + LOG_DELAY) && !is_expected {
            self.log_at = Some(now + LOG_INTERVAL);
            runtime.warn_while_joining(reason);
            if self.node.corruption().is_some() {
                runtime.started.set(Ok(()));
            }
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
