//! Receipts let a replica determine the outcome of a forwarded request after the leader fails.
//!
//! The forwarding replica assigns a random ID to the request. The leader adds a receipt, which
//! consists of that ID and the response, to the entry that commits the request. The entry can be
//! appended only in the leader's current term. If the forwarding replica applies an entry from a
//! later term without having seen the receipt, the request will therefore never be committed. Only
//! the forwarding replica keeps the receipt.

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Proof that a request has committed changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The request ID.
    pub request_id: u128,
    /// The response, unless it is too large or was incomplete at commit time.
    pub response: Option<Bytes>,
}

/// The outcome of a request according to the entries applied so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceiptStatus {
    /// The request has committed nothing so far.
    NotCommitted,
    /// The request was committed with this response.
    Committed(Bytes),
    /// The request may have committed changes, but its response is unavailable.
    Unknown,
}

/// The forwarded requests for which this replica is waiting.
#[derive(Default)]
pub struct Receipts(Mutex<HashMap<u128, ReceiptStatus>>);

/// A registered request, which is unregistered on drop.
pub struct ReceiptGuard<'a> {
    receipts: &'a Receipts,
    /// The request ID.
    pub request_id: u128,
}

impl Receipts {
    /// Registers a new request.
    pub fn register(&self) -> ReceiptGuard<'_> {
        let receipts = self;
        let request_id = rand::random();
        self.0
            .lock()
            .insert(request_id, ReceiptStatus::NotCommitted);
        ReceiptGuard {
            receipts,
            request_id,
        }
    }

    /// Records the receipts of a command that took effect.
    pub fn record(&self, receipts: Vec<Receipt>) {
        let mut statuses = self.0.lock();
        for receipt in receipts {
            if let Some(status) = statuses.get_mut(&receipt.request_id) {
                *status = receipt
                    .response
                    .map_or(ReceiptStatus::Unknown, ReceiptStatus::Committed);
            }
        }
    }

    /// Records that a snapshot has replaced log entries. Those entries may have contained the
    /// receipt of any pending request.
    pub fn record_gap(&self) {
        let mut statuses = self.0.lock();
        for status in statuses.values_mut() {
            if *status == ReceiptStatus::NotCommitted {
                *status = ReceiptStatus::Unknown;
            }
        }
    }
}

impl ReceiptGuard<'_> {
    /// Returns the request's outcome according to the entries applied so far.
    pub fn status(&self) -> ReceiptStatus {
        self.receipts.0.lock()[&self.request_id].clone()
    }
}

impl Drop for ReceiptGuard<'_> {
    fn drop(&mut self) {
        self.receipts.0.lock().remove(&self.request_id);
    }
}
