//! The replica that a request concerns, so that single replicas and groups share their handlers.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use littleraft::request::WeakReplica;

use super::api::ApiError;
use crate::protocol::Report;

/// The extractor of a request's target, which a layer must have added.
pub(super) type Selected<M> = Extension<Arc<Target<M>>>;

pub(super) struct Target<M: RawStateMachine> {
    /// Looks the replica up for each use, so that a waiting request does not keep it running.
    pub lookup: Box<dyn Fn() -> Option<Replica<M>> + Send + Sync>,
    pub is_group: bool,
    /// The admin ports by host id. Hosts with groups don't record them in the memberships.
    pub admin_ports: BTreeMap<u64, u16>,
}

impl<M: RawStateMachine> Target<M> {
    pub fn single(replica: WeakReplica<M>) -> Arc<Self> {
        let lookup = Box::new(move || replica.upgrade());
        Arc::new(Self { lookup, is_group: false, admin_ports: BTreeMap::new() })
    }

    pub fn replica(&self) -> Result<Replica<M>, ApiError> {
        (self.lookup)().ok_or_else(|| ApiError::unavailable("the replica is not running"))
    }

    pub fn report(&self) -> Result<Report, ApiError> {
        let mut report = Report::new(&self.replica()?.status(), M::VERSION);
        for member in &mut report.members {
            member.admin_port = self.admin_ports.get(&member.id.0).copied().or(member.admin_port);
        }
        Ok(report)
    }
}
