//! Handlers for writing, reading and watching a key from the dashboard.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State as Given};
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::stream::{self, unfold};
use littleraft_api::etcdserverpb::watch_client::WatchClient;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use littleraft_api::mvccpb::KeyValue;
use littleraft_dashboard::frame::Text;
use littleraft_dashboard::handlers::events;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{Sender, channel};
use tonic::Status;

use crate::demo::client::{Client, Outcome};
use crate::demo::controls::ActionResult;
use crate::demo::watch::DemoState;

/// The timeout for a read or write.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between checks for reachable replicas.
const PAUSE: Duration = Duration::from_millis(300);

/// The value of a key.
#[derive(Serialize)]
pub struct Value {
    /// `None` if the key does not exist.
    value: Option<String>,
    revision: i64,
    /// Always empty, because there is no message to display.
    text: Text,
}

/// Writes a key at most once.
pub async fn put(stage: &DemoState, key: &str, value: &str) -> ActionResult {
    for which in stage.reachable() {
        match stage.clients[which].put(key, value, TIMEOUT).await {
            Outcome::Acknowledged { revision } => {
                return Ok(Text {
                    en: format!("OK, revision {revision}"),
                    zh: format!("成功，修订版本 {revision}"),
                });
            }
            Outcome::Unknown { .. } => {
                return Err(Text {
                    en: "The request timed out. The write may or may not have been applied.".into(),
                    zh: "没有及时收到应答：可能写入了，也可能没有。".into(),
                });
            }
            // The write was not applied, so it is safe to try another replica.
            Outcome::Rejected | Outcome::Unsent => {}
        }
    }
    Err(no_leader())
}

/// Returns the error message for a request that needs a leader.
pub fn no_leader() -> Text {
    Text {
        en: "The request cannot be served because there is no leader.".into(),
        zh: "现在没有副本能做到：没有领导者。".into(),
    }
}

/// Reads a key, or returns `None` if no replica can serve the read.
pub async fn get(stage: &DemoState, key: &str) -> Option<Value> {
    for which in stage.reachable() {
        if let Ok(found) = stage.clients[which].get(key, TIMEOUT).await {
            return Some(found.map_or_else(|| gone(0), value));
        }
    }
    None
}

fn value(found: KeyValue) -> Value {
    Value {
        value: Some(String::from_utf8_lossy(&found.value).into_owned()),
        revision: found.mod_revision,
        text: Text::default(),
    }
}

fn gone(revision: i64) -> Value {
    Value {
        value: None,
        revision,
        text: Text::default(),
    }
}

#[derive(Deserialize)]
pub struct WatchedKey {
    key: String,
}

/// Streams the current value of a key and then every change, failing over between replicas.
pub async fn watch(
    Given(stage): Given<Arc<DemoState>>,
    Query(watched): Query<WatchedKey>,
) -> Response {
    let (sender, receiver) = channel(16);
    tokio::spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            () = watch_forever(&stage, &watched.key, &sender) => {}
        }
    });
    events(unfold(receiver, |mut receiver| async {
        let value: Value = receiver.recv().await?;
        Some((value, receiver))
    }))
}

async fn watch_forever(stage: &DemoState, key: &str, sender: &Sender<Value>) {
    let mut last = None;
    loop {
        for which in stage.reachable() {
            tokio::select! {
                // If the watch fails, move on to the next replica.
                _ = watch_at(&stage.clients[which], key, &mut last, sender) => {}
                () = until_unreachable(stage, which) => {}
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until a replica is paused, killed or partitioned. These faults do not always close the
/// replica's connections.
async fn until_unreachable(stage: &DemoState, which: usize) {
    while stage.reachable().contains(&which) {
        tokio::time::sleep(PAUSE).await;
    }
}

/// Watches `key` on one replica. `last` is the revision most recently sent.
async fn watch_at(
    client: &Client,
    key: &str,
    last: &mut Option<i64>,
    sender: &Sender<Value>,
) -> Result<(), Status> {
    let create = WatchCreateRequest {
        key: key.to_owned().into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    // Keep the request stream open while reading responses.
    let requests = stream::iter([request]).chain(stream::pending());
    let answers = WatchClient::new(client.channel()).watch(requests).await?;
    let mut answers = answers.into_inner();
    // The watch is active once its first response arrives. Wait for that response before reading
    // the key, so that no change is missed between the read and the start of the watch.
    let start_revision = answers
        .message()
        .await?
        .and_then(|response| response.header);
    let start_revision = start_revision.map_or(0, |header| header.revision);
    let found = client.get(key, TIMEOUT).await?;
    let mut values = vec![found.map_or_else(|| gone(start_revision), value)];
    loop {
        for value in values {
            if last.is_none_or(|last| last < value.revision) {
                *last = Some(value.revision);
                let _ = sender.send(value).await;
            }
        }
        let Some(answer) = answers.message().await? else {
            return Ok(());
        };
        let changes = answer.events.into_iter().filter_map(|event| event.kv);
        // Delete events have a `create_revision` of 0.
        let changed = |found: KeyValue| match found.create_revision {
            0 => gone(found.mod_revision),
            _ => value(found),
        };
        values = changes.map(changed).collect();
    }
}
