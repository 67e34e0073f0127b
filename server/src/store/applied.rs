//! The result of applying a command. Every member applies the command, but only the member that
//! received the request reads the values for the response.

use std::fmt;

use littleraft_api::etcdserverpb::TxnResponse;
use littleraft_api::etcdserverpb::response_op::Response;

use super::disk::DiskView;
use super::error::{Rejection, StoreError};
use super::execute::CommandResponse;
use super::range::{RangeResult, Selection};

/// The maximum number of keys that are read inline, without moving to a blocking thread.
const SHORT_MAX: usize = 100;

/// A response whose keys have been selected but not yet read.
pub struct PendingResponse {
    response: CommandResponse,
    /// The selected keys of each range and deletion, in order. `None` for a deletion that does not
    /// return its keys.
    selected: Vec<Option<Selection>>,
    /// A view of the file at apply time, if any keys were selected.
    view: Option<DiskView>,
}

impl fmt::Debug for PendingResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.response.fmt(f)
    }
}

impl PendingResponse {
    pub(super) fn new(
        response: CommandResponse,
        selected: Vec<Option<Selection>>,
        view: Option<DiskView>,
    ) -> Self {
        Self { response, selected, view }
    }

    /// Returns whether reading the selected keys may take a long time.
    pub fn is_long(&self) -> bool {
        let keys = self.selected.iter().flatten().map(Selection::len);
        keys.sum::<usize>() > SHORT_MAX
    }

    /// Reads the values and returns the response.
    ///
    /// # Errors
    ///
    /// Returns an error if a record is unreadable or corrupt.
    pub fn into_response(self) -> Result<CommandResponse, Rejection> {
        let Self { mut response, selected, view } = self;
        let mut results = selected.into_iter().map(|selected| match (selected, &view) {
            (Some(selected), Some(view)) => selected.read(view),
            _ => Ok(RangeResult::default()),
        });
        match &mut response {
            CommandResponse::DeleteRange(deletion) => deletion.prev_kvs = next(&mut results)?.kvs,
            CommandResponse::Txn(txn) => fill(txn, &mut results)?,
            _ => {}
        }
        Ok(response)
    }
}

type RangeResults<'a> = &'a mut dyn Iterator<Item = Result<RangeResult, StoreError>>;

fn next(results: RangeResults<'_>) -> Result<RangeResult, StoreError> {
    results.next().expect("each range and deletion should have a selection")
}

fn fill(txn: &mut TxnResponse, results: RangeResults<'_>) -> Result<(), StoreError> {
    let responses = txn.responses.iter_mut();
    for response in responses.filter_map(|op| op.response.as_mut()) {
        match response {
            Response::ResponseRange(range) => {
                let result = next(results)?;
                range.kvs = result.kvs;
                range.more = result.more;
                range.count = result.count;
            }
            Response::ResponseDeleteRange(deletion) => deletion.prev_kvs = next(results)?.kvs,
            Response::ResponseTxn(nested) => fill(nested, results)?,
            Response::ResponsePut(_) => {}
        }
    }
    Ok(())
}
