//! A checker of histories: it decides whether the answers that the clients of a key-value store got are linearizable.
//!
//! Input: a list of [`Operation`]s, each with its call, its end and its answer. Output: nothing, or a [`Violation`]
//! that shows the history and the operation that can't be explained.
//!
//! [`check`] takes the operations on one key. It searches for one order of them, in which each takes effect at one
//! moment between its call and its end, and each answer is that of a single register. An operation of unknown outcome
//! may have taken effect at any moment after its call, or never.
//!
//! [`check_each`] checks each key by itself. That is enough, because linearizability is a local property (Herlihy and
//! Wing, 1990, theorem 1).
//!
//! Reading order: `operation.rs`, then `checker.rs`. `tests/known.rs` shows small good and bad histories.

#![forbid(unsafe_code)]

mod checker;
mod operation;
mod violation;

pub use checker::{check, check_each};
pub use operation::{Call, Held, Operation};
pub use violation::Violation;
