//! The tail endpoint, which streams new lines over a WebSocket.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::vec;

use apps_common::REQUEST_TIMEOUT;
use axum::extract::State;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::broadcast;
use tokio::time::timeout;

use crate::error::HttpError;
use crate::line::{Line, TIME_MAX};
use crate::logql::Query;
use crate::logs::{IsCanceled, Logs};
use crate::memory::MemoryPermit;
use crate::params::Params;
use crate::response::encode;
use crate::service::{Service, on_thread};
use crate::streams::{Encoding, Stream, streams};
use crate::tenant::{Tenant, Tenants};

/// The maximum size of a client message in bytes. Clients are not expected to send messages.
const MESSAGE_BYTES_MAX: usize = 1 << 10;
/// The size at which pending entries are sent. It limits memory usage, because a pipeline can
/// multiply the size of the lines.
const BATCH_BYTES: usize = 1 << 20;
/// The time after which a tail lets other tails use its thread.
const TIME_SLICE: Duration = Duration::from_millis(20);

/// The maximum size of the reason in a WebSocket close frame.
const REASON_BYTES_MAX: usize = 123;

/// Sends the latest lines, then streams new ones.
pub async fn tail(
    State(service): State<Arc<Service>>,
    tenant: Tenant,
    headers: HeaderMap,
    socket: WebSocketUpgrade,
    params: Params,
) -> Result<Response, HttpError> {
    let times = params.times(service.time())?.start..TIME_MAX;
    let limit = params.limit()?;
    let encoding = Encoding::from_headers(&headers);
    let new_lines = service.new_lines.subscribe();
    let select = move |logs: &Logs, is_canceled: IsCanceled<'_>| {
        let query = params.query()?;
        let selects = |labels: &_| query.selects(labels);
        let matches = |line: &_| query.matches(line);
        let lines = logs.select(times, true, limit, selects, matches, is_canceled)?;
        Ok((query, lines, logs.last_line()))
    };
    let tenants = Tenants::from(tenant);
    let Some(permit) = service.tails.try_acquire(&tenants) else {
        let reason = "too many open tails; close one, or retry later";
        return Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, reason));
    };
    let (query, mut lines, last_line) = service.read(tenants.clone(), select).await?;
    lines.reverse();
    let mut memory = service.memory.permit();
    let bytes = lines.iter().map(|line| line.record.bytes()).sum();
    memory.grow(bytes).map_err(HttpError::unavailable)?;
    let socket = socket.max_frame_size(MESSAGE_BYTES_MAX);
    let socket = socket.max_message_size(MESSAGE_BYTES_MAX);
    Ok(socket.on_upgrade(async move |socket| {
        let _permit = permit;
        let mut tail = Tail {
            service: Arc::clone(&service),
            tenants,
            query: Arc::new(query),
            encoding,
            socket,
            new_lines,
            last_line,
        };
        match service.unless_isolated(tail.run(lines, memory)).await {
            Err(isolated) => tail.close(&isolated.to_string()).await,
            Ok(Err(Stop::Failed(error))) => tail.close(&error.to_string()).await,
            Ok(_) => {}
        }
    }))
}

/// An open tail.
struct Tail {
    service: Arc<Service>,
    tenants: Tenants,
    query: Arc<Query>,
    encoding: Encoding,
    socket: WebSocket,
    new_lines: broadcast::Receiver<Arc<[Line]>>,
    /// The number of the last line that has been considered.
    last_line: u64,
}

/// The reason why a tail ends.
enum Stop {
    /// The client has disconnected, or must reconnect and resume from its last line.
    Disconnect,
    /// An error, which the client receives.
    Failed(HttpError),
}

impl Tail {
    /// Sends the `latest` lines, for which `memory` accounts, and then all new lines.
    async fn run(&mut self, latest: Vec<Line>, memory: MemoryPermit) -> Result<(), Stop> {
        self.send(latest).await?;
        drop(memory);
        loop {
            let lines = self.receive().await?;
            self.send(lines).await?;
        }
    }

