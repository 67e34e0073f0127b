//! Checks random operations against a model that stores a full map for every revision.

use std::collections::BTreeMap;

use fastrand::Rng;
use littleraft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use littleraft_api::mvccpb::KeyValue;

use super::*;

/// Invariant: `history[r]` is the result of a read at revision `r`.
struct Model {
    history: Vec<BTreeMap<String, KeyValue>>,
    compacted: i64,
}

impl Model {
    fn put(
        &self,
        contents: &mut BTreeMap<String, KeyValue>,
        key: &str,
        value: &str,
        revision: i64,
    ) {
        let old = contents.get(key);
        let kv = KeyValue {
            key: Bytes::from(key.to_owned()),
            value: Bytes::from(value.to_owned()),
            create_revision: old.map_or(revision, |old| old.create_revision),
            mod_revision: revision,
            version: old.map_or(1, |old| old.version + 1),
            lease: 0,
        };
        contents.insert(key.to_owned(), kv);
    }

    fn newest(&self) -> (BTreeMap<String, KeyValue>, i64) {
        let contents = self.history.last().expect("history should not be empty").clone();
        (contents, self.history.len() as i64)
    }
}

fn random_key(rng: &mut Rng) -> String {
    format!("k{}", rng.u8(..12))
}

fn step(store: &mut TestStore, model: &mut Model, rng: &mut Rng) {
    let (mut contents, revision) = model.newest();
    match rng.u64(..10) {
        0..5 => {
            let key = random_key(rng);
            let value = format!("v{revision}");
            store.apply(put(&key, &value)).unwrap();
            model.put(&mut contents, &key, &value, revision);
            model.history.push(contents);
        }
        5 | 6 => {
            let from = random_key(rng);
            let to = random_key(rng);
            store.apply(Kind::DeleteRange(delete(&from, &to))).unwrap();
            let before = contents.len();
            contents.retain(|key, _| *key < from || *key >= to);
            if contents.len() < before {
                model.history.push(contents);
            }
        }
        7 => {
            let keys = [random_key(rng), format!("other{}", rng.u64(..3))];
            let deleted = format!("third{}", rng.u64(..2));
            let mut success = Vec::new();
            success.push(op(Request::RequestDeleteRange(delete(&deleted, ""))));
            contents.remove(&deleted);
            for key in &keys {
                success.push(op(Request::RequestPut(put_request(key, "txn"))));
                model.put(&mut contents, key, "txn", revision);
            }
            let txn = TxnRequest { success, ..TxnRequest::default() };
            store.apply(Kind::Txn(txn)).unwrap();
            model.history.push(contents);
        }
        8 => {
            let at = rng.i64(0..revision + 2);
            let response = store.apply(compact(at)).map(drop);
            let expected = if at <= model.compacted {
                Err(Rejection::Compacted)
            } else if at > revision - 1 {
                Err(Rejection::FutureRevision)
            } else {
                model.compacted = at;
                Ok(())
            };
            assert_eq!(response, expected);
        }
        _ => store.inner.flush().unwrap(),
    }
}

fn check(store: &TestStore, model: &Model, rng: &mut Rng) {
    let newest = model.history.len() as i64 - 1;
    let revision = rng.i64(0..newest + 2);
    let sort_target = rng.i32(0..5);
    let sort_order = rng.i32(0..3);
    let limit = rng.i64(0..6);
    let min_mod_revision = if rng.u64(..3) == 0 { newest / 2 } else { 0 };
    let request =
        RangeRequest { revision, sort_target, sort_order, limit, min_mod_revision, ..all() };
    let response = store.reader().range(&request).map(|(result, _)| result);
    let at = if revision == 0 { newest } else { revision };
    if at > newest {
        return assert_eq!(response, Err(Rejection::FutureRevision));
    }
    if at < model.compacted {
        return assert_eq!(response, Err(Rejection::Compacted));
    }
    let contents = &model.history[at as usize];
    let mut kvs: Vec<KeyValue> = contents.values().cloned().collect();
    kvs.retain(|kv| kv.mod_revision >= min_mod_revision);
    let target = SortTarget::try_from(sort_target).unwrap();
    kvs.sort_by_key(|kv| match target {
        SortTarget::Key => 0,
        SortTarget::Version => kv.version,
        SortTarget::Create => kv.create_revision,
        SortTarget::Mod => kv.mod_revision,
        SortTarget::Value => 0,
    });
    match target {
        SortTarget::Key => kvs.sort_by_key(|kv| kv.key.clone()),
        SortTarget::Value => kvs.sort_by_key(|kv| kv.value.clone()),
        _ => {}
    }
    let result = response.unwrap();
    assert_eq!(result.count, contents.len() as i64);
    let expected_count = if limit == 0 { kvs.len() } else { kvs.len().min(limit as usize) };
    assert_eq!(result.more, expected_count < kvs.len());
    if sort_order == SortOrder::Descend as i32 {
        // Ties may be ordered differently than in the model, so compare the keys as sets. The
        // comparison is possible only if the limit excluded no keys.
        if !result.more {
            let by_key = |mut kvs: Vec<KeyValue>| {
                kvs.sort_by_key(|kv| kv.key.clone());
                kvs
            };
            assert_eq!(by_key(result.kvs), by_key(kvs));
        }
    } else {
        assert_eq!(result.kvs, kvs[..expected_count]);
    }
}

#[test]
fn random_operations_agree_with_the_model() {
    for seed in 1..=60_u64 {
        let mut rng = Rng::with_seed(seed);
        let mut store = TestStore::in_memory();
        let mut model = Model { history: vec![BTreeMap::new(), BTreeMap::new()], compacted: -1 };
        println!("seed {seed}");
        for _ in 0..150 {
            step(&mut store, &mut model, &mut rng);
            check(&store, &model, &mut rng);
        }
        let bytes = snapshot_of(&store);
        let mut restored = TestStore::in_memory();
        restored.inner.restore(&mut &bytes[..]).unwrap();
        restored.commit();
        assert_eq!(restored.reader().hash().unwrap(), store.reader().hash().unwrap());
    }
}
