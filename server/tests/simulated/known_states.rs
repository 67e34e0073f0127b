//! The states that any replica has reached, keyed by the store's digest. After a store restarts or
//! installs a snapshot, its digest is used to look up the matching model state.

use std::collections::BTreeMap;
use std::sync::Arc;

use littleraft::raw::RawStateMachine;
use littleraft_server::store::Store;
use parking_lot::Mutex;

use crate::model::Model;

#[derive(Clone, Default)]
pub struct KnownStates(Arc<Mutex<States>>);

#[derive(Default)]
struct States {
    /// The hashes of the stores' contents, keyed by digest and compacted revision. The key includes
    /// the compacted revision because compaction changes the hash but not the digest. The first
    /// store to reach a state records its hash, and every other store that reaches the same state
    /// must have the same hash.
    hashes: BTreeMap<(u64, i64), u32>,
    models: BTreeMap<u64, Arc<Model>>,
    /// The model of the most recently inspected store.
    last: Arc<Model>,
    /// How often each situation was reached.
    counts: BTreeMap<&'static str, u64>,
}

fn digest(store: &Store) -> u64 {
    store.digest().expect("store should have a digest")
}

impl KnownStates {
    pub fn compare(&self, store: &Store) {
        let digest = digest(store);
        let hash = store.reader().hash().expect("store should not be corrupt");
        let state = (digest, store.reader().compacted());
        let first = *self.0.lock().hashes.entry(state).or_insert(hash);
        assert_eq!(first, hash, "two stores with digest {digest} have different contents");
    }

    /// Returns the model for the store's current state.
    pub fn model(&self, store: &Store) -> Arc<Model> {
        let model = match digest(store) {
            0 => Some(Arc::default()),
            digest => self.0.lock().models.get(&digest).cloned(),
        };
        let model = model.expect("store state should match a known model");
        self.0.lock().last = model.clone();
        model
    }

    /// Records the model for the store's state after a command.
    pub fn record(&self, store: &Store, model: Model) {
        self.0.lock().models.insert(digest(store), Arc::new(model));
    }

    pub fn last(&self) -> Arc<Model> {
        self.0.lock().last.clone()
    }

    pub fn count(&self, situation: &'static str, more: u64) {
        *self.0.lock().counts.entry(situation).or_default() += more;
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().counts.clone()
    }
}
