//! One request of a story.

use little_raft_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, TxnRequest,
    WatchCreateRequest,
};

#[derive(Clone, Debug)]
pub enum Step {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    KeepAlive(LeaseKeepAliveRequest),
    TimeToLive(LeaseTimeToLiveRequest),
    Leases,
    Watch(WatchCreateRequest),
    /// Ends the watch with this id.
    Cancel(i64),
}

impl Step {
    /// Returns a transaction without one of its parts, for each part. Other requests have none.
    pub fn simpler(&self) -> Vec<Self> {
        let Self::Txn(txn) = self else {
            return Vec::new();
        };
        let parts = txn.compare.len() + txn.success.len() + txn.failure.len();
        let without = |part: usize| {
            let mut txn = txn.clone();
            let (compares, successes) = (txn.compare.len(), txn.success.len());
            if part < compares {
                txn.compare.remove(part);
            } else if part < compares + successes {
                txn.success.remove(part - compares);
            } else {
                txn.failure.remove(part - compares - successes);
            }
            Self::Txn(txn)
        };
        (0..parts).rev().map(without).collect()
    }
}
