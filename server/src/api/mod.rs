//! The etcd v3 API, served over gRPC and HTTP on the same port.

mod add_witness;
mod admission;
mod auth;
mod backup;
mod callers;
mod cluster;
pub mod dispatch;
mod election;
mod gateway;
mod health;
mod http;
mod kv;
mod large_txn;
mod lease;
mod lock;
mod maintenance;
mod members;
mod priorities;
mod quota;
mod random;
mod range_stream;
mod reconfiguration;
mod request_metrics;
mod revocation;
mod services;
mod termination;
mod timing;
mod tokens;
pub mod unavailable;
mod vars;
pub mod views;
mod wait_queue;
mod watch;
pub mod witness;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use axum::http::HeaderMap;
use littleraft::config::Tls;
use littleraft::membership::ReplicaId;
use littleraft_api::election::election_server::ElectionServer;
use littleraft_api::etcdserverpb::ResponseHeader;
use littleraft_api::etcdserverpb::auth_server::AuthServer;
use littleraft_api::etcdserverpb::cluster_server::ClusterServer;
use littleraft_api::etcdserverpb::kv_server::KvServer;
use littleraft_api::etcdserverpb::lease_server::LeaseServer;
use littleraft_api::etcdserverpb::maintenance_server::MaintenanceServer;
use littleraft_api::etcdserverpb::watch_server::WatchServer;
use littleraft_api::group::priorities_server::PrioritiesServer;
use littleraft_api::group::timing_server::TimingServer;
use littleraft_api::group::views_server::ViewsServer;
use littleraft_api::group::witnesses_server::WitnessesServer;
use littleraft_api::health::health_server::HealthServer;
use littleraft_api::lock::lock_server::LockServer;
use littleraft_dashboard::Recorder;
use tokio::sync::Semaphore;

use crate::command::MemberAttributes;
use crate::config::Access;
use crate::metrics::Metrics;
use crate::node::Node;
use crate::store::Reader;
use crate::traces::Traces;
use crate::watch::Hub;
use crate::work::WorkQueues;
pub use backup::BACKUPS_MAX;
pub use termination::Terminator;
pub use tokens::{Jwt, JwtError, Simple, Tokens};

/// The state shared by all request handlers.
pub struct Api {
    /// The replica.
    pub node: Node,
    /// The server's metrics.
    pub metrics: Arc<Metrics>,
    /// The request tracer, if tracing is enabled.
    pub traces: Option<Traces>,
    /// This member's state history, for dashboards.
    pub recorder: Recorder,
    /// The read handle of the store.
    pub reader: Reader,
    /// The watch hub.
    pub hub: Arc<Hub>,
    /// The termination signal for long-running requests.
    pub terminator: Terminator,
    /// This member's ID.
    pub id: ReplicaId,
    /// The TLS configuration for peer traffic, if enabled.
    pub peer_tls: Option<Tls>,
    /// The attributes of this member and of the initial members, taken from the flags. They are
    /// used until the members publish their attributes.
    pub initial_attributes: BTreeMap<u64, MemberAttributes>,
    /// The store size in bytes at which writes are rejected.
    pub quota_bytes: u64,
    /// The size of the last write if it exceeded the quota, otherwise 0.
    pub rejected_bytes: AtomicU64,
    /// The maximum message size in bytes.
    pub max_message_bytes: usize,
    /// The maximum number of operations in a transaction.
    pub txn_ops_max: usize,
    /// The configured access restrictions.
    pub access: Access,
    /// Whether the common name in a client certificate is used as the user name.
    pub has_cert_auth: bool,
    /// The issuer and verifier of auth tokens.
    pub tokens: Tokens,
    /// The bcrypt cost factor.
    pub bcrypt_cost: u32,
    /// The queues for expensive work.
    pub work: Arc<WorkQueues>,
    /// The permits for concurrent backups.
    pub backups: Arc<Semaphore>,
}

impl Api {
    /// Returns the routers for all services and HTTP endpoints.
    pub fn routers(self: Arc<Self>) -> dispatch::Routers {
        let api = || Arc::clone(&self);
        let services = services::Services::new(api())
            // The client port and the JSON gateway reject larger messages.
            .with(KvServer::from_arc(api()).max_decoding_message_size(self.max_message_bytes))
            .with(AuthServer::from_arc(api()))
            .with(ClusterServer::from_arc(api()))
            .with(ElectionServer::new(election::Elections(api())))
            .with(HealthServer::new(health::Serving(api())))
            .with(LeaseServer::new(lease::Leases(api())))
            .with(LockServer::new(lock::Locks(api())))
            .with(MaintenanceServer::from_arc(api()))
            .with(PrioritiesServer::from_arc(api()))
            .with(TimingServer::from_arc(api()))
            .with(ViewsServer::new(views::ViewsService::new(api())))
            .with(WatchServer::new(watch::Watches(api())))
            .with(WitnessesServer::from_arc(api()));
        http::add(services.into_handler(), self)
    }

    fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.node.cluster_id(),
            member_id: self.id.0,
            revision,
            raft_term: self.node.status().term,
        }
    }

    /// Fills in the header fields that the store does not set.
    fn complete_header(&self, header: Option<ResponseHeader>) -> Option<ResponseHeader> {
        Some(self.header(header.map_or(0, |header| header.revision)))
    }
}

fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value| value == "true")
}
