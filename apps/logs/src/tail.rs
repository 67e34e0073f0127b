//! The tail endpoint, which streams new lines over a WebSocket.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{mem, vec};

use apps_common::REQUEST_TIMEOUT;
use axum::extract::State;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use serde_json::json;
use tokio::time::timeout;

use crate::error::HttpError;
use crate::line::{Line, TIME_MAX};
use crate::logql::Query;
use crate::logs::{IsCanceled, Logs};
use crate::params::Params;
use crate::service::{Service, on_thread};
use crate::streams::{Encoding, streams};
use crate::tenant::{Tenant, Tenants};

/// The maximum size of a client message in bytes. Clients are not expected to send messages.
const MESSAGE_BYTES_MAX: usize = 1 << 10;
/// The size at which pending entries are sent. It limits memory usage, because a pipeline can
/// multiply the size of the lines.
const BATCH_BYTES: usize = 1 << 20;
/// The time after which a tail lets other tails use its thread.
const TIME_SLICE: Duration = Duration::from_millis(20);

/// Sends the latest lines, then streams new ones.
pub async fn tail(
    State(service): State<Arc<Service>>,
    tenant: Tenant,
    headers: HeaderMap,
    socket: WebSocketUpgrade,
    params: Params,
) -> Result<Response, HttpError> {
    let times = params.times(service.time())?.start..TIME_MAX;
    let (limit, encoding) = (params.limit()?, Encoding::of(&headers));
    let mut new_lines = service.new_lines.subscribe();
    let select = move |logs: &Logs, is_canceled: IsCanceled<'_>| {
        let query = params.query()?;
        let (selects, has) = (
            |labels: &_| query.selects(labels),
            |line: &_| query.has(line),
        );
        let lines = logs.select(times, true, limit, selects, has, is_canceled)?;
        Ok((query, lines, logs.last_line()))
    };
    let tenants = Tenants::from(tenant);
    let Some(permit) = service.tails.try_acquire(&tenants) else {
        let reason = "too many open tails; close one, or retry later";
        return Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, reason));
    };
    let (query, mut lines, mut seen) = service.read(tenants.clone(), select).await?;
    lines.reverse();
    let socket = socket.max_frame_size(MESSAGE_BYTES_MAX);
    let socket = socket.max_message_size(MESSAGE_BYTES_MAX);
    Ok(socket.on_upgrade(async move |mut socket| {
        let (_permit, query) = (permit, Arc::new(query));
        loop {
            let mut pending = mem::take(&mut lines).into_iter();
            while pending.len() > 0 {
                let (query, turn) = (Arc::clone(&query), service.tail_threads.acquire(&tenants));
                let slice = async move {
                    on_thread(turn.await, move |_| {
                        Ok(run_slice(&query, pending, encoding))
                    })
                    .await
                };
                let message;
                (message, pending) = tokio::select! {
                    result = slice => match result {
                        Ok(result) => result,
                        Err(_) => return,
                    },
                    () = closed(&mut socket) => return,
                };
                // The timeout keeps a stalled client from pinning new lines in memory.
                if let Some(message) = message
                    && !matches!(
                        timeout(REQUEST_TIMEOUT, socket.send(message)).await,
                        Ok(Ok(()))
                    )
                {
                    return;
                }
            }
            let added: Arc<[Line]> = tokio::select! {
                added = new_lines.recv() => match added {
                    Ok(added) => added,
                    // Close the connection, because the client has fallen too far behind. The
                    // client can reconnect and resume from the last line that it received.
                    Err(_) => return,
                },
                () = closed(&mut socket) => return,
            };
            // Lines that this replica receives in a snapshot, for example after a repair, are not
            // published to tail clients. If there is such a gap, close the connection, so that the
            // client receives the missing lines when it reconnects.
            if added.first().is_some_and(|line| line.number > seen + 1) {
                return;
            }
            let visible = |line: &Line| {
                let labels = tenants.visible_labels(&line.labels)?;
                Some(Line {
                    labels,
                    ..line.clone()
                })
            };
            lines.extend(
                added
                    .iter()
                    .filter(|line| line.number > seen)
                    .filter_map(visible),
            );
            seen = added.last().map_or(seen, |line| seen.max(line.number));
        }
    }))
}

/// Waits until the client has disconnected.
async fn closed(socket: &mut WebSocket) {
    while let Some(Ok(_)) = socket.recv().await {}
}

/// Runs the query on lines for one time slice. Returns the message for the matching lines, if any,
/// and the remaining lines.
fn run_slice(
    query: &Query,
    mut lines: vec::IntoIter<Line>,
    encoding: Encoding,
) -> (Option<Message>, vec::IntoIter<Line>) {
    let (mut entries, mut bytes, mut count) = (Vec::new(), 0, 0);
    let started_at = Instant::now();
    for line in lines.as_slice() {
        count += 1;
        if let Some(entry) = query
            .selects(&line.labels)
            .then(|| query.process(line))
            .flatten()
        {
            bytes += entry.bytes();
            entries.push(entry);
        }
        if bytes >= BATCH_BYTES || started_at.elapsed() >= TIME_SLICE {
            break;
        }
    }
    let message = (!entries.is_empty()).then(|| {
        let (streams, flags) = (streams(&entries, encoding), encoding.flags());
        let message = json!({ "encodingFlags": flags, "streams": streams });
        Message::Text(message.to_string().into())
    });
    lines.nth(count - 1);
    (message, lines)
}
