//! The settings and the state that all requests share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use apps_common::Connector;
use axum::http::HeaderName;
use littleraft::membership::ReplicaId;

use crate::http::peers::Peers;
use crate::http::shutdown::ShutdownState;
use crate::service::Service;
use crate::statements::streams::Streams;

/// With the value `stale`, this header lets any replica serve reads from its local state.
pub const READS: HeaderName = HeaderName::from_static("x-little-raft-reads");

/// The settings of the HTTP API.
pub struct ApiOptions {
    /// The operator tokens, which grant access to all databases and to the management API. The
    /// first one is sent to other replicas. If there are none, no authentication is required.
    pub tokens: Vec<String>,
    /// The domain whose subdomains select databases.
    pub domain: Option<String>,
    /// Connects to the other replicas.
    pub connector: Connector,
    /// The time after which an idle write transaction is rolled back.
    pub write_idle_timeout: Duration,
}

/// The state that all requests share.
pub struct Api {
    pub(super) service: Arc<Service>,
    pub(super) id: ReplicaId,
    pub(super) options: ApiOptions,
    pub(super) peers: Peers,
    pub(super) streams: Arc<Streams>,
    pub(super) shutdown: ShutdownState,
    /// The last term in which this replica, as the leader, had applied all entries of earlier
    /// terms.
    pub(super) caught_up_term: AtomicU64,
}
