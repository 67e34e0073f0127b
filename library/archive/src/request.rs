//! Timeouts and retries for a request to the object store.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use littleraft::internal::Backoff;
use object_store::Error;
use tokio::time::{Instant, sleep, timeout};
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

/// The length limit of a store's error message, in characters. Some stores echo the whole request.
const REASON_CHARS_MAX: usize = 400;
/// The initial and maximum backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// The number of bytes that the slowest supported link transfers per response timeout.
const BYTES_PER_TIMEOUT: usize = 512 << 10;

/// The timeouts of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// How long to wait for a response to a small request, or for the next part of a response.
    pub response: Duration,
    /// How long transient failures are retried, measured from the first failure.
    pub retry: Duration,
}

impl Timeouts {
    pub const HTTP: Self = Self {
        response: Duration::from_secs(60),
        retry: Duration::from_secs(120),
    };
    /// The timeouts for directories and custom stores.
    pub const OTHER: Self = Self {
        response: Duration::from_secs(300),
        retry: Duration::ZERO,
    };

    /// Waits for a response, with a timeout that grows with the number of bytes that are uploaded.
    pub async fn limit<T>(
        self,
        bytes: usize,
        response: impl Future<Output = object_store::Result<T>>,
    ) -> object_store::Result<T> {
        let limit = self
            .response
            .mul_f64(1.0 + bytes as f64 / BYTES_PER_TIMEOUT as f64);
        timeout(limit, response).await.map_err(|_| Error::Generic {
            store: "timeout",
            source: format!("no response for {limit:.0?}").into(),
        })?
    }

    /// Runs a request, with exponential backoff after transient failures. Calls `retrying` before
    /// each retry.
    pub async fn run<T, F: Future<Output = object_store::Result<T>>>(
        self,
        request: impl Fn() -> F,
        retrying: impl Fn(&str),
    ) -> Result<T, String> {
        let mut failed_at = None;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            // Suppress logging, because `object_store` logs each of its own retries. Also catch
            // panics, because `object_store` panics if credentials are not valid in an HTTP header,
            // and credentials from files and metadata services cannot be checked in advance.
            let attempt = AssertUnwindSafe(request().with_subscriber(NoSubscriber::default()));
            let panicked =
                "the object store client panicked; check the endpoint and the credentials";
            let error = match attempt.catch_unwind().await.map_err(|_| panicked)? {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let is_expired = failed_at.get_or_insert_with(Instant::now).elapsed() >= self.retry;
            // Permanent failures, such as a denied permission, have variants of their own.
            if is_expired || !matches!(error, Error::Generic { .. }) {
                return Err(explain(&error));
            }
            retrying(&explain(&error));
            sleep(backoff.advance()).await;
        }
    }
}

/// Formats an error on one line, with its root cause and a hint for authentication failures.
pub(crate) fn explain(error: &(dyn std::error::Error + 'static)) -> String {
    let full_text = error.to_string();
    let words = full_text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut text: String = words.chars().take(REASON_CHARS_MAX).collect();
    let causes = std::iter::successors(Some(error), |cause| cause.source());
    if let Some(cause) = causes
        .last()
        .map(ToString::to_string)
        .filter(|text| !full_text.contains(text))
    {
        text += &format!(": {cause}");
    }
    // Without credentials, the client queries the cloud metadata service at this address.
    if ["169.254.169.254", "403 Forbidden", "401 Unauthorized"]
        .iter()
        .any(|marker| full_text.contains(marker))
    {
        text += "; check that the credentials are set and valid (for S3: AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY)";
    }
    text
}
