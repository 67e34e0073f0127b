//! Role-based access control: users have roles, and roles have permissions on key ranges.

use std::ops::Range;

use bytes::Bytes;
use littleraft_api::authpb::Permission;
use littleraft_api::authpb::permission::Type;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use tokio::sync::watch;

use super::Reader;
use super::error::Rejection;
use super::span::{Edge, one_key, span};
use super::state::State;
use crate::command::command::Kind;
use crate::command::{Auth, Caller, Role, User};

/// The name of both the superuser and the superuser role.
pub const ROOT: &str = "root";

/// An authentication, authorization or user management error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AuthRejection {
    /// Authentication cannot be enabled without a root user.
    #[error("etcdserver: root user does not exist")]
    NoRoot,
    /// Authentication cannot be enabled until the root user has the root role.
    #[error("etcdserver: root user does not have root role")]
    RootLacksRootRole,
    /// A user with this name already exists.
    #[error("etcdserver: user name already exists")]
    UserExists,
    /// The user name is empty, or the caller is unauthenticated.
    #[error("etcdserver: user name is empty")]
    EmptyUserName,
    /// No user has this name.
    #[error("etcdserver: user name not found")]
    UserNotFound,
    /// A role with this name already exists.
    #[error("etcdserver: role name already exists")]
    RoleExists,
    /// The role name is empty.
    #[error("etcdserver: role name is empty")]
    EmptyRoleName,
    /// No role has this name.
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    /// The user doesn't have the role.
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    /// The request does not specify a permission.
    #[error("etcdserver: permission not given")]
    MissingPermission,
    /// The role doesn't have the permission.
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    /// The caller lacks the required permission.
    #[error("etcdserver: permission denied")]
    Denied,
    /// Authentication is disabled.
    #[error("etcdserver: authentication is not enabled")]
    NotEnabled,
    /// The user name or password is incorrect.
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    Failed,
    /// The token is invalid or expired.
    #[error("etcdserver: invalid auth token")]
    BadToken,
    /// The change would remove the root user or its role, or the permission covers no keys.
    #[error("etcdserver: invalid auth management")]
    InvalidManagement,
    /// The auth state has changed since the caller was authenticated.
    #[error("etcdserver: revision of auth store is old")]
    OldRevision,
}

/// A version of the auth state, used to detect changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthVersion {
    enabled: bool,
    revision: u64,
}

impl AuthVersion {
    /// Returns the current version.
    pub fn of(auth: &Auth) -> Self {
        Self { enabled: auth.enabled, revision: auth.revision }
    }
}

/// A caller's effective permissions.
pub enum Permissions<'a> {
    /// Unrestricted access.
    All,
    /// Access limited to these permissions.
    Some(Vec<&'a Permission>),
}

impl Auth {
    /// Returns the user with this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.iter().find(|user| user.name == name)
    }

    /// Returns the role with this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.iter().find(|role| role.name == name)
    }

    /// Returns a caller's effective permissions.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller is unauthenticated or its auth revision is stale.
    pub fn effective_permissions(&self, caller: &Caller) -> Result<Permissions<'_>, Rejection> {
        if !self.enabled {
            return Ok(Permissions::All);
        }
        if caller.user.is_empty() {
            return Err(AuthRejection::EmptyUserName.into());
        }
        if caller.auth_revision != self.revision {
            return Err(AuthRejection::OldRevision.into());
        }
        let user = self.user(&caller.user).ok_or(AuthRejection::Denied)?;
        if user.roles.iter().any(|role| role == ROOT) {
            return Ok(Permissions::All);
        }
        let roles = user.roles.iter().filter_map(|role| self.role(role));
        Ok(Permissions::Some(roles.flat_map(|role| &role.permissions).collect()))
    }

    /// Returns the current permissions of the caller of an open stream, which changes to other
    /// users do not invalidate.
    ///
    /// # Errors
    ///
    /// Returns an error if the user has since been deleted, or its password has changed.
    pub fn stream_permissions(&self, caller: &Caller) -> Result<Permissions<'_>, Rejection> {
        let mut caller = caller.clone();
        if self.user(&caller.user).is_none_or(|user| user.since <= caller.auth_revision) {
            caller.auth_revision = self.revision;
        }
        self.effective_permissions(&caller)
    }
}

