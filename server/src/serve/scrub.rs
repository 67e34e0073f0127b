//! Periodically reads every record in the store, so that corruption is detected while other members
//! still have intact copies.

use std::future::pending;
use std::panic::resume_unwind;
use std::time::Duration;

use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use crate::store::{Reader, Revision, StoreError};

/// The number of bytes that a scrub reads between pauses. This limits the scrub to 10 MB/s.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
const EXISTENCE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks of whether a postponed repair can start.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const RETRIES_PER_WARNING: u64 = 60;

/// Scrubs the store once per interval, and whenever a read suspects corruption. If corruption is
/// found, the store is marked as failed, which triggers a repair. A repair takes this member out of
/// service, so it is postponed until `can_repair` returns `true`.
pub(super) async fn run(reader: Reader, interval: Duration, can_repair: impl Fn() -> bool) {
    let error = loop {
        tokio::select! {
            () = sleep(interval) => {}
            () = reader.suspected() => {}
        }
        if let Err(error) = scrub(&reader).await {
            break error;
        }
    };
    for attempt in 0.. {
        if can_repair() {
            break;
        }
        if attempt % RETRIES_PER_WARNING == 0 {
            let text = "postponing the repair of the store, because the cluster needs this member";
            tracing::error!(%error, "{text}");
        }
        sleep(RETRY_INTERVAL).await;
    }
    reader.fail(error);
}

async fn scrub(reader: &Reader) -> Result<(), StoreError> {
    let mut next = Some(Revision::default());
    while let Some(from) = next {
        let reader = reader.clone();
        next = run_blocking(move || reader.scrub(from, STEP_BYTES)).await?;
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Runs `work` on a blocking thread, and logs and propagates its panic. Never returns if the
/// runtime shuts down first.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => {
            tracing::error!("the scrub has panicked, and is disabled until this member restarts");
            resume_unwind(panic)
        }
        Err(Err(_canceled)) => pending().await,
    }
}

/// Checks periodically that the store file exists. If the file is deleted, the store is marked as
/// failed, which triggers a repair.
pub(super) async fn watch_file(reader: Reader) {
    while reader.check_exists().is_ok() {
        sleep(EXISTENCE_INTERVAL).await;
    }
}
