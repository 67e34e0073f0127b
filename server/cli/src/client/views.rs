//! Reads a member's state for a dashboard.

use std::time::Duration;

use littleraft_api::group::views_client::ViewsClient;
use littleraft_api::group::{View, WatchViewsRequest};
use tonic::Streaming;

use super::endpoints::{Endpoints, Kind};
use super::{ClientError, Connection};

/// The timeout for connecting to the member.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of a message. The first one contains the member's history.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Opens the stream of a member's state.
///
/// # Errors
/// Returns an error if no endpoint is reachable, or the member rejects the request.
pub async fn watch_views(connection: &Connection) -> Result<Streaming<View>, ClientError> {
    let endpoints = Endpoints::new(connection)?.with_timeout_cap(TIMEOUT);
    let channel = endpoints.send_with_failover(Kind::Read, async |channel| Ok(channel)).await?;
    let mut views = ViewsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    Ok(views.watch(WatchViewsRequest {}).await?.into_inner())
}
