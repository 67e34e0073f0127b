//! A client that watches all keys and regularly switches servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use littleraft_api::etcdserverpb::WatchCreateRequest;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::mvccpb;
use littleraft_api::mvccpb::event::EventType;
use littleraft_launcher::client::Client;
use tokio::time::timeout;

use super::failover::FailoverClient;
use crate::common::watches::{Watches, watch};
use crate::rules::watches::Event;

/// The time after which a watcher disconnects from an unresponsive server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of responses to read from one server.
const RESPONSES_MAX: u64 = 2_000;

/// The final revision that watchers must reach, or 0 while it is unknown.
#[derive(Default)]
pub struct FinalRevision(AtomicI64);

impl FinalRevision {
    pub fn set(&self, revision: i64) {
        self.0.store(revision, Ordering::Relaxed);
    }

    fn is_reached(&self, newest: i64) -> bool {
        let final_revision = self.0.load(Ordering::Relaxed);
        final_revision != 0 && newest >= final_revision
    }
}

/// Reduces an event to the fields that are checked, to save memory.
fn summarize(event: &mvccpb::Event) -> Option<Event> {
    let kv = event.kv.as_ref()?;
    Some(Event {
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        revision: kv.mod_revision,
        before: event.prev_kv.as_ref().map_or(0, |kv| kv.mod_revision),
        is_deletion: event.r#type() == EventType::Delete,
    })
}

/// Collects all events up to at least the final revision.
pub async fn watch_all(
    mut failover_client: FailoverClient,
    final_revision: Arc<FinalRevision>,
) -> Result<Vec<Event>, String> {
    let mut received = Vec::new();
    while !final_revision.is_reached(newest(&received)) {
        let responses = failover_client.rng.u64(1..=RESPONSES_MAX);
        listen(&failover_client.server(), &mut received, responses, &final_revision).await?;
        failover_client.switch_server();
        failover_client.pause(0, 50).await;
    }
    Ok(received)
}

fn newest(received: &[Event]) -> i64 {
    received.last().map_or(0, |event| event.revision)
}

/// Resumes the watch on `server` and reads from it until the server fails or has sent `responses`
/// responses. A canceled watch is an error, because the test never compacts the key history.
async fn listen(
    server: &Client,
    received: &mut Vec<Event>,
    responses: u64,
    final_revision: &FinalRevision,
) -> Result<(), String> {
    let all = WatchCreateRequest { prev_kv: true, ..watch("\0", "\0", newest(received) + 1) };
    let first = RequestUnion::CreateRequest(all);
    let opened = Watches::open_with(server.channel(), first, false);
    let Ok(Ok(mut watches)) = timeout(REQUEST_TIMEOUT, opened).await else {
        return Ok(());
    };
    for _ in 0..responses {
        let response = timeout(REQUEST_TIMEOUT, watches.responses.message()).await;
        let Ok(Ok(Some(response))) = response else {
            return Ok(());
        };
        if response.canceled {
            return Err(format!("a watch was canceled: {response:?}"));
        }
        received.extend(response.events.iter().filter_map(summarize));
        if final_revision.is_reached(newest(received)) {
            return Ok(());
        }
    }
    Ok(())
}
