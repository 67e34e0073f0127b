//! Snapshots of etcd, read and written.
//!
//! Such a file is a bbolt database: a tree of pages (`page.rs`) for each bucket (`bucket.rs`). etcd has all versions of all keys
//! in the bucket `key`, by their revision (`version.rs`), and its leases, users and roles in others (`registry.rs`).

mod bucket;
mod page;
mod registry;
mod snapshot;
mod version;
mod write;

pub use snapshot::Snapshot;
pub use write::write;

use std::io;

/// The bucket of all versions of all keys.
const KEY: &str = "key";
/// The bucket of the compaction, and of what etcd's Raft needs.
const META: &str = "meta";
const LEASE: &str = "lease";
const AUTH: &str = "auth";
const AUTH_USERS: &str = "authUsers";
const AUTH_ROLES: &str = "authRoles";

fn damaged(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}
