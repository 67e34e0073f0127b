//! Process shutdown. Only binaries may call these functions, because exiting during a test would
//! cause the whole test binary to be reported as passing.
#![allow(clippy::exit)]

use std::io::{Read, stdin};
use std::pin::Pin;
use std::time::Duration;
use std::{io, process, thread};

use littleraft::Replica;
use littleraft::error::StopReason;
use littleraft::raw::RawStateMachine;
use littleraft_admin::{NotReady, step_down};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::{ArchiveHandle, LogThrottle, StatusChanges, shutdown};

static WAITING_REPAIR: LogThrottle = LogThrottle::every(Duration::from_secs(10));

/// How long a draining replica keeps a leadership that has returned to it. Without this delay, a
/// cluster whose replicas are all draining would commit nothing.
const STEP_DOWN_INTERVAL: Duration = Duration::from_secs(1);

type Shutdown = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Ends the process on SIGTERM or SIGINT, or when its replica stops.
pub struct Process(oneshot::Sender<Shutdown>);

impl Process {
    /// Installs the signal handlers, without which the first process of a container ignores both
    /// signals. While the replica is starting or waiting for its peers, a signal exits the process
    /// immediately. This requires a multi-threaded runtime, because the start blocks its caller.
    ///
    /// # Errors
    /// Returns an error if the signal handlers cannot be installed.
    pub fn exit_on_signal() -> io::Result<Self> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let (sender, mut graceful) = oneshot::channel::<Shutdown>();
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            let Ok(shutdown) = graceful.try_recv() else {
                crate::log!("stopped by a signal during startup");
                process::exit(0);
            };
            shutdown.await;
        });
        Ok(Self(sender))
    }

    /// Logs leadership and repair events, and exits the process when the replica stops. From now
    /// on, a signal makes the replica transfer leadership, complete the running requests, and
    /// archive the last writes if it has been the leader.
    pub fn exit_with_replica<M: RawStateMachine>(
        self,
        replica: &Replica<M>,
        archiving: &ArchiveHandle<M>,
    ) {
        let leader = replica.clone();
        let transfer = async move { step_down(&leader).await };
        self.exit_after_transfer(replica, archiving, transfer);
    }

    /// Like [`exit_with_replica`](Self::exit_with_replica), with the app's own leadership
    /// `transfer`, which is first polled when the signal arrives.
    pub fn exit_after_transfer<M: RawStateMachine>(
        self,
        replica: &Replica<M>,
        archiving: &ArchiveHandle<M>,
        transfer: impl Future<Output = ()> + Send + 'static,
    ) {
        let stopping = replica.clone();
        let archiver = archiving.clone();
        // Sending fails only if the process is already exiting.
        let _ = self.0.send(Box::pin(async move {
            shutdown::await_transfer(transfer).await;
            tokio::spawn(avoid_leadership(stopping.clone()));
            shutdown::drain().await;
            let _ = spawn_blocking(move || archiver.stop()).await;
            // The thread below reports the result.
            let _ = stopping.stop().await;
        }));
        let replica = replica.clone();
        let archiving = archiving.clone();
        let runtime = Handle::current();
        thread::spawn(move || {
            runtime.block_on(log_changes(StatusChanges::new(&replica)));
            archiving.stop();
            // This waits until the replica's files are closed.
            let reason = replica.stop().wait().err().or(replica.status().stopped);
            let reason = reason.unwrap_or(StopReason::Requested);
            crate::log!("replica {} has stopped: {reason}", replica.id());
            process::exit(reason.is_failure().into());
        });
    }
}

/// Transfers leadership again whenever it returns, for example because of a priority. The client
/// port is closed during the drain, so the other replicas cannot forward requests to it.
async fn avoid_leadership<M: RawStateMachine>(replica: Replica<M>) {
    loop {
        sleep(STEP_DOWN_INTERVAL).await;
        step_down(&replica).await;
    }
}

/// Logs leadership and repair events until the replica stops.
async fn log_changes<M: RawStateMachine>(mut changes: StatusChanges<M>) {
    let mut leader = None;
    let mut was_repairing = false;
    while let Some(status) = changes.next().await {
        let id = status.id;
        if status.leader != leader && status.leader == Some(id) {
            crate::log!("replica {id} is the leader");
        }
        let repair = status
            .repair
            .as_ref()
            .filter(|repair| repair.finished_at.is_none());
        match &repair {
            Some(repair) if !was_repairing => {
                crate::log!("replica {id} is repairing: {}", repair.cause);
            }
            None if was_repairing => crate::log!("replica {id} is repaired"),
            _ => {}
        }
        if let Some(reason) = NotReady::of_wait(&status) {
            WAITING_REPAIR.emit(format_args!("replica {id} is {reason}"));
        }
        leader = status.leader;
        was_repairing = repair.is_some();
    }
}

/// Exits the process when standard input is closed.
pub fn exit_on_stdin_eof() {
    thread::spawn(|| {
        // A read error is treated as end of input.
        let _ = stdin().read_to_end(&mut Vec::new());
        process::exit(0);
    });
}
