//! etcd's buckets for leases, users and roles.

use std::collections::BTreeMap;
use std::io;

use littleraft_api::authpb::{Permission, UserAddOptions};
use prost::Message;

use super::page::Entry;
use super::{AUTH, AUTH_ROLES, AUTH_USERS, LEASE, corrupt};
use crate::command::{Auth, Lease, Role, User};
use crate::store::{Registry, TTL_MAX};

const ENABLED: &[u8] = b"authEnabled";
const REVISION: &[u8] = b"authRevision";

/// The entries of a bucket, sorted by key.
pub type Bucket = BTreeMap<Vec<u8>, Vec<u8>>;

/// A lease as stored by etcd. The remaining TTL is omitted, so a migration resets every lease to
/// its full TTL.
#[derive(Clone, PartialEq, Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredUser {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password_hash: String,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    options: Option<UserAddOptions>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredRole {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<Permission>,
}

/// Decodes the lease and auth buckets. `entries` returns the entries of the named bucket.
///
/// # Errors
///
/// Returns an error if an entry is unreadable or invalid.
pub fn decode(entries: impl Fn(&str) -> io::Result<Vec<Entry>>) -> io::Result<Registry> {
    let leases = entries(LEASE)?.into_iter().map(lease);
    let users = entries(AUTH_USERS)?.into_iter().map(user);
    let roles = entries(AUTH_ROLES)?.into_iter().map(role);
    let mut auth = Auth {
        users: users.collect::<io::Result<_>>()?,
        roles: roles.collect::<io::Result<_>>()?,
        ..Auth::default()
    };
    for Entry { key, value, .. } in entries(AUTH)? {
        match &key[..] {
            ENABLED => auth.enabled = value[..] == [1],
            REVISION => {
                let revision = value[..].try_into();
                let revision = revision.map_err(|_| corrupt("invalid auth revision"))?;
                auth.revision = u64::from_be_bytes(revision);
            }
            _ => {}
        }
    }
    Ok(Registry {
        auth: auth.into(),
        leases: leases.collect::<io::Result<_>>()?,
        ..Registry::default()
    })
}

fn lease(entry: Entry) -> io::Result<(i64, Lease)> {
    let stored = StoredLease::decode(entry.value).ok();
    let is_valid = |lease: &StoredLease| {
        lease.id.to_be_bytes() == entry.key[..]
            && lease.id != 0
            && (1..=TTL_MAX).contains(&lease.ttl)
    };
    let StoredLease { id, ttl } =
        stored.filter(is_valid).ok_or_else(|| corrupt("invalid lease record"))?;
    let lease = Lease { id, ttl, granted: 0, remaining: 0 };
    Ok((id, lease))
}

fn user(entry: Entry) -> io::Result<User> {
    let stored = StoredUser::decode(entry.value).ok();
    let stored = stored.filter(|user| user.name.as_bytes() == entry.key);
    let mut stored = stored.ok_or_else(|| corrupt("invalid user record"))?;
    stored.roles.sort_unstable();
    Ok(User {
        name: stored.name,
        password_hash: stored.password_hash,
        roles: stored.roles,
        since: 0,
        no_password: stored.options.is_some_and(|options| options.no_password),
    })
}

fn role(entry: Entry) -> io::Result<Role> {
    let stored = StoredRole::decode(entry.value).ok();
    let stored = stored.filter(|role| role.name.as_bytes() == entry.key);
    let mut stored = stored.ok_or_else(|| corrupt("invalid role record"))?;
    stored.permissions.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(Role { name: stored.name, permissions: stored.permissions })
}

/// Encodes the registry as named buckets.
pub fn encode(registry: Registry) -> [(&'static str, Bucket); 4] {
    let Auth { enabled, revision, users, roles, .. } = Auth::clone(&registry.auth);
    let leases = registry.leases.values().map(|&Lease { id, ttl, .. }| {
        let stored = StoredLease { id, ttl };
        (id.to_be_bytes().to_vec(), stored.encode_to_vec())
    });
    let users = users.into_iter().map(|user| {
        let no_password = user.no_password;
        let stored = StoredUser {
            name: user.name,
            password_hash: user.password_hash,
            roles: user.roles,
            options: Some(UserAddOptions { no_password }),
        };
        (stored.name.clone().into_bytes(), stored.encode_to_vec())
    });
    let roles = roles.into_iter().map(|Role { name, permissions }| {
        let stored = StoredRole { name, permissions };
        (stored.name.clone().into_bytes(), stored.encode_to_vec())
    });
    let auth = [
        (ENABLED.to_vec(), vec![enabled.into()]),
        (REVISION.to_vec(), revision.to_be_bytes().to_vec()),
    ];
    [
        (LEASE, leases.collect()),
        (AUTH, auth.into()),
        (AUTH_USERS, users.collect()),
        (AUTH_ROLES, roles.collect()),
    ]
}
