//! The replicated state and the commands that change it.
//!
//! The state is the [`Catalog`](catalog::Catalog), which depends only on the log. Database files
//! never determine the outcome of a command, so a replica can keep applying entries while some of
//! its files are corrupt.

pub mod catalog;
#[cfg(test)]
mod changes_tests;
pub mod command;
#[cfg(test)]
mod commands_tests;
#[cfg(test)]
mod databases_tests;
pub mod factory;
#[cfg(test)]
mod factory_tests;
#[cfg(test)]
mod files_tests;
mod flusher;
pub mod machine;
pub mod receipts;
mod recover;
pub mod snapshot;
pub mod staged;
