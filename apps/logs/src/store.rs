//! The write path that all HTTP ingestion formats share.

use std::sync::Arc;

use axum::http::StatusCode;
use littleraft::error::ProposeError;

use crate::error::HttpError;
use crate::line::{Batch, Streams, idempotency_key};
use crate::logs::StreamLimit;
use crate::memory::MemoryPermit;
use crate::rejection::Rejections;
use crate::service::Service;
use crate::tenant::Tenant;

/// Stores the lines that `parse` extracts from `body`, and returns a summary of the rejected ones.
/// Retries of a request within an hour are deduplicated.
///
/// # Errors
/// Returns an error if there are too many lines or streams, the cluster is unavailable, or `parse`
/// fails.
pub async fn store(
    service: &Arc<Service>,
    tenant: Tenant,
    body: Vec<u8>,
    mut permit: MemoryPermit,
    parse: impl FnOnce(&[u8]) -> Result<Streams, HttpError> + Send + 'static,
) -> Result<Option<Rejections>, HttpError> {
    service.disk.admit().map_err(HttpError::unavailable)?;
    service.catch_up().await.map_err(HttpError::unavailable)?;
    let bytes = body.len();
    let shared = Arc::clone(service);
    let prepared = service.decode(bytes, move || prepare(&shared, &tenant, parse(&body)?));
    let (command, rejection) = prepared.await?;
    if let Some(command) = command {
        permit.grow(command.len()).map_err(HttpError::unavailable)?;
        let pushed = service.unless_isolated(service.push(command)).await?;
        let pushed = pushed.map_err(|error| match error {
            // A 503 response would make the client retry forever.
            ProposeError::TooLarge { .. } => HttpError::too_large(error),
            _ => HttpError::unavailable(error),
        })?;
        if pushed.rejected_batch.is_some() {
            return Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, StreamLimit));
        }
    }
    Ok(rejection)
}

/// Returns the command for the valid lines, and a summary of the invalid ones.
fn prepare(
    service: &Service,
    tenant: &Tenant,
    mut streams: Streams,
) -> Result<(Option<Vec<u8>>, Option<Rejections>), HttpError> {
    // Assign the tenant before validation, because the tenant label counts towards the size limit
    // for labels.
    tenant.assign(&mut streams);
    let mut batch = Batch {
        idempotency_key: None,
        deduplicate: true,
        streams,
    };
    let rejection = service.remove_invalid(&mut batch);
    if batch.streams.is_empty() {
        return Ok((None, rejection));
    }
    // The idempotency key covers only the stored lines, so that a retry can add lines that were
    // rejected for being too far in the future.
    batch.idempotency_key = Some(key_of(&batch.streams)?);
    Ok((Some(service.command(vec![batch])), rejection))
}

/// Derives an idempotency key from the lines. The key does not depend on the order of the streams,
/// because a collector may reorder them when it retries.
fn key_of(streams: &Streams) -> Result<[u8; 16], HttpError> {
    let mut streams: Vec<_> = streams.iter().collect();
    streams.sort_by_key(|(labels, _)| labels);
    let content = postcard::to_stdvec(&streams).map_err(HttpError::bad_request)?;
    Ok(idempotency_key(&content))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::{Labels, Record};

    #[test]
    fn idempotency_key_ignores_stream_order() {
        let streams = |apps: &[&str]| -> Streams {
            let streams = apps.iter().map(|app| {
                let labels = Labels::from_iter([("app".to_owned(), app[..1].to_owned())]);
                let text = app.to_string();
                (
                    labels,
                    vec![Record {
                        text,
                        ..Record::default()
                    }],
                )
            });
            streams.collect()
        };
        let key = |apps: &[&str]| key_of(&streams(apps)).expect("streams should serialize");
        assert_eq!(key(&["a1", "b1", "a2"]), key(&["b1", "a1", "a2"]));
        // The order of lines within a stream matters.
        assert_ne!(key(&["a1", "b1", "a2"]), key(&["a2", "b1", "a1"]));
    }
}
