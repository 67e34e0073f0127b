//! Reads all records of the store now and then, so that damage is found while the other members still have the data.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::store::{Reader, Revision};

/// A pass reads this many bytes at a time, and pauses after them: 10 MB a second.
const STEP_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(100);
const EXISTENCE_INTERVAL: Duration = Duration::from_secs(1);

/// Makes a pass after each interval. Damage fails the store, which starts a repair.
pub(super) async fn run(reader: Reader, interval: Duration) {
    // The library reads the log at the end of each interval.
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

/// Fails the store, which starts a repair, if the store's file is deleted.
pub(super) async fn watch_file(reader: Reader) {
    while reader.check_exists().is_ok() {
        sleep(EXISTENCE_INTERVAL).await;
    }
}
