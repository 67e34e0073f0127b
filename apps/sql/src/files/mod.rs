//! The files of a replica. Each replica has its own, and only the state machine commits to them.

pub mod database;
pub mod directory;
pub mod frames;
pub mod header;
pub mod pages;
pub mod turns;
pub mod view;
