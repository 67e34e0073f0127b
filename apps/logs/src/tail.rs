//! The tail endpoint, which streams new lines over a WebSocket.

use std::mem;
use std::sync::Arc;

use apps_common::REQUEST_TIMEOUT;
use axum::extract::State;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::HeaderMap;
use axum::response::Response;
use serde_json::json;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use crate::error::HttpError;
use crate::line::{Line, TIME_MAX};
use crate::logql::{Entry, Query};
use crate::logs::{IsCanceled, Logs};
use crate::params::Params;
use crate::service::Service;
use crate::streams::{Encoding, streams};
use crate::tenant::{Tenant, Tenants};

/// The maximum size of a client message in bytes. Clients are not expected to send messages.
const MESSAGE_BYTES_MAX: usize = 1 << 10;
/// The size at which pending entries are sent. It limits memory usage, because a pipeline can
/// multiply the size of the lines.
const BATCH_BYTES: usize = 1 << 20;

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
    let (query, mut lines, mut seen) = service.read(tenants.clone(), select).await?;
    lines.reverse();
    let socket = socket.max_frame_size(MESSAGE_BYTES_MAX);
    let socket = socket.max_message_size(MESSAGE_BYTES_MAX);
    Ok(socket.on_upgrade(async move |mut socket| {
        loop {
            if send_matching(&mut socket, &query, &lines, encoding)
                .await
                .is_err()
            {
                return;
            }
            let added: Arc<[Line]> = tokio::select! {
                added = new_lines.recv() => match added {
                    Ok(added) => added,
                    // Close the connection, because the client has fallen too far behind. The
                    // client can reconnect and resume from the last line that it received.
                    Err(_) => return,
                },
                message = socket.recv() => match message {
                    Some(Ok(_)) => Arc::default(),
                    _ => return,
                },
            };
            // Lines that this replica receives in a snapshot, for example after a repair, are not
            // published to tail clients. If there is such a gap, close the connection, so that the
            // client receives the missing lines when it reconnects.
            if added.first().is_some_and(|line| line.number > seen + 1) {
                return;
            }
            lines = added
                .iter()
                .filter_map(|line| {
                    Some(Line {
                        labels: tenants.visible_labels(&line.labels)?,
                        ..line.clone()
                    })
                })
                .filter(|line| line.number > seen && query.selects(&line.labels))
                .collect();
            seen = added.last().map_or(seen, |line| seen.max(line.number));
        }
    }))
}

/// Runs the pipeline on `lines` and sends its output.
async fn send_matching(
    socket: &mut WebSocket,
    query: &Query,
    lines: &[Line],
    encoding: Encoding,
) -> Result<(), axum::Error> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for line in lines {
        if let Some(entry) = query.process(line) {
            bytes += entry.bytes();
            batch.push(entry);
        }
        if bytes >= BATCH_BYTES {
            send(socket, mem::take(&mut batch), encoding).await?;
            bytes = 0;
        }
        // Parsing a large push must not starve the other tasks of this thread.
        consume_budget().await;
    }
    if !batch.is_empty() {
        send(socket, batch, encoding).await?;
    }
    Ok(())
}

async fn send(
    socket: &mut WebSocket,
    entries: Vec<Entry<'_>>,
    encoding: Encoding,
) -> Result<(), axum::Error> {
    let (streams, flags) = (streams(&entries, encoding), encoding.flags());
    let message = json!({ "encodingFlags": flags, "streams": streams });
    let sent = socket.send(Message::Text(message.to_string().into()));
    // The timeout keeps a stalled client from pinning new lines in memory.
    timeout(REQUEST_TIMEOUT, sent)
        .await
        .map_err(axum::Error::new)?
}
