//! The key that the page's user writes, reads and watches.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State as Given};
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::stream::{self, unfold};
use little_raft_api::etcdserverpb::watch_client::WatchClient;
use little_raft_api::etcdserverpb::watch_request::RequestUnion;
use little_raft_api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use little_raft_api::mvccpb::KeyValue;
use little_raft_page::answers::events;
use little_raft_page::frame::Text;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{Sender, channel};
use tonic::Status;

use crate::demo::client::{Client, Outcome};
use crate::demo::controls::Done;
use crate::demo::watch::Stage;

/// Time that a read or write may take.
const PATIENCE: Duration = Duration::from_secs(3);
/// Time between two looks at who can be asked.
const PAUSE: Duration = Duration::from_millis(300);

/// The value of a key.
#[derive(Serialize)]
pub struct Value {
    /// There is none if the key doesn't exist.
    value: Option<String>,
    revision: i64,
    /// Nothing needs to be said.
    text: Text,
}

/// Writes a key, once.
pub async fn put(stage: &Stage, key: &str, value: &str) -> Done {
    for which in stage.reachable() {
        match stage.clients[which].put(key, value, PATIENCE).await {
            Outcome::Acknowledged { revision } => {
                return Ok(Text {
                    en: format!("OK, revision {revision}"),
                    zh: format!("成功，修订版本 {revision}"),
                });
            }
            Outcome::Unknown { .. } => {
                return Err(Text {
                    en: "There was no answer in time: it may or may not have been written.".into(),
                    zh: "没有及时收到应答：可能写入了，也可能没有。".into(),
                });
            }
            // Nothing was done, so another may be asked.
            Outcome::Refused | Outcome::Unsent => {}
        }
    }
    Err(no_leader())
}

/// Returns the text for what needs a leader.
pub fn no_leader() -> Text {
    Text {
        en: "No replica can do it now: there is no leader.".into(),
        zh: "现在没有副本能做到：没有领导者。".into(),
    }
}

/// Reads a key, if a replica can.
pub async fn get(stage: &Stage, key: &str) -> Option<Value> {
    for which in stage.reachable() {
        if let Ok(found) = stage.clients[which].get(key, PATIENCE).await {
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
pub struct Watched {
    key: String,
}

/// Sends the value of a key, and then each change, whoever dies.
pub async fn watch(Given(stage): Given<Arc<Stage>>, Query(watched): Query<Watched>) -> Response {
    let (tell, told) = channel(16);
    tokio::spawn(async move {
        tokio::select! {
            () = tell.closed() => {}
            () = watch_for_ever(&stage, &watched.key, &tell) => {}
        }
    });
    events(unfold(told, |mut told| async {
        let value: Value = told.recv().await?;
        Some((value, told))
    }))
}

async fn watch_for_ever(stage: &Stage, key: &str, tell: &Sender<Value>) {
    let mut last = None;
    loop {
        for which in stage.reachable() {
            tokio::select! {
                // A replica that was lost is left for the next one.
                _ = watch_at(&stage.clients[which], key, &mut last, tell) => {}
                () = until_unreachable(stage, which) => {}
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until a replica is paused, killed or cut off. Its connections may stay.
async fn until_unreachable(stage: &Stage, which: usize) {
    while stage.reachable().contains(&which) {
        tokio::time::sleep(PAUSE).await;
    }
}

/// Watches at one replica. `last` is the revision that was told last.
async fn watch_at(
    client: &Client,
    key: &str,
    last: &mut Option<i64>,
    tell: &Sender<Value>,
) -> Result<(), Status> {
    let create = WatchCreateRequest {
        key: key.to_owned().into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    // The stream of requests stays open for as long as the answers are read.
    let requests = stream::iter([request]).chain(stream::pending());
    let answers = WatchClient::new(client.channel()).watch(requests).await?;
    let mut answers = answers.into_inner();
    // Changes are told from the first answer on. So a read after it misses none.
    let begun = answers.message().await?.and_then(|response| response.header);
    let begun = begun.map_or(0, |header| header.revision);
    let found = client.get(key, PATIENCE).await?;
    let mut values = vec![found.map_or_else(|| gone(begun), value)];
    loop {
        for value in values {
            if last.is_none_or(|last| last < value.revision) {
                *last = Some(value.revision);
                let _ = tell.send(value).await;
            }
        }
        let Some(answer) = answers.message().await? else {
            return Ok(());
        };
        let changes = answer.events.into_iter().filter_map(|event| event.kv);
        // A deletion has no creation.
        let changed = |found: KeyValue| match found.create_revision {
            0 => gone(found.mod_revision),
            _ => value(found),
        };
        values = changes.map(changed).collect();
    }
}
