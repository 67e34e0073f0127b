//! A target for client requests and logged commands.

use arbtest::arbitrary::{Result, Unstructured};
use bytes::Bytes;
use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};
use littleraft_fuzz::{mutate, within};
use littleraft_server::command::{Caller, Command};
use littleraft_server::store::{
    Store, StoreError, check_put, check_range, check_txn, encode, put_cost, reads_only,
    serializable, txn_cost,
};
use prost::Message;

use crate::requests::{command, put, range, txn};

const COMMANDS_MAX: usize = 12;
/// The maximum ratio of allocated memory to input size. An empty message takes two bytes when
/// encoded, but up to 200 bytes in memory.
const MAX_AMPLIFICATION: usize = 256;
const SLACK_BYTES: usize = 4 << 10;
/// The fixed memory overhead of the store's database.
const STORE_BYTES: usize = 8 << 20;

pub fn run(u: &mut Unstructured<'_>) -> Result<()> {
    decode(u, range, |request: RangeRequest| {
        let _ = check_range(&request);
    })?;
    decode(u, put, |request: PutRequest| {
        let _ = check_put(&request);
        put_cost(&request);
    })?;
    decode(u, txn, |request: TxnRequest| {
        let _ = check_txn(&request, 128);
        txn_cost(&request);
        reads_only(&request);
        serializable(&request);
    })?;
    decode(
        u,
        |u| {
            Ok(Command {
                kind: Some(command(u)?),
                ..Command::default()
            })
        },
        |_: Command| (),
    )?;
    apply(u)
}

fn decode<T: Message + Default, U: Message>(
    u: &mut Unstructured<'_>,
    make: impl Fn(&mut Unstructured<'_>) -> Result<U>,
    check: impl Fn(T),
) -> Result<()> {
    let mut encoded = make(u)?.encode_to_vec();
    mutate(u, &mut encoded)?;
    let encoded = Bytes::from(encoded);
    let bound = MAX_AMPLIFICATION * encoded.len() + SLACK_BYTES;
    let decoded = within(bound, || T::decode(encoded.clone()));
    if let Ok(request) = decoded {
        check(request);
    }
    Ok(())
}

/// Applies arbitrary commands to a store, interleaved with arbitrary reads.
fn apply(u: &mut Unstructured<'_>) -> Result<()> {
    let mut store = Store::in_memory().expect("in-memory store should open");
    for index in 1..=u.int_in_range(0..=COMMANDS_MAX as u64)? {
        let mut encoded = encode(command(u)?).to_vec();
        if u.ratio(1, 20)? {
            mutate(u, &mut encoded)?;
        }
        let encoded = Bytes::from(encoded);
        let request = range(u)?;
        let position = LogId::new(index, 1);
        within(STORE_BYTES, || {
            drop(store.execute(position, 1, &encoded));
            let committed = store.commit(position, &LibraryState::default());
            drop(store.reader().range(&request));
            committed
        })
        .or_else(|error| match error.kind() {
            // The store stops permanently when it encounters an unknown command.
            std::io::ErrorKind::Other => Ok::<(), std::io::Error>(()),
            _ => panic!("an in-memory store should not fail: {error}"),
        })
        .expect("errors should have been handled above");
        let reads = txn(u)?;
        if check_txn(&reads, 128).is_ok() && reads_only(&reads) {
            drop(store.reader().txn(&Caller::default(), &reads));
        }
        if u.ratio(1, 4)? {
            match store.flush() {
                Ok(()) | Err(StoreError::UnknownCommand { .. }) => {}
                Err(error) => panic!("an in-memory store should not fail: {error}"),
            }
        }
    }
    Ok(())
}
