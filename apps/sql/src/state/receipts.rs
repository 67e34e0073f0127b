//! Receipts tell a replica what became of a call that it has passed to a leader, if that leader dies.
//!
//! The replica draws a number for the call. The leader puts that number and the answer into the entry that commits the call, and proposes
//! the entry only in its own term. So once the replica has applied an entry of a later term, it has either seen the receipt, or the call
//! will never be committed. Only the waiting replica keeps a receipt.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::files::turns::lock;

/// The proof that a call has committed something.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The number of the call.
    pub call: u128,
    /// Its answer, unless that is very large, or was not complete at the commit.
    pub answer: Option<Bytes>,
}

/// The outcome of a call, as far as the log has shown it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// It has committed nothing so far.
    Nothing,
    /// It is committed, and this is its answer.
    Answer(Bytes),
    /// It may have committed something.
    NoAnswer,
}

/// The calls for which this replica waits.
#[derive(Default)]
pub struct Receipts(Mutex<HashMap<u128, Found>>);

/// A call for which this replica waits, until this is dropped.
pub struct Awaited<'a> {
    receipts: &'a Receipts,
    /// The number of the call.
    pub call: u128,
}

impl Receipts {
    /// Begins to wait for a new call.
    pub fn expect(&self) -> Awaited<'_> {
        let (receipts, call) = (self, rand::random());
        lock(&self.0).insert(call, Found::Nothing);
        Awaited { receipts, call }
    }

    /// Notes the receipts of a command that was carried out.
    pub fn note(&self, receipts: Vec<Receipt>) {
        let mut awaited = lock(&self.0);
        for receipt in receipts {
            if let Some(found) = awaited.get_mut(&receipt.call) {
                *found = receipt.answer.map_or(Found::NoAnswer, Found::Answer);
            }
        }
    }

    /// Notes that a snapshot has taken the place of entries. Any receipt may have been among them.
    pub fn note_gap(&self) {
        let mut awaited = lock(&self.0);
        let open = awaited.values_mut().filter(|found| **found == Found::Nothing);
        open.for_each(|found| *found = Found::NoAnswer);
    }
}

impl Awaited<'_> {
    /// Returns what the log has shown of the call so far.
    pub fn found(&self) -> Found {
        lock(&self.receipts.0)[&self.call].clone()
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        lock(&self.receipts.0).remove(&self.call);
    }
}
