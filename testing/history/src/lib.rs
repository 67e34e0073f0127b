//! A linearizability checker for the client histories of a key-value store.
//!
//! It takes a list of [`Operation`]s, each with its invocation time, completion time and response.
//! If the history is not linearizable, it returns a [`Violation`] that shows the first operation
//! that cannot be explained.
//!
//! [`check`] takes the operations on one key. It searches for an order in which each operation
//! takes effect atomically between its invocation and its completion, and all responses are
//! consistent with a single register. An operation with an unknown outcome may take effect at any
//! time after its invocation, or never.
//!
//! [`check_each`] checks each key separately. That is sufficient, because linearizability is a
//! local property (Herlihy and Wing, 1990, theorem 1).
//!
//! To read the source, start with `operation.rs` and then `checker.rs`. `tests/known.rs` has small
//! examples of valid and invalid histories.

#![forbid(unsafe_code)]

mod checker;
mod operation;
mod violation;

pub use checker::{check, check_each};
pub use operation::{Call, Content, Operation};
pub use violation::Violation;
