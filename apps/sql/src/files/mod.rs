//! A replica's database files. Only the state machine commits transactions to them.
//!
//! [`Databases`](databases::Databases) holds one [`Database`](database::Database) per name. Each
//! database has one current [`StoredFile`](stored::StoredFile), and also an
//! [`OpenFile`](open::OpenFile) while the database is in use.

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
pub mod platform;
mod preimages;
pub mod stored;
mod verify;
pub mod view;
mod wal;
#[cfg(test)]
mod wal_tests;
pub mod write_queue;
