//! Reading and writing etcd snapshots.
//!
//! An etcd snapshot is a bbolt database with one tree of pages (`page.rs`) per bucket
//! (`bucket.rs`). etcd stores every version of every key in the `key` bucket, ordered by revision
//! (`version.rs`), and stores leases, users and roles in other buckets (`registry.rs`).

mod bucket;
mod page;
mod registry;
mod snapshot;
mod version;
mod write;

pub use snapshot::Snapshot;
pub use write::write;

use std::io;

/// The bucket that holds all key versions.
const KEY: &str = "key";
/// The bucket that holds the compaction revision and etcd's Raft metadata.
const META: &str = "meta";
const LEASE: &str = "lease";
const AUTH: &str = "auth";
const AUTH_USERS: &str = "authUsers";
const AUTH_ROLES: &str = "authRoles";

fn corrupt(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}
