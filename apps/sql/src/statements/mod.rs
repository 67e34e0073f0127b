//! The statements of clients. They run in SQLite, and their changes become commands.

pub mod change;
pub mod client;
pub mod hrana;
pub mod sandbox;
#[cfg(test)]
pub mod sandbox_tests;
pub mod session;
#[cfg(test)]
pub mod session_tests;
pub mod streams;
pub mod value;
