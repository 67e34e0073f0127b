//! Applies arbitrary commands to a store, interleaved with arbitrary reads.

#![no_main]

use std::io::ErrorKind;

use arbitrary::Arbitrary;
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
use littleraft_api::etcdserverpb::{RangeRequest, TxnRequest};
use littleraft_fuzz::with_allocation_limit;
use littleraft_server::command::Caller;
use littleraft_server::store::{Store, StoreError, check_txn, reads_only};
use littleraft_server_fuzz::{ValidCommand, requests};

const STEPS_MAX: usize = 24;
const STEP_BYTES_MAX: usize = 8 << 20;

#[derive(Arbitrary, Debug)]
enum Step {
    Apply(ValidCommand),
    ApplyBytes(Vec<u8>),
    Range(#[arbitrary(with = requests::range)] RangeRequest),
    Txn(#[arbitrary(with = requests::txn)] TxnRequest),
    Flush,
}

fuzz_target!(|steps: Vec<Step>| {
    let mut store = Store::in_memory().expect("in-memory store should open");
    for (index, step) in (1..).zip(steps).take(STEPS_MAX) {
        with_allocation_limit(STEP_BYTES_MAX, || run(&mut store, LogId::new(index, 1), step));
    }
});

fn run(store: &mut Store, position: LogId, step: Step) {
    match step {
        Step::Apply(command) => apply(store, position, &command.encode()),
        Step::ApplyBytes(bytes) => apply(store, position, &bytes.into()),
        Step::Range(range) => drop(store.reader().range(&range)),
        Step::Txn(txn) => {
            if check_txn(&txn, 128).is_ok() && reads_only(&txn) {
                drop(store.reader().txn(&Caller::default(), &txn));
            }
        }
        Step::Flush => match store.flush() {
            Ok(()) | Err(StoreError::UnknownCommand { .. }) => {}
            Err(error) => panic!("an in-memory store should not fail: {error}"),
        },
    }
}

fn apply(store: &mut Store, position: LogId, command: &Bytes) {
    drop(store.execute(position, 1, command));
    // The store stops permanently when it encounters an unknown command.
    if let Err(error) = store.commit(position, &LibraryState::default()) {
        assert_eq!(error.kind(), ErrorKind::Other, "unexpected error: {error}");
    }
}
