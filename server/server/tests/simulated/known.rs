//! What all replicas of a run have seen so far. States are known by the store's digest, which the simulator compares. So a store that
//! starts or gets a snapshot finds the model of its state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use little_raft::raw::RawStateMachine;
use little_raft_server::store::Store;

use crate::model::Model;

#[derive(Clone, Default)]
pub struct Known(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    /// The hash of all that a store has on its disk, by digest and compacted revision: a compaction changes only the hash. The first
    /// store sets it, and later ones must match.
    hashes: BTreeMap<(u64, i64), u32>,
    models: BTreeMap<u64, Arc<Model>>,
    /// The state of the store that was looked at last.
    last: Arc<Model>,
    /// How often each situation was reached.
    counts: BTreeMap<&'static str, u64>,
}

fn digest(store: &Store) -> u64 {
    store.digest().expect("the store has one")
}

impl Known {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().expect("nobody panics with it")
    }

    pub fn compare(&self, store: &Store) {
        let (digest, hash) = (digest(store), store.reader().hash().expect("nothing rots"));
        let state = (digest, store.reader().compacted());
        let first = *self.seen().hashes.entry(state).or_insert(hash);
        assert_eq!(first, hash, "two stores differ with the digest {digest}");
    }

    /// Returns what this store should be.
    pub fn model(&self, store: &Store) -> Arc<Model> {
        let model = match digest(store) {
            0 => Some(Arc::default()),
            digest => self.seen().models.get(&digest).cloned(),
        };
        let model = model.expect("commands have led to the store's state");
        self.seen().last = model.clone();
        model
    }

    /// Notes what this store should be after a command.
    pub fn note(&self, store: &Store, model: Model) {
        self.seen().models.insert(digest(store), Arc::new(model));
    }

    pub fn last(&self) -> Arc<Model> {
        self.seen().last.clone()
    }

    pub fn count(&self, situation: &'static str, more: u64) {
        *self.seen().counts.entry(situation).or_default() += more;
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.seen().counts.clone()
    }
}
