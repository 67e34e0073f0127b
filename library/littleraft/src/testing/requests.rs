//! The conformance check for a transport's optional requests.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{Violation, ensure, violation};
use crate::transport::Cluster;

const RESPONDS: &str = "`request` returns the bytes of `Inbox::respond`, even before `start`";
const AT_MOST_ONCE: &str = "a request is delivered at most once";
const TIMES_OUT: &str = "`request` fails after its timeout";
const HONEST: &str = "`ConnectionRefused` and `Unsupported` mean that a request was not delivered";

/// The timeout for an expected event.
const DEADLINE: Duration = Duration::from_secs(20);
/// A request that blocks the responder until it is released.
const HANG: &[u8] = b"hang";

/// A request handler that returns the request's bytes in reverse order.
#[derive(Default)]
pub(super) struct Responder {
    calls: AtomicU64,
    is_released: Mutex<bool>,
    released: Condvar,
}

impl Responder {
    pub(super) fn count_call(&self) {
        self.calls.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn respond(&self, request: &[u8]) -> Bytes {
        if request == HANG {
            let is_released = self.is_released.lock();
            let is_released = is_released.unwrap_or_else(PoisonError::into_inner);
            drop(
                self.released
                    .wait_timeout_while(is_released, DEADLINE, |released| !*released),
            );
        }
        reversed(request)
    }

    fn release(&self) {
        *self
            .is_released
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = true;
        self.released.notify_all();
    }

    fn take_calls(&self) -> u64 {
        self.calls.swap(0, Ordering::SeqCst)
    }
}

fn reversed(bytes: &[u8]) -> Bytes {
    bytes.iter().rev().copied().collect()
}

/// Checks the requests from `cluster` to `responder`. Returns `false` if they are unsupported.
pub(super) fn check(
    cluster: &impl Cluster,
    address: &str,
    responder: &Responder,
) -> Result<bool, Violation> {
    // Test an empty response, which is valid, and a response as large as a snapshot chunk, which
    // can be up to half the message size limit.
    for length in [100, 0, (cluster.max_message_bytes() / 2).min(1 << 20)] {
        let request: Bytes = (0..length).map(|offset| offset as u8).collect();
        if !round_trip(cluster, address, &request, responder)? {
            return Ok(false);
        }
    }
    let outcome = call(cluster, address, HANG.into(), Duration::from_millis(100));
    responder.release();
    let Err(error) = outcome else {
        return Err(violation(TIMES_OUT, "the call waited for a late response"));
    };
    check_error_kind(error.kind(), responder.take_calls())?;
    Ok(true)
}

/// Waits for the outcome of a request.
fn call(
    cluster: &impl Cluster,
    address: &str,
    request: Bytes,
    timeout: Duration,
) -> io::Result<Bytes> {
    let (sender, outcome) = mpsc::channel();
    cluster.request(
        address,
        request,
        timeout,
        Box::new(move |it| drop(sender.send(it))),
    );
    outcome
        .recv_timeout(2 * DEADLINE)
        .map_err(io::Error::other)?
}

/// Retries a request until it succeeds. Returns `false` if requests are unsupported.
fn round_trip(
    cluster: &impl Cluster,
    address: &str,
    request: &Bytes,
    responder: &Responder,
) -> Result<bool, Violation> {
    let (started_at, mut attempts) = (Instant::now(), 0);
    loop {
        attempts += 1;
        let outcome = call(cluster, address, request.clone(), DEADLINE / 4);
        let calls = responder.take_calls();
        let found = || format!("{attempts} requests caused {calls} calls");
        ensure(calls <= attempts, AT_MOST_ONCE, found)?;
        let error = match outcome {
            Ok(response) => {
                let found = || format!("a response of {} bytes was altered", request.len());
                return ensure(response == reversed(request), RESPONDS, found).map(|()| true);
            }
            Err(error) => error,
        };
        check_error_kind(error.kind(), calls)?;
        if error.kind() == ErrorKind::Unsupported {
            return Ok(false);
        }
        ensure(started_at.elapsed() < DEADLINE, RESPONDS, || {
            error.to_string()
        })?;
        thread::sleep(Duration::from_millis(10));
    }
}

fn check_error_kind(kind: ErrorKind, calls: u64) -> Result<(), Violation> {
    let denies_delivery = matches!(kind, ErrorKind::ConnectionRefused | ErrorKind::Unsupported);
    let found = || format!("a delivered request failed with {kind:?}");
    ensure(calls == 0 || !denies_delivery, HONEST, found)
}
