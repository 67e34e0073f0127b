//! The replicated state, and the commands that change it.
//!
//! The state is the [`Catalog`](catalog::Catalog), which depends on nothing but the log. No file of a database decides the outcome of a
//! command. So a replica can go on while some of its files are damaged.

pub mod catalog;
pub mod command;
#[cfg(test)]
mod databases_tests;
pub mod factory;
#[cfg(test)]
mod factory_tests;
mod flusher;
pub mod machine;
pub mod receipts;
pub mod snapshot;
pub mod staged;
#[cfg(test)]
pub mod tests;
