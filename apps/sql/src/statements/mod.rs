//! Executes client statements in SQLite and turns their changes into commands.
//!
//! A request that contains a whole transaction is passed to its database's [`writer`], which
//! batches many requests into one SQLite transaction. Any other request runs in its own
//! [`session`].

mod alter_column;
pub mod change;
pub mod client;
mod counters;
#[cfg(test)]
mod counters_tests;
mod ffi;
#[cfg(test)]
mod functions_tests;
pub mod hrana;
mod keywords;
pub mod memory;
pub mod pool;
pub mod queues;
#[cfg(test)]
mod quotes_tests;
mod regexp;
pub mod replacement;
pub mod request;
mod request_queue;
pub mod sandbox;
#[cfg(test)]
mod sandbox_tests;
mod script;
mod series;
pub mod session;
#[cfg(test)]
mod session_tests;
mod shared;
pub mod statistics;
pub mod streams;
pub mod temp_files;
mod tokens;
mod vacuum;
#[cfg(test)]
mod vacuum_tests;
pub mod value;
#[cfg(test)]
mod value_tests;
pub mod writer;
#[cfg(test)]
mod writer_tests;
