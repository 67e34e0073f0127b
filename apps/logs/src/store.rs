//! The way of a request's lines into the group, whatever their format is.

use std::sync::Arc;

use axum::http::StatusCode;
use little_raft::error::ProposeError;

use crate::answer::Refused;
use crate::line::{Batch, Streams};
use crate::logs::StreamLimit;
use crate::memory::MemoryPermit;
use crate::refusal::Refusal;
use crate::service::{Service, name};
use crate::tenant::Tenant;

/// Adds the lines that `parse` finds in a body, and returns those that can't be taken. The same request counts once, however often it is
/// sent within an hour.
///
/// # Errors
/// If the lines or streams are too many, the group doesn't answer, and those of `parse`.
pub async fn store(
    service: &Arc<Service>,
    tenant: Tenant,
    body: Vec<u8>,
    mut permit: MemoryPermit,
    parse: impl FnOnce(&[u8]) -> Result<Streams, Refused> + Send + 'static,
) -> Result<Option<Refusal>, Refused> {
    service.disk.admit().map_err(Refused::unavailable)?;
    let (bytes, own) = (body.len(), Arc::clone(service));
    let prepared = service.decode(bytes, move || prepare(&own, &tenant, parse(&body)?));
    let (command, refusal) = prepared.await?;
    if let Some(command) = command {
        permit.grow(command.len()).map_err(Refused::unavailable)?;
        let pushed = service.push(command).await.map_err(|error| match error {
            // A client would send it again for ever, if it were told that the group is unavailable.
            ProposeError::TooLarge { .. } => Refused::too_large(error),
            _ => Refused::unavailable(error),
        })?;
        if pushed.rejected_batch.is_some() {
            return Err(Refused::new(StatusCode::TOO_MANY_REQUESTS, StreamLimit));
        }
    }
    Ok(refusal)
}

/// Returns the command for the good lines, and the refusal of the others.
fn prepare(
    service: &Service,
    tenant: &Tenant,
    mut streams: Streams,
) -> Result<(Option<Vec<u8>>, Option<Refusal>), Refused> {
    // This precedes validation, because the tenant counts towards the size limit of the labels.
    tenant.assign(&mut streams);
    let mut batch = Batch {
        name: None,
        drops_repeated: true,
        streams,
    };
    let refusal = service.refuse(&mut batch);
    if batch.streams.is_empty() {
        return Ok((None, refusal));
    }
    // The name is of what is stored: the client may send the other lines again when their time has come.
    batch.name = Some(name_of(&batch.streams)?);
    Ok((Some(service.command(vec![batch])), refusal))
}

/// Names lines by their content. Collectors may send the same streams again in another order.
fn name_of(streams: &Streams) -> Result<[u8; 16], Refused> {
    let mut streams: Vec<_> = streams.iter().collect();
    streams.sort_by_key(|(labels, _)| labels);
    let content = postcard::to_stdvec(&streams).map_err(Refused::bad)?;
    Ok(name(&content))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::{Labels, Record};

    #[test]
    fn the_order_of_streams_makes_no_difference() {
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
        let name = |apps: &[&str]| name_of(&streams(apps)).expect("it can be written");
        assert_eq!(name(&["a1", "b1", "a2"]), name(&["b1", "a1", "a2"]));
        // The lines of a stream are in order.
        assert_ne!(name(&["a1", "b1", "a2"]), name(&["a2", "b1", "a1"]));
    }
}
