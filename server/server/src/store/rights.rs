//! Who may do what: users have roles, and roles have rights to ranges of keys.

use std::ops::Range;

use bytes::Bytes;
use little_raft_api::authpb::Permission;
use little_raft_api::authpb::permission::Type;
use little_raft_api::etcdserverpb::request_op::Request;
use little_raft_api::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};

use super::Reader;
use super::error::Refusal;
use super::span::{Edge, one_key, span};
use super::state::State;
use crate::command::command::Kind;
use crate::command::{Auth, Caller, Role, User};

/// The user, and the role, that may do everything.
pub const ROOT: &str = "root";

/// The error of a request about users and roles, or of one without the right to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AuthRefusal {
    /// Rights can only be enabled once there is the user root.
    #[error("etcdserver: root user does not exist")]
    NoRoot,
    /// Rights can only be enabled once the user root has the role root.
    #[error("etcdserver: root user does not have root role")]
    PowerlessRoot,
    /// There is a user with this name.
    #[error("etcdserver: user name already exists")]
    UserExists,
    /// The name is missing, or the caller is nobody that is known.
    #[error("etcdserver: user name is empty")]
    NoUser,
    /// No user has this name.
    #[error("etcdserver: user name not found")]
    UserNotFound,
    /// There is a role with this name.
    #[error("etcdserver: role name already exists")]
    RoleExists,
    /// The name of the role is missing.
    #[error("etcdserver: role name is empty")]
    NoRole,
    /// No role has this name.
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    /// The user doesn't have the role.
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    /// The request has no permission.
    #[error("etcdserver: permission not given")]
    NoPermission,
    /// The role doesn't have the permission.
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    /// The caller has no right to this.
    #[error("etcdserver: permission denied")]
    Denied,
    /// Nobody has to say who he is.
    #[error("etcdserver: authentication is not enabled")]
    NotEnabled,
    /// The name or the password is wrong.
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    Failed,
    /// The token is wrong or too old.
    #[error("etcdserver: invalid auth token")]
    BadToken,
    /// Without this user or role, nobody could manage the others. Or the permission is for no key at all.
    #[error("etcdserver: invalid auth management")]
    InvalidManagement,
    /// Users, roles or rights have changed since the caller was looked at.
    #[error("etcdserver: revision of auth store is old")]
    OldRevision,
}

/// What a caller may do.
pub enum Rights<'a> {
    /// Everything.
    All,
    /// What these permissions allow.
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

    /// Returns the rights of a caller.
    ///
    /// # Errors
    /// If the caller is nobody, or may have other rights by now.
    pub fn rights(&self, caller: &Caller) -> Result<Rights<'_>, Refusal> {
        if !self.enabled {
            return Ok(Rights::All);
        }
        if caller.user.is_empty() {
            return Err(AuthRefusal::NoUser.into());
        }
        if caller.auth_revision != self.revision {
            return Err(AuthRefusal::OldRevision.into());
        }
        let user = self.user(&caller.user).ok_or(AuthRefusal::Denied)?;
        if user.roles.iter().any(|role| role == ROOT) {
            return Ok(Rights::All);
        }
        let roles = user.roles.iter().filter_map(|role| self.role(role));
        Ok(Rights::Some(roles.flat_map(|role| &role.permissions).collect()))
    }
}

