//! Timeouts and retries for a request to the object store.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use little_raft_core::Backoff;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

/// The length limit of a store's error message, in characters. Some stores echo the whole request.
const REASON_CHARS_MAX: usize = 400;
/// The initial and maximum backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// The maximum number of bytes that the socket buffers on both ends are assumed to hold.
const BUFFERED_MAX: usize = 8 << 20;
/// The number of buffered bytes that the slowest supported link transfers per idle timeout.
const BYTES_PER_TIMEOUT: usize = 512 << 10;

tokio::task_local! {
    static ATTEMPT: Arc<Attempt>;
}

/// The timeouts of a request. The total duration of a request is unlimited, because the link may be
/// slow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// The time without progress after which an attempt fails.
    pub idle: Duration,
    /// How long transient failures are retried, measured from the first failure.
    pub retry: Duration,
}

/// The state of a running attempt, which the HTTP client updates.
pub(crate) struct Attempt {
    /// The time at which the attempt last made progress, and the number of bytes that may have been
    /// in socket buffers at that time.
    progress: Mutex<(Instant, usize)>,
    is_transient: AtomicBool,
}

impl Timeouts {
    pub const HTTP: Self = Self {
        idle: Duration::from_secs(60),
        retry: Duration::from_secs(120),
    };
    /// The timeouts for directories and custom stores, whose uploads report no progress.
    pub const OTHER: Self = Self {
        idle: Duration::from_secs(300),
        retry: Duration::ZERO,
    };

    /// Runs a request, with exponential backoff after transient failures. Calls `retrying` before
    /// each retry.
    pub async fn run<T, F: Future<Output = object_store::Result<T>>>(
        self,
        request: impl Fn() -> F,
        retrying: impl Fn(&str),
    ) -> Result<T, String> {
        let (mut failed_at, mut backoff) = (None, Backoff::new(BACKOFF_MIN, BACKOFF_MAX));
        loop {
            let attempt = Attempt::new();
            let reason = match attempt.run(request(), self.idle).await {
                Ok(value) => return Ok(value),
                Err(reason) => reason,
            };
            let is_expired = failed_at.get_or_insert_with(Instant::now).elapsed() >= self.retry;
            if is_expired || !attempt.is_transient.load(Ordering::Relaxed) {
                return Err(reason);
            }
            retrying(&reason);
            sleep(backoff.advance()).await;
        }
    }
}

impl Attempt {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            progress: Mutex::new((Instant::now(), 0)),
            is_transient: AtomicBool::new(false),
        })
    }

    /// Returns the attempt that is being polled, or a new, unused attempt if called outside of a
    /// request.
    pub fn current() -> Arc<Self> {
        ATTEMPT.try_with(Arc::clone).unwrap_or_else(|_| Self::new())
    }

    /// Restarts the idle timeout, and extends it in proportion to the number of bytes that were
    /// sent without a response. The extension is needed because those bytes may still be in socket
    /// buffers, where their progress cannot be observed.
    pub fn progress(&self, sent: usize) {
        let progress = self.progress.lock();
        *progress.unwrap_or_else(PoisonError::into_inner) =
            (Instant::now(), sent.min(BUFFERED_MAX));
    }

    /// Records whether the latest HTTP exchange failed in a way that a retry may fix.
    pub fn set_transient(&self, is_transient: bool) {
        self.is_transient.store(is_transient, Ordering::Relaxed);
    }

    fn deadline(&self, idle: Duration) -> Instant {
        let (at, buffered) = *self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        at + idle.mul_f64(1.0 + buffered as f64 / BYTES_PER_TIMEOUT as f64)
    }

    async fn run<T>(
        self: &Arc<Self>,
        request: impl Future<Output = object_store::Result<T>>,
        idle: Duration,
    ) -> Result<T, String> {
        // Suppress logging, because `object_store` logs each of its own retries. Also catch panics,
        // because `object_store` panics if credentials are not valid in an HTTP header, and
        // credentials from files and metadata services cannot be checked in advance.
        let request = AssertUnwindSafe(request.with_subscriber(NoSubscriber::default()));
        let mut request = pin!(ATTEMPT.scope(self.clone(), request.catch_unwind()));
        while Instant::now() < self.deadline(idle) {
            if let Ok(result) = timeout_at(self.deadline(idle), &mut request).await {
                let panicked =
                    "the object store client panicked; check the endpoint and the credentials";
                return result
                    .map_err(|_| panicked)?
                    .map_err(|error| explain(&error));
            }
        }
        self.set_transient(true);
        Err(format!("no data was transferred for {idle:?}"))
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
