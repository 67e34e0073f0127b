//! The public entry point.

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use littleraft::Builder;
use littleraft::raw::RawStateMachine;

use super::http::{self, Mode};
use super::merge::{FixedPeers, Merger, Peers};
use super::recorder::Recorder;

/// The settings of a dashboard. See the [crate documentation](crate) for an example.
#[must_use = "a dashboard does nothing until `attach` or `router` is called"]
pub struct Dashboard {
    peers: Arc<dyn Peers>,
    hosts: Vec<String>,
    mode: Mode,
    demo_routes: Router,
}

impl std::fmt::Debug for Dashboard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dashboard").finish_non_exhaustive()
    }
}

impl Default for Dashboard {
    fn default() -> Self {
        Self::new()
    }
}

impl Dashboard {
    /// Creates a dashboard that shows the view of one replica. A leader knows the progress of all
    /// members, and a follower knows only itself and its leader.
    pub fn new() -> Self {
        Self {
            peers: Arc::new(FixedPeers(Vec::new())),
            hosts: Vec::new(),
            mode: Mode::Watch,
            demo_routes: Router::new(),
        }
    }

    /// Merges the dashboards at these `http://` URLs into this one, and accepts their host names.
    /// The list may include this dashboard, so that all members can use the same list.
    ///
    /// A URL is read only while a browser is open. For TLS, authentication or changing URLs, use
    /// [`custom_peers`](Self::custom_peers).
    pub fn peers(self, urls: impl IntoIterator<Item = impl ToString>) -> Self {
        let urls: Vec<String> = urls.into_iter().map(|url| url.to_string()).collect();
        let host = |url: &String| Some(url.parse::<Uri>().ok()?.host()?.to_owned());
        self.allow_hosts(urls.iter().filter_map(host)).custom_peers(FixedPeers(urls))
    }

    /// Merges the dashboards that `peers` finds into this one.
    pub fn custom_peers(mut self, peers: impl Peers) -> Self {
        self.peers = Arc::new(peers);
        self
    }

    /// Accepts requests for these host names, or for any name with `*`. IP addresses and
    /// `localhost` are always accepted. Other names are rejected, because a website could otherwise
    /// read the dashboard by resolving its own name to this address (DNS rebinding).
    pub fn allow_hosts(mut self, names: impl IntoIterator<Item = impl ToString>) -> Self {
        self.hosts.extend(names.into_iter().map(|name| name.to_string()));
        self
    }

    /// Shows the buttons of the repository's demo, whose requests `routes` handles. The peers are
    /// then read even without a browser, so that the history of a killed replica is kept.
    #[doc(hidden)]
    pub fn demo(mut self, routes: Router, url: String, max_replicas: usize) -> Self {
        self.mode = Mode::Demo { url, max_replicas };
        self.demo_routes = routes;
        self
    }

    /// Returns a router with the dashboard of the replica that `builder` starts. Other
    /// [observers](Builder::observer) still receive all events. Open streams end when the replica
    /// stops, so stop it before you wait for a graceful shutdown of the server.
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = Replica::builder(1);
    /// let (builder, dashboard) = littleraft_dashboard::Dashboard::new().attach(builder);
    /// let replica = builder.start(Counter::default)?;
    /// let routes: axum::Router = axum::Router::new().nest_service("/dashboard", dashboard);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    /// Panics if a thread cannot be created.
    pub fn attach<M: RawStateMachine>(self, builder: Builder<M>) -> (Builder<M>, Router) {
        let recorder = Recorder::default();
        (recorder.attach(builder), self.router(Some(&recorder)))
    }

    /// Returns a router that shows the peers, and the replica of `own` if this process has one.
    pub fn router(self, own: Option<&Recorder>) -> Router {
        let merger = Merger::new(own.cloned(), self.peers);
        let routes = http::routes(own.cloned(), merger, self.mode);
        http::guard(routes.merge(self.demo_routes), self.hosts)
    }
}