    /// Waits for the next command that adds lines, and returns the lines of this tenant.
    async fn receive(&mut self) -> Result<Vec<Line>, Stop> {
        let added = tokio::select! {
            // This fails if the client has fallen too far behind.
            added = self.new_lines.recv() => added.map_err(|_| Stop::Disconnect)?,
            () = closed(&mut self.socket) => return Err(Stop::Disconnect),
        };
        // Lines that this replica receives in a snapshot, for example after a repair, are not
        // published to tail clients. If there is such a gap, close the connection, so that the
        // client receives the missing lines when it reconnects.
        if added
            .first()
            .is_some_and(|line| line.number > self.last_line + 1)
        {
            return Err(Stop::Disconnect);
        }
        let visible = |line: &Line| {
            let labels = self.tenants.visible_labels(&line.labels)?;
            Some(Line {
                labels,
                ..line.clone()
            })
        };
        let unseen = added.iter().filter(|line| line.number > self.last_line);
        let lines = unseen.filter_map(visible).collect();
        self.last_line = self
            .last_line
            .max(added.last().map_or(0, |line| line.number));
        Ok(lines)
    }

    /// Runs the query on `lines`, and sends its output.
    async fn send(&mut self, lines: Vec<Line>) -> Result<(), Stop> {
        let mut pending = lines.into_iter();
        while pending.len() > 0 {
            let query = Arc::clone(&self.query);
            let encoding = self.encoding;
            let memory = self.service.memory.permit();
            let permit = self.service.tail_threads.acquire(&self.tenants);
            let slice = async move {
                on_thread(permit.await, move |_| {
                    run_slice(&query, pending, encoding, memory)
                })
                .await
            };
            let (json, rest) = tokio::select! {
                result = slice => result.map_err(Stop::Failed)?,
                () = closed(&mut self.socket) => return Err(Stop::Disconnect),
            };
            pending = rest;
            if let Some(json) = &json {
                // The socket copies the message, so keep `json` and its permit until it is sent.
                let text = json.clone().try_into().expect("JSON should be UTF-8");
                // The timeout keeps a stalled client from pinning new lines in memory.
                let sent = timeout(REQUEST_TIMEOUT, self.socket.send(Message::Text(text))).await;
                if !matches!(sent, Ok(Ok(()))) {
                    return Err(Stop::Disconnect);
                }
            }
        }
        Ok(())
    }

    /// Reports an error in a close frame, as Loki does.
    async fn close(mut self, reason: &str) {
        let frame = CloseFrame {
            code: close_code::ERROR,
            reason: reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into(),
        };
        // The connection is closed whether or not the frame is sent.
        let _ = timeout(
            REQUEST_TIMEOUT,
            self.socket.send(Message::Close(Some(frame))),
        )
        .await;
    }
}

/// Waits until the client has disconnected.
async fn closed(socket: &mut WebSocket) {
    while let Some(Ok(_)) = socket.recv().await {}
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TailMessage<'a> {
    encoding_flags: &'static [&'static str],
    streams: Vec<Stream<'a>>,
}

/// Runs the query on lines for one time slice. Returns the message for the matching lines, if any,
/// and the remaining lines.
fn run_slice(
    query: &Query,
    mut lines: vec::IntoIter<Line>,
    encoding: Encoding,
    memory: MemoryPermit,
) -> Result<(Option<Bytes>, vec::IntoIter<Line>), HttpError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    let started_at = Instant::now();
    for line in lines.as_slice() {
        count += 1;
        if query.selects(&line.labels)
            && let Some(entry) = query.process(line)
        {
            bytes += entry.bytes();
            entries.push(entry);
        }
        if bytes >= BATCH_BYTES || started_at.elapsed() >= TIME_SLICE {
            break;
        }
    }
    let message = TailMessage {
        encoding_flags: encoding.flags(),
        streams: streams(&entries, encoding),
    };
    let json = if entries.is_empty() {
        None
    } else {
        Some(encode(&message, memory)?)
    };
    // Skip the lines that have been processed.
    lines.nth(count - 1);
    Ok((json, lines))
}
