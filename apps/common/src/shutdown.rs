//! The two phases of a graceful shutdown. While the process is *draining*, it accepts no new
//! requests and completes the running ones. Once it is *stopping*, it sends no more responses.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// How long running requests can delay the shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Each open connection holds a receiver.
static IS_DRAINING: LazyLock<watch::Sender<bool>> = LazyLock::new(watch::Sender::default);
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Returns whether the shutdown has begun.
pub fn is_draining() -> bool {
    *IS_DRAINING.borrow()
}

/// Waits until the shutdown has begun.
pub async fn draining() {
    let mut receiver = IS_DRAINING.subscribe();
    let changed = receiver.wait_for(|is_draining| *is_draining).await;
    changed.expect("a static sender should never be dropped");
}

/// Runs `future`, or cancels it and returns `None` once the shutdown has begun.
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

/// Begins the shutdown, and waits for the running requests.
pub(crate) async fn drain() {
    IS_DRAINING.send_replace(true);
    if timeout(DRAIN_TIMEOUT, IS_DRAINING.closed()).await.is_err() {
        crate::log!("aborting the requests that are still running after {DRAIN_TIMEOUT:?}");
    }
    IS_STOPPING.store(true, Ordering::SeqCst);
}