impl Rights<'_> {
    /// Checks the right to read a range.
    ///
    /// # Errors
    /// If the caller may not read all of it.
    pub fn read(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Refusal> {
        self.covers(Type::Write, key, range_end)
    }

    /// Checks the right to write to a range.
    ///
    /// # Errors
    /// If the caller may not write to all of it.
    pub fn write(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Refusal> {
        self.covers(Type::Read, key, range_end)
    }

    /// Checks whether permissions of all types except one cover a range together.
    fn covers(&self, except: Type, key: &Bytes, range_end: &Bytes) -> Result<(), Refusal> {
        // A range without keys needs the right to its first key. Otherwise everybody could fill the log with such requests.
        let wanted = Some(span(key, range_end)).filter(|range| !range.is_empty());
        self.leaves_out(except, wanted.unwrap_or_else(|| one_key(key)), |_| true)
    }

    /// Checks whether permissions of all types except one cover all keys of a lease. It may have many, so it isn't done one by one.
    fn cover_lease(&self, except: Type, state: &State, id: i64) -> Result<(), Refusal> {
        let all = Edge::Key(Bytes::new())..Edge::End;
        self.leaves_out(except, all, |gap| state.leases.has_key_in(id, gap))
    }

    /// Refuses if permissions of all types except one leave out a part of `wanted` that matters.
    fn leaves_out(
        &self,
        except: Type,
        wanted: Range<Edge>,
        matters: impl Fn(Range<&Edge>) -> bool,
    ) -> Result<(), Refusal> {
        let Self::Some(permissions) = self else {
            return Ok(());
        };
        // A permission of an unknown type allows nothing.
        let counts = |permission: &&&Permission| Type::try_from(permission.perm_type).is_ok_and(|kind| kind != except);
        let permissions = permissions.iter().filter(counts);
        let mut spans: Vec<_> = permissions.map(|permission| span(&permission.key, &permission.range_end)).collect();
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        let mut covered = &wanted.start;
        for span in &spans {
            if span.end <= *covered || span.start >= wanted.end {
                continue;
            }
            if span.start > *covered && matters(covered..&span.start) {
                return Err(AuthRefusal::Denied.into());
            }
            covered = &span.end;
        }
        match *covered < wanted.end && matters(covered..&wanted.end) {
            true => Err(AuthRefusal::Denied.into()),
            false => Ok(()),
        }
    }

    /// Checks the right to manage the cluster, its users and its roles.
    ///
    /// # Errors
    /// If the caller doesn't have the role root.
    pub fn root(&self) -> Result<(), Refusal> {
        match self {
            Self::All => Ok(()),
            Self::Some(_) => Err(AuthRefusal::Denied.into()),
        }
    }

    /// Checks the rights that a transaction needs, whichever branch runs.
    ///
    /// # Errors
    /// If the caller lacks one of them.
    pub fn txn(&self, state: &State, request: &TxnRequest) -> Result<(), Refusal> {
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

    fn put(&self, state: &State, request: &PutRequest) -> Result<(), Refusal> {
        let one = Bytes::new();
        self.write(&request.key, &one)?;
        if request.prev_kv {
            self.read(&request.key, &one)?;
        }
        // Whoever may end a lease could delete its other keys.
        self.cover_lease(Type::Read, state, request.lease)
    }

    fn delete(&self, request: &DeleteRangeRequest) -> Result<(), Refusal> {
        self.write(&request.key, &request.range_end)?;
        match request.prev_kv {
            true => self.read(&request.key, &request.range_end),
            false => Ok(()),
        }
    }
}

/// Checks the rights to a command. It is done when the command is applied: rights may have changed since it was proposed.
///
/// # Errors
/// If the caller lacks one.
pub fn permit(state: &State, caller: &Caller, command: &Kind) -> Result<(), Refusal> {
    let rights = || state.auth.rights(caller);
    match command {
        Kind::Put(request) => rights()?.put(state, request),
        Kind::DeleteRange(request) => rights()?.delete(request),
        Kind::Txn(request) => rights()?.txn(state, request),
        Kind::LeaseRevoke(request) => rights()?.cover_lease(Type::Read, state, request.id),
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
        | Kind::RevokePermission(_) => rights()?.root(),
        // Any user may do this, or the server itself does it.
        Kind::Compact(_)
        | Kind::LeaseGrant(_)
        | Kind::ExpireLease(_)
        | Kind::Attributes(_)
        | Kind::RaiseRevision(_) => Ok(()),
    }
}

impl Reader {
    /// Checks the rights to a command as this replica knows them now. They are checked again when the command is applied.
    ///
    /// # Errors
    /// If the caller lacks one.
    pub fn permit(&self, caller: &Caller, command: &Kind) -> Result<(), Refusal> {
        permit(&self.shared.read(), caller, command)
    }

    /// Does the same for a transaction.
    ///
    /// # Errors
    /// If the caller lacks a right.
    pub fn permit_txn(&self, caller: &Caller, request: &TxnRequest) -> Result<(), Refusal> {
        let state = self.shared.read();
        state.auth.rights(caller)?.txn(&state, request)
    }

    /// Checks the right to know the keys of a lease.
    ///
    /// # Errors
    /// If the caller may not read one of them.
    pub fn permit_keys(&self, caller: &Caller, lease: i64) -> Result<(), Refusal> {
        let state = self.shared.read();
        let rights = state.auth.rights(caller)?;
        rights.cover_lease(Type::Write, &state, lease)
    }

    /// Checks the right to know the keys of all leases.
    ///
    /// # Errors
    /// If the caller may not read one of them.
    pub fn permit_all_leases(&self, caller: &Caller) -> Result<(), Refusal> {
        let _turn = self.shared.turn_for_leases();
        let state = self.shared.read();
        let rights = state.auth.rights(caller)?;
        let mut leases = state.leases.all().keys();
        leases.try_for_each(|id| rights.cover_lease(Type::Write, &state, *id))
    }

    /// Checks the right to keep leases alive. A stream for that outlives changes to other users.
    ///
    /// # Errors
    /// If the caller may not write to all of their keys, or has another password by now.
    pub fn permit_renewals(&self, caller: &Caller, leases: &[i64]) -> Result<(), Refusal> {
        let state = self.shared.read();
        let (auth, mut caller) = (&state.auth, caller.clone());
        let user = auth.user(&caller.user);
        if user.is_some_and(|user| user.since <= caller.auth_revision) {
            caller.auth_revision = auth.revision;
        }
        let rights = auth.rights(&caller)?;
        let mut leases = leases.iter();
        leases.try_for_each(|id| rights.cover_lease(Type::Read, &state, *id))
    }
}
