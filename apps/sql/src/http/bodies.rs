//! The bodies of calls are in memory. They have bounds: in bytes for each and for all together, and in time.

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
use crate::http::refuse;

/// The largest body, in bytes.
pub const BODY_MAX: usize = 64 << 20;
/// The most bytes of all bodies together.
const BUDGET: usize = 4 * BODY_MAX;
/// The first bytes of each body don't count. So large calls can't keep small ones out.
const FREE: usize = 64 << 10;
/// Time in which a body must have come.
const PATIENCE: Duration = Duration::from_secs(60);

/// The memory that all bodies share. It has a permit for each byte.
#[derive(Clone)]
pub struct MemoryBudget(Arc<Semaphore>);

impl Default for MemoryBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET)))
    }
}

/// Reads the whole body of a call, and keeps its permit until the call is answered.
pub async fn collect(State(budget): State<MemoryBudget>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    match timeout(PATIENCE, budget.read(body)).await {
        Ok(Ok((body, _permit))) => next.run(Request::from_parts(parts, body.into())).await,
        Ok(Err((status, failure))) => refuse(status, failure),
        Err(_) => {
            let failure = Failure::invalid("the rest of the body hasn't come");
            refuse(StatusCode::REQUEST_TIMEOUT, failure)
        }
    }
}

impl MemoryBudget {
    async fn read(
        &self,
        body: Body,
    ) -> Result<(Vec<u8>, SemaphorePermit<'_>), (StatusCode, Failure)> {
        let (mut whole, mut permit) = (Vec::new(), self.take(0)?);
        let mut body = body.into_data_stream();
        while let Some(bytes) = body.next().await {
            let cut_off = |_| {
                (
                    StatusCode::BAD_REQUEST,
                    Failure::invalid("the body is cut off"),
                )
            };
            let bytes = bytes.map_err(cut_off)?;
            let length = whole.len() + bytes.len();
            if length > BODY_MAX {
                let failure = Failure::invalid(format!("the body has more than {BODY_MAX} bytes"));
                return Err((StatusCode::PAYLOAD_TOO_LARGE, failure));
            }
            permit.merge(self.take(length.saturating_sub(FREE) - permit.num_permits())?);
            whole.extend_from_slice(&bytes);
        }
        Ok((whole, permit))
    }

    fn take(&self, bytes: usize) -> Result<SemaphorePermit<'_>, (StatusCode, Failure)> {
        self.0.try_acquire_many(bytes as u32).map_err(|_| {
            let failure = Failure::busy("too many large calls are on their way");
            (StatusCode::SERVICE_UNAVAILABLE, failure)
        })
    }
}
