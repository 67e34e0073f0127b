//! Turns for tests that keep a machine busy: all at once would hold each other up, and miss their time limits.

use tokio::sync::Semaphore;

use crate::bound;

/// The number of tests that run at once.
static PLACES: Semaphore = Semaphore::const_new(3);

/// Runs a test's future when it is its turn. Its time limit counts from then on.
pub fn block_on<T>(story: impl Future<Output = T>) -> T {
    let waiting = tokio::runtime::Builder::new_current_thread().build();
    let waiting = waiting.expect("a runtime starts");
    let _place = waiting.block_on(PLACES.acquire());
    bound::block_on(story)
}
