//! The connections to the dashboards of other members.

use littleraft::membership::ReplicaId;
use std::io;
use std::pin::Pin;

use axum::body::Body;
use axum::http::Request;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use crate::frame::Frame;

/// Finds and opens the dashboards of the other members, for
/// [`Dashboard::custom_peers`](crate::Dashboard::custom_peers).
pub trait Peers: Send + Sync + 'static {
    /// Returns the URLs of the dashboards. It is called several times per second while a browser is
    /// open, and must not block.
    fn urls(&self) -> Vec<String>;

    /// Returns the [reports](crate::Recorder::reports) of the dashboard at `url`. The default
    /// implementation requests `{url}/reports` with plain HTTP. A failure is retried.
    fn open(&self, url: &str) -> Pin<Box<dyn Future<Output = io::Result<Body>> + Send>> {
        let url = format!("{}/reports", url.trim_end_matches('/'));
        Box::pin(async move {
            let request = Request::get(url).body(Body::empty());
            let client = Client::builder(TokioExecutor::new()).build_http();
            let response = client.request(request.map_err(io::Error::other)?).await;
            let response = response.map_err(io::Error::other)?;
            if !response.status().is_success() {
                return Err(io::Error::other(response.status().to_string()));
            }
            Ok(Body::new(response.into_body()))
        })
    }

    /// Returns the name under which a replica is shown. The default is its id.
    fn name(&self, id: ReplicaId) -> String {
        id.to_string()
    }

    /// Changes a frame before it is shown, for the demo.
    #[doc(hidden)]
    fn adjust(&self, frame: &mut Frame) {
        for replica in &mut frame.replicas {
            if let Ok(id) = replica.id.parse() {
                replica.name = self.name(ReplicaId(id));
            }
        }
    }
}

/// A fixed list of `http://` URLs.
pub struct FixedPeers(pub Vec<String>);

impl Peers for FixedPeers {
    fn urls(&self) -> Vec<String> {
        self.0.clone()
    }
}
