//! The first step of a graceful shutdown.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use littleraft::Replica;
use littleraft::error::TransferError;
use littleraft::raw::RawStateMachine;
use littleraft::status::State;

/// Signals concern all replicas of the process.
static IS_SIGNALED: AtomicBool = AtomicBool::new(false);

/// Returns whether [`shutdown_signal`] has received a signal.
pub(crate) fn is_shutting_down() -> bool {
    IS_SIGNALED.load(Ordering::Relaxed)
}

/// Installs handlers for SIGTERM and Ctrl-C, and returns a future that resolves when the service
/// should drain its requests: after one of these signals, or once the replica has stopped.
///
/// A leader first transfers leadership, so that the other replicas' clients don't depend on a
/// process that is about to exit. The replica continues to run, so stop it after the drain.
/// After a signal, `/ready` and the command `status` fail.
///
/// ```no_run
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # async fn run(replica: Replica<Counter>) -> Result<(), Box<dyn std::error::Error>> {
/// # let (listener, routes) = (tokio::net::TcpListener::bind("").await?, axum::Router::new());
/// let shutdown = littleraft_admin::shutdown_signal(replica.clone())?;
/// axum::serve(listener, routes).with_graceful_shutdown(shutdown).await?;
/// replica.stop().await?;
/// # Ok(())
/// # }
/// # fn main() {}
/// ```
///
/// # Errors
/// Returns an error if a signal handler cannot be installed.
///
/// # Panics
/// Panics outside of a tokio runtime.
pub fn shutdown_signal<M: RawStateMachine>(
    replica: Replica<M>,
) -> io::Result<impl Future<Output = ()> + Send> {
    let signal = listen_for_signals()?;
    Ok(async move {
        tokio::select! {
            () = signal => {}
            _ = replica.status_when(|status| status.stopped.is_some()) => {}
        }
        step_down(&replica).await;
    })
}

/// Like [`shutdown_signal`], for a host with groups. After a signal, it first
/// [drains](littleraft_groups::Groups::drain) the host, for at most five seconds. A group that
/// stops does not begin the shutdown. Requires the feature `groups`.
///
/// # Errors
/// Returns an error if a signal handler cannot be installed.
///
/// # Panics
/// Panics outside of a tokio runtime.
#[cfg(feature = "groups")]
pub fn groups_shutdown_signal<M: RawStateMachine>(
    groups: littleraft_groups::Groups<M>,
) -> io::Result<impl Future<Output = ()> + Send> {
    /// A drain cannot succeed if all hosts shut down together.
    const DRAIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

    let signal = listen_for_signals()?;
    Ok(async move {
        tokio::select! {
            () = signal => {}
            _ = groups.stopped() => return,
        }
        if !matches!(tokio::time::timeout(DRAIN_TIMEOUT, groups.drain()).await, Ok(Ok(()))) {
            tracing::warn!("cannot transfer the leadership of all groups");
        }
    })
}

/// Installs the handlers, and returns a future that records the first signal.
fn listen_for_signals() -> io::Result<impl Future<Output = ()> + Send> {
    let (mut terminate, mut interrupt) = {
        #[cfg(unix)]
        {
            use tokio::signal::unix::{SignalKind, signal};
            let terminate = signal(SignalKind::terminate())?;
            (terminate, signal(SignalKind::interrupt())?)
        }
        #[cfg(windows)]
        {
            use tokio::signal::windows::{ctrl_c, ctrl_shutdown};
            (ctrl_shutdown()?, ctrl_c()?)
        }
    };
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        IS_SIGNALED.store(true, Ordering::Relaxed);
    })
}

/// Transfers leadership if the replica is the leader and has a successor, and logs a failure. This
/// is the first step of a shutdown, for a service that cannot use [`shutdown_signal`].
pub async fn step_down<M: RawStateMachine>(replica: &Replica<M>) {
    if replica.status().state == State::Leader {
        match replica.transfer_leadership(None).await {
            // A sole voter has no successor.
            Ok(_) | Err(TransferError::Invalid(_)) => {}
            Err(error) => tracing::warn!(%error, "cannot transfer leadership"),
        }
    }
}
