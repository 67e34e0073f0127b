//! Lease commands.

use littleraft_api::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeResponse};

use super::error::Rejection;
use super::execute::Execution;
use super::index::KeyRange;
use crate::command::{ExpireLease, Lease};

/// The minimum TTL in seconds. A shorter TTL is raised to this value, which matches etcd's behavior
/// with its default timeouts.
const TTL_MIN: i64 = 2;
/// The maximum TTL in seconds, as in etcd.
pub const TTL_MAX: i64 = 9_000_000_000;

impl Execution<'_> {
    pub(super) fn grant(
        &mut self,
        request: &LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Rejection> {
        if request.id == 0 {
            return Err(Rejection::LeaseNotFound);
        }
        if request.ttl > TTL_MAX {
            return Err(Rejection::TtlTooLarge);
        }
        if self.state.leases.all().contains_key(&request.id) {
            return Err(Rejection::LeaseExists);
        }
        let ttl = request.ttl.max(TTL_MIN);
        let id = request.id;
        let lease = Lease { id, ttl, granted: self.time, remaining: 0 };
        self.state.leases.add(lease, self.time);
        self.mix_into_digest(&[id, ttl]);
        Ok(LeaseGrantResponse { header: self.header(), id, ttl, error: String::new() })
    }

    /// Deletes a lease and its keys.
    pub(super) fn revoke(&mut self, id: i64) -> Result<LeaseRevokeResponse, Rejection> {
        if !self.state.leases.all().contains_key(&id) {
            return Err(Rejection::LeaseNotFound);
        }
        let keys: Vec<_> = self.state.leases.keys(id).cloned().collect();
        for key in &keys {
            let range = KeyRange { key, end: &[] };
            self.next.sub += self.state.delete(range, self.next);
        }
        self.state.leases.remove(id);
        self.mix_into_digest(&[id]);
        Ok(LeaseRevokeResponse { header: self.header() })
    }

    /// Revokes an expired lease if it still exists.
    pub(super) fn expire(&mut self, request: ExpireLease) -> Result<(), Rejection> {
        let lease = self.state.leases.all().get(&request.id);
        if lease.is_some_and(|lease| lease.granted == request.granted) {
            self.revoke(request.id).map(drop)
        } else {
            Ok(())
        }
    }

    pub(super) fn checkpoint(&mut self, checkpoints: &[Lease]) {
        for lease in checkpoints {
            self.state.leases.checkpoint(lease);
            self.mix_into_digest(&[lease.id, lease.remaining]);
        }
    }

    /// Mixes `numbers` into the store's digest.
    fn mix_into_digest(&mut self, numbers: &[i64]) {
        for number in numbers {
            let digest = self.state.digest;
            self.state.digest = crc32c::crc32c_append(digest, &number.to_le_bytes());
        }
    }
}
