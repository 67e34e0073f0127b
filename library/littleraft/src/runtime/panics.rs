//! Contains panics in the application's code.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use futures_util::FutureExt;

use crate::error::{FatalCause, StopReason};

/// Runs application code that cannot leave the replicated state half changed, such as a read or a
/// destructor, so that the replica can continue if it panics.
///
/// # Errors
///
/// Returns a panic as an error that contains `name`, and logs it.
pub(crate) fn contain_panic<T>(name: &str, callback: impl FnOnce() -> T) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(callback)).map_err(|_| {
        let text = format!("`{name}` panicked");
        tracing::error!("{text}; the replica continues without the result");
        io::Error::other(text)
    })
}

/// Runs a future, and returns a panic as the reason to stop.
pub(crate) async fn catch_panic<F: Future>(future: F) -> Result<F::Output, StopReason> {
    AssertUnwindSafe(future).catch_unwind().await.map_err(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        FatalCause::Panic(text.unwrap_or("no panic message").into()).into()
    })
}
