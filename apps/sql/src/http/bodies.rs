//! Buffers request bodies, with limits on the size of each body, the total size of all bodies, and
//! the transfer time.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::failure::Failure;
use crate::http::response::reject;

/// The maximum size of a body in bytes.
pub const BODY_BYTES_MAX: usize = 64 << 20;
/// The maximum total size of all bodies in bytes.
const BUDGET_BYTES: usize = 4 * BODY_BYTES_MAX;
/// The number of bytes per body that do not count against the memory budget, so that large requests
/// cannot starve small requests.
const FREE_BYTES: usize = 64 << 10;
/// The timeout for receiving a body.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The memory budget for all bodies, with one permit per byte.
#[derive(Clone)]
pub struct MemoryBudget(Arc<Semaphore>);

impl Default for MemoryBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_BYTES)))
    }
}

/// Middleware that reads the whole request body, and holds the body's memory permit until the
/// response is ready.
pub async fn collect(State(budget): State<MemoryBudget>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    match timeout(TIMEOUT, budget.read(body)).await {
        Ok(Ok((body, _permit))) => next.run(Request::from_parts(parts, body.into())).await,
        Ok(Err((status, failure))) => reject(status, failure),
        Err(_) => {
            let failure = Failure::invalid("timed out reading the request body");
            reject(StatusCode::REQUEST_TIMEOUT, failure)
        }
    }
}

impl MemoryBudget {
    async fn read(
        &self,
        body: Body,
    ) -> Result<(Vec<u8>, SemaphorePermit<'_>), (StatusCode, Failure)> {
        let mut buffer = Vec::new();
        let mut permit = self.take(0)?;
        let mut body = body.into_data_stream();
        while let Some(bytes) = body.next().await {
            let bytes = bytes.map_err(|error| {
                let failure = Failure::invalid(format!("request body is truncated: {error}"));
                (StatusCode::BAD_REQUEST, failure)
            })?;
            let length = buffer.len() + bytes.len();
            if length > BODY_BYTES_MAX {
                let failure = Failure::invalid(format!(
                    "request body too large (limit: {BODY_BYTES_MAX} bytes)"
                ));
                return Err((StatusCode::PAYLOAD_TOO_LARGE, failure));
            }
            permit.merge(self.take(length.saturating_sub(FREE_BYTES) - permit.num_permits())?);
            buffer.extend_from_slice(&bytes);
        }
        Ok((buffer, permit))
    }

    fn take(&self, bytes: usize) -> Result<SemaphorePermit<'_>, (StatusCode, Failure)> {
        self.0.try_acquire_many(bytes as u32).map_err(|_| {
            let failure = Failure::busy("too many large requests in flight");
            (StatusCode::SERVICE_UNAVAILABLE, failure)
        })
    }
}
