//! A single request in a scenario.

use littleraft_api::etcdserverpb::{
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
    /// Cancels the watch with this ID.
    Cancel(i64),
}

impl Step {
    /// Returns every variant of a transaction with one comparison or operation removed. Returns an
    /// empty list for other kinds of request.
    pub fn simpler(&self) -> Vec<Self> {
        let Self::Txn(txn) = self else {
            return Vec::new();
        };
        let parts = txn.compare.len() + txn.success.len() + txn.failure.len();
        let without = |part: usize| {
            let mut txn = txn.clone();
            let compares = txn.compare.len();
            let successes = txn.success.len();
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
