//! The files of a replica. Each replica has its own, and only the state machine commits to them.
//!
//! The [`Databases`](databases::Databases) have a [`Database`](database::Database) for each name. That has one
//! [`StoredFile`](stored::StoredFile) at a time, and an [`OpenFile`](open::OpenFile) while it is used.

pub mod copy;
pub mod database;
pub mod databases;
pub mod directory;
pub mod frames;
pub mod gate;
pub mod header;
pub mod new_file;
pub mod open;
pub mod pages;
mod preimages;
pub mod stored;
pub mod turns;
pub mod view;
mod wal;
#[cfg(test)]
mod wal_tests;
