//! Limits how many heavy tests run concurrently, so that they do not cause each other to time out.

use tokio::sync::Semaphore;

use crate::common::timeouts;

/// The number of tests that run at once.
static PERMITS: Semaphore = Semaphore::const_new(3);

/// Waits for a permit and then runs a test's future. The timeout starts once the permit is
/// acquired.
pub fn block_on<T>(scenario: impl Future<Output = T>) -> T {
    let waiting = tokio::runtime::Builder::new_current_thread().build();
    let waiting = waiting.expect("runtime should start");
    let _permit = waiting.block_on(PERMITS.acquire());
    timeouts::block_on(scenario)
}
