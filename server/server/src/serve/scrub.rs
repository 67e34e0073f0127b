//! Periodically reads every record in the store, so that corruption is detected while other members
//! still have intact copies.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::store::{Reader, Revision};

/// The number of bytes that a scrub reads between pauses. This limits the scrub to 10 MB/s.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
const EXISTENCE_INTERVAL: Duration = Duration::from_secs(1);

/// Scrubs the store once per interval. If corruption is found, the store is marked as failed, which
/// triggers a repair.
pub(super) async fn run(reader: Reader, interval: Duration) {
    // Wait half an interval so that this scrub does not coincide with the library's log scrub,
    // which runs at the end of each interval.
    sleep(interval / 2).await;
    loop {
        let mut next = Some(Revision::default());
        while let Some(from) = next {
            let reader = reader.clone();
            let step = spawn_blocking(move || reader.scrub(from, STEP_BYTES)).await;
            let Ok(Ok(after)) = step else { return };
            next = after;
            sleep(PAUSE).await;
        }
        sleep(interval).await;
    }
}

/// Checks periodically that the store file exists. If the file is deleted, the store is marked as
/// failed, which triggers a repair.
pub(super) async fn watch_file(reader: Reader) {
    while reader.check_exists().is_ok() {
        sleep(EXISTENCE_INTERVAL).await;
    }
}