impl Permissions<'_> {
    /// Checks the permission to read a range.
    ///
    /// # Errors
    ///
    /// Returns an error unless the caller may read the entire range.
    pub fn read(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Rejection> {
        self.check_range(Type::Read, key, range_end)
    }

    /// Checks the permission to write to a range.
    ///
    /// # Errors
    ///
    /// Returns an error unless the caller may write to the entire range.
    pub fn write(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Rejection> {
        self.check_range(Type::Write, key, range_end)
    }

    /// Checks that the permissions together grant `access` to a range.
    fn check_range(&self, access: Type, key: &Bytes, range_end: &Bytes) -> Result<(), Rejection> {
        // An empty range requires permission on its start key. Otherwise, any user could fill the
        // log with requests for empty ranges.
        let requested = Some(span(key, range_end)).filter(|range| !range.is_empty());
        self.check_coverage(access, requested.unwrap_or_else(|| one_key(key)), |_| true)
    }

    /// Checks that the permissions grant `access` to all keys of a lease. Because a lease may have
    /// many keys, the check iterates over the gaps between permissions instead of over the keys.
    fn check_lease(&self, access: Type, state: &State, id: i64) -> Result<(), Rejection> {
        let all = Edge::Key(Bytes::new())..Edge::End;
        self.check_coverage(access, all, |gap| state.leases.has_key_in(id, gap))
    }

    /// Fails if the permissions that grant `access` leave a gap in `requested` for which
    /// `is_required` returns `true`.
    fn check_coverage(
        &self,
        access: Type,
        requested: Range<Edge>,
        is_required: impl Fn(Range<&Edge>) -> bool,
    ) -> Result<(), Rejection> {
        let Self::Some(permissions) = self else {
            return Ok(());
        };
        // A permission of an unknown type allows nothing.
        let applies = |permission: &&&Permission| {
            Type::try_from(permission.perm_type)
                .is_ok_and(|kind| kind == access || kind == Type::Readwrite)
        };
        let permissions = permissions.iter().filter(applies);
        let mut spans: Vec<_> =
            permissions.map(|permission| span(&permission.key, &permission.range_end)).collect();
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        let mut covered = &requested.start;
        for span in &spans {
            if span.end <= *covered || span.start >= requested.end {
                continue;
            }
            if span.start > *covered && is_required(covered..&span.start) {
                return Err(AuthRejection::Denied.into());
            }
            covered = &span.end;
        }
        if *covered < requested.end && is_required(covered..&requested.end) {
            Err(AuthRejection::Denied.into())
        } else {
            Ok(())
        }
    }

    /// Checks the permission to manage the cluster, users and roles.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller lacks the root role.
    pub fn root(&self) -> Result<(), Rejection> {
        match self {
            Self::All => Ok(()),
            Self::Some(_) => Err(AuthRejection::Denied.into()),
        }
    }

    /// Checks the permissions for both branches of a transaction.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller lacks a required permission.
    pub fn txn(&self, state: &State, request: &TxnRequest) -> Result<(), Rejection> {
        if let Self::All = self {
            return Ok(());
        }
        for compare in &request.compare {
            self.read(&compare.key, &compare.range_end)?;
        }
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(Request::RequestRange(read)) => self.read(&read.key, &read.range_end)?,
                Some(Request::RequestPut(put)) => self.put(state, put)?,
                Some(Request::RequestDeleteRange(delete)) => self.delete(delete)?,
                Some(Request::RequestTxn(nested)) => self.txn(state, nested)?,
                None => {}
            }
        }
        Ok(())
    }

    fn put(&self, state: &State, request: &PutRequest) -> Result<(), Rejection> {
        let no_range_end = Bytes::new();
        self.write(&request.key, &no_range_end)?;
        if request.prev_kv {
            self.read(&request.key, &no_range_end)?;
        }
        // Attaching a key to a lease requires write access to the lease's other keys, because
        // revoking the lease deletes all of its keys.
        self.check_lease(Type::Write, state, request.lease)
    }

    fn delete(&self, request: &DeleteRangeRequest) -> Result<(), Rejection> {
        self.write(&request.key, &request.range_end)?;
        if request.prev_kv { self.read(&request.key, &request.range_end) } else { Ok(()) }
    }
}

