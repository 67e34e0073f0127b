//! Generates random requests. They use only a few keys and leases, so that the requests often
//! affect each other.

use std::ops::RangeInclusive;

use bytes::Bytes;
use fastrand::Rng;
use littleraft_api::etcdserverpb::compare::TargetUnion;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest,
};

use super::step::Step;

const KEYS: &[&str] = &["a", "ab", "b", "c"];
const ENDS: &[&str] = &["", "", "", "b", "c", "d", "a", "\0"];
/// Lease IDs. The last one is never granted.
const LEASES: &[i64] = &[1, 2, 3, 99];
const VALUES: &[&str] = &["", "1", "2"];
/// The range of lease TTLs. They are much longer than a scenario, so that no lease expires.
const TTL: RangeInclusive<u64> = 1_000..=1_003;
/// The limits on operations per branch and on transaction nesting.
const OPERATIONS: u64 = 4;
const DEPTH: u64 = 2;

pub struct Generator {
    pub rng: Rng,
    /// The newest revision.
    pub newest: i64,
}

impl Generator {
    pub fn step(&mut self) -> Step {
        match self.rng.u64(..100) {
            0..25 => Step::Put(self.put()),
            25..33 => Step::Delete(self.delete()),
            33..60 => Step::Txn(self.txn(0)),
            60..78 => Step::Range(self.range()),
            78..80 => Step::Compact(self.compact()),
            80..84 => Step::Grant(LeaseGrantRequest {
                id: *self.rng.choice(&LEASES[..3]).unwrap(),
                ttl: self.rng.u64(TTL) as i64,
            }),
            84..86 => Step::Revoke(LeaseRevokeRequest { id: self.lease() }),
            86..88 => Step::KeepAlive(LeaseKeepAliveRequest { id: self.lease() }),
            88..91 => Step::TimeToLive(LeaseTimeToLiveRequest {
                id: self.lease(),
                keys: self.rng.f64() < 0.7,
            }),
            91 => Step::Leases,
            92..98 => Step::Watch(self.watch()),
            _ => Step::Cancel(self.rng.i64(0..12)),
        }
    }

    fn key(&mut self) -> Bytes {
        match self.rng.u64(..50) {
            0 => Bytes::new(),
            1 => "\0".into(),
            _ => (*self.rng.choice(KEYS).unwrap()).into(),
        }
    }

    fn range_end(&mut self) -> Bytes {
        (*self.rng.choice(ENDS).unwrap()).into()
    }

    fn lease(&mut self) -> i64 {
        *self.rng.choice(LEASES).unwrap()
    }

    /// Returns a recent revision, or occasionally a future one.
    fn revision(&mut self) -> i64 {
        let ago = self.rng.i64(0..20) - 2;
        (self.newest - ago).max(0)
    }

    /// Returns a revision with a probability of `permille` thousandths, and otherwise 0.
    fn revision_in(&mut self, permille: u64) -> i64 {
        if self.rng.u64(..1000) < permille { self.revision() } else { 0 }
    }

    fn range(&mut self) -> RangeRequest {
        let sort_order = self.rng.i32(0..3);
        let sort_target = self.rng.i32(0..5);
        // If a sort target is given without a sort order, etcd applies the limit before sorting,
        // contrary to its documentation.
        let has_limit = sort_order != 0 || sort_target == 0;
        RangeRequest {
            key: self.key(),
            range_end: self.range_end(),
            limit: if has_limit { self.rng.i64(0..4) } else { 0 },
            revision: self.revision_in(250),
            sort_order,
            sort_target,
            serializable: self.rng.f64() < 0.3,
            keys_only: self.rng.f64() < 0.15,
            count_only: self.rng.f64() < 0.1,
            min_mod_revision: self.revision_in(100),
            max_mod_revision: self.revision_in(100),
            min_create_revision: self.revision_in(100),
            max_create_revision: self.revision_in(100),
        }
    }

    fn put(&mut self) -> PutRequest {
        let ignore_value = self.rng.f64() < 0.12;
        let ignore_lease = self.rng.f64() < 0.12;
        // Occasionally generate an invalid combination.
        let has_value = !ignore_value || self.rng.f64() < 0.05;
        let has_lease = self.rng.f64() < 0.3 && (!ignore_lease || self.rng.f64() < 0.1);
        PutRequest {
            key: self.key(),
            value: if has_value {
                (*self.rng.choice(VALUES).unwrap()).into()
            } else {
                Bytes::new()
            },
            lease: if has_lease { self.lease() } else { 0 },
            prev_kv: self.rng.bool(),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        DeleteRangeRequest {
            key: self.key(),
            range_end: self.range_end(),
            prev_kv: self.rng.bool(),
        }
    }

    fn compact(&mut self) -> CompactionRequest {
        let revision = self.revision();
        CompactionRequest { revision, physical: self.rng.bool() }
    }

    fn compare(&mut self) -> Compare {
        let target = self.rng.u64(..5);
        let union = match target {
            0 => TargetUnion::Version(self.rng.i64(0..4)),
            1 => TargetUnion::CreateRevision(self.revision_in(700)),
            2 => TargetUnion::ModRevision(self.revision_in(700)),
            3 => TargetUnion::Value((*self.rng.choice(VALUES).unwrap()).into()),
            _ => TargetUnion::Lease(self.lease()),
        };
        Compare {
            result: self.rng.i32(0..4),
            target: target as i32,
            key: self.key(),
            range_end: self.range_end(),
            target_union: Some(union),
        }
    }

    fn txn(&mut self, depth: u64) -> TxnRequest {
        TxnRequest {
            compare: (0..self.rng.u64(..3)).map(|_| self.compare()).collect(),
            success: self.branch(depth),
            failure: self.branch(depth),
        }
    }

    fn branch(&mut self, depth: u64) -> Vec<RequestOp> {
        let count = self.rng.u64(..OPERATIONS);
        (0..count).map(|_| self.operation(depth)).collect()
    }

    fn operation(&mut self, depth: u64) -> RequestOp {
        let request = match self.rng.u64(..if depth < DEPTH { 10 } else { 8 }) {
            0..3 => Request::RequestRange(self.range()),
            3..6 => Request::RequestPut(self.put()),
            6..8 => {
                let mut delete = self.delete();
                // etcd 3.5.1 does not detect that an open-ended delete range overlaps the
                // transaction's puts, and may panic.
                if delete.range_end == "\0" {
                    delete.range_end = "d".into();
                }
                Request::RequestDeleteRange(delete)
            }
            _ => Request::RequestTxn(self.txn(depth + 1)),
        };
        RequestOp { request: Some(request) }
    }

    fn watch(&mut self) -> WatchCreateRequest {
        let start_revision = self.revision_in(600);
        let filters = [0, 1].into_iter().filter(|_| self.rng.f64() < 0.15);
        WatchCreateRequest {
            filters: filters.collect(),
            key: self.key(),
            range_end: self.range_end(),
            start_revision,
            progress_notify: self.rng.f64() < 0.2,
            prev_kv: self.rng.bool(),
            watch_id: 0,
            fragment: self.rng.f64() < 0.2,
        }
    }
}
