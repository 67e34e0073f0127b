//! The phases of a graceful shutdown. First, a leader transfers leadership. While the process is
//! *draining*, it accepts no new requests and completes the running ones. Once it is *stopping*, it
//! sends no more responses.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// How long the leadership transfer can delay the shutdown. Together with the drain and the
/// archiver, it must fit in the 30 seconds that systemd and Kubernetes allow.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long running requests can delay the shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Each open connection holds a receiver.
static IS_DRAINING: LazyLock<watch::Sender<bool>> = LazyLock::new(watch::Sender::default);
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Waits for a leadership `transfer`, for at most [`TRANSFER_TIMEOUT`].
pub async fn await_transfer(transfer: impl Future<Output = ()>) {
    if timeout(TRANSFER_TIMEOUT, transfer).await.is_err() {
        crate::log!("the leadership transfer timed out after {TRANSFER_TIMEOUT:?}");
    }
}

/// Returns whether the drain has begun.
pub fn is_draining() -> bool {
    *IS_DRAINING.borrow()
}

/// Waits until the drain has begun.
pub async fn draining() {
    let mut receiver = IS_DRAINING.subscribe();
    let changed = receiver.wait_for(|is_draining| *is_draining).await;
    changed.expect("a static sender should never be dropped");
}

/// Runs `future`, or cancels it and returns `None` once the drain has begun.
pub async fn unless_draining<T>(future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = draining() => None,
        output = future => Some(output),
    }
}

/// Returns a guard that delays the shutdown until it is dropped.
pub(crate) fn guard() -> impl Send {
    IS_DRAINING.subscribe()
}

/// Returns whether the process must no longer send responses, because a write that is acknowledged
/// at this point might not be archived.
pub(crate) fn is_stopping() -> bool {
    IS_STOPPING.load(Ordering::SeqCst)
}

/// Begins the drain, and waits for the running requests.
pub(crate) async fn drain() {
    IS_DRAINING.send_replace(true);
    if timeout(DRAIN_TIMEOUT, IS_DRAINING.closed()).await.is_err() {
        crate::log!("aborting the requests that are still running after {DRAIN_TIMEOUT:?}");
    }
    IS_STOPPING.store(true, Ordering::SeqCst);
}