/// Checks the permissions for a command. The check runs when the command is applied, because
/// permissions may have changed since the command was proposed.
///
/// # Errors
///
/// Returns an error if the caller lacks a required permission.
pub fn check_permission(state: &State, caller: &Caller, command: &Kind) -> Result<(), Rejection> {
    let effective_permissions = || state.auth.effective_permissions(caller);
    match command {
        Kind::Put(request) => effective_permissions()?.put(state, request),
        Kind::DeleteRange(request) => effective_permissions()?.delete(request),
        Kind::Txn(request) => effective_permissions()?.txn(state, request),
        Kind::LeaseRevoke(request) => {
            effective_permissions()?.check_lease(Type::Write, state, request.id)
        }
        Kind::EnableAuth(_)
        | Kind::DisableAuth(_)
        | Kind::AddUser(_)
        | Kind::DeleteUser(_)
        | Kind::ChangePassword(_)
        | Kind::GrantRole(_)
        | Kind::RevokeRole(_)
        | Kind::AddRole(_)
        | Kind::DeleteRole(_)
        | Kind::GrantPermission(_)
        | Kind::RevokePermission(_) => effective_permissions()?.root(),
        // These commands are either open to all users or proposed by the server itself.
        Kind::Compact(_)
        | Kind::LeaseGrant(_)
        | Kind::ExpireLease(_)
        | Kind::CheckpointLeases(_)
        | Kind::Attributes(_)
        | Kind::RaiseRevision(_) => Ok(()),
    }
}

impl Reader {
    /// Subscribes to the changes of the users and roles. A change is signaled before any later
    /// write can be read.
    pub fn auth_changes(&self) -> watch::Receiver<AuthVersion> {
        self.shared.auth_version.subscribe()
    }

    /// Checks the permissions for a command against the local state. The permissions are checked
    /// again when the command is applied.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller lacks a required permission.
    pub fn check_permission(&self, caller: &Caller, command: &Kind) -> Result<(), Rejection> {
        check_permission(&self.shared.read(), caller, command)
    }

    /// Checks the permissions for a transaction against the local state.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller lacks a required permission.
    pub fn permit_txn(&self, caller: &Caller, request: &TxnRequest) -> Result<(), Rejection> {
        let state = self.shared.read();
        state.auth.effective_permissions(caller)?.txn(&state, request)
    }

    /// Checks the permission to list the keys of a lease.
    ///
    /// # Errors
    ///
    /// Returns an error unless the caller may read all of the keys.
    pub fn permit_keys(&self, caller: &Caller, lease: i64) -> Result<(), Rejection> {
        let state = self.shared.read();
        let effective_permissions = state.auth.effective_permissions(caller)?;
        effective_permissions.check_lease(Type::Read, &state, lease)
    }

    /// Checks the permission to list all leases.
    ///
    /// # Errors
    ///
    /// Returns an error unless the caller may read the keys of all leases.
    pub fn permit_all_leases(&self, caller: &Caller) -> Result<(), Rejection> {
        let _permit = self.shared.lease_scan_permit();
        let state = self.shared.read();
        let effective_permissions = state.auth.effective_permissions(caller)?;
        let mut leases = state.leases.all().keys();
        leases.try_for_each(|id| effective_permissions.check_lease(Type::Read, &state, *id))
    }

    /// Checks the permission to renew leases.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller may not write all of the leases' keys, or if the caller's
    /// password has changed.
    pub fn permit_renewals(&self, caller: &Caller, leases: &[i64]) -> Result<(), Rejection> {
        let state = self.shared.read();
        let effective_permissions = state.auth.stream_permissions(caller)?;
        let mut leases = leases.iter();
        leases.try_for_each(|id| effective_permissions.check_lease(Type::Write, &state, *id))
    }
}
