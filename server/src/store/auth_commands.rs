//! Commands that manage users, roles and permissions.

use std::sync::Arc;

use littleraft_api::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
};
use prost::Message;

use super::error::Rejection;
use super::execute::Execution;
use super::permissions::{AuthRejection, ROOT};
use super::span::span;
use crate::command::command::Kind;
use crate::command::{Auth, Role, User};

/// The amount added to the auth revision in a restored cluster. It exceeds the number of auth
/// changes that could have been made since the backup was taken.
const RESTORED_BUMP: u64 = 1_000_000;

impl Execution<'_> {
    /// Applies a command that changes users, roles or permissions. `command` must be an auth
    /// command.
    pub(super) fn apply_auth(&mut self, command: Kind) -> Result<(), Rejection> {
        let auth = Arc::make_mut(&mut self.state.auth);
        if !auth.apply(command)? {
            return Ok(());
        }
        let stored = auth.encode_to_vec();
        self.state.digest = crc32c::crc32c_append(self.state.digest, &stored);
        Ok(())
    }
}

impl Auth {
    /// Invalidates all tokens from the old cluster, including JWTs issued after the backup was
    /// taken.
    pub(super) fn invalidate_tokens(&mut self) {
        if self.users.is_empty() {
            return;
        }
        self.revision += RESTORED_BUMP;
        for user in &mut self.users {
            user.since = self.revision;
        }
    }

    /// Applies an auth command and returns whether anything changed. A rejected command changes
    /// nothing.
    fn apply(&mut self, command: Kind) -> Result<bool, AuthRejection> {
        match command {
            Kind::EnableAuth(_) => return self.enable(),
            Kind::DisableAuth(_) if !self.enabled => return Ok(false),
            Kind::DisableAuth(_) => self.enabled = false,
            Kind::AddUser(request) => self.add_user(request)?,
            Kind::DeleteUser(request) => {
                self.guard_root(&request.name, ROOT)?;
                self.find_user(&request.name)?;
                self.users.retain(|user| user.name != request.name);
            }
            Kind::ChangePassword(request) => {
                let since = self.revision + 1;
                let user = self.find_user(&request.name)?;
                if !user.no_password {
                    user.password_hash = request.hashed_password;
                }
                user.since = since;
            }
            Kind::GrantRole(request) => {
                let exists = request.role == ROOT || self.role(&request.role).is_some();
                let user = self.find_user(&request.user)?;
                if !exists {
                    return Err(AuthRejection::RoleNotFound);
                }
                match user.roles.binary_search(&request.role) {
                    Ok(_) => return Ok(false),
                    Err(at) => user.roles.insert(at, request.role),
                }
            }
            Kind::RevokeRole(request) => {
                self.guard_root(&request.name, &request.role)?;
                let user = self.find_user(&request.name)?;
                let Ok(at) = user.roles.binary_search(&request.role) else {
                    return Err(AuthRejection::RoleNotGranted);
                };
                user.roles.remove(at);
            }
            Kind::AddRole(request) => self.add_role(request.name)?,
            Kind::DeleteRole(request) => {
                self.guard_root(ROOT, &request.role)?;
                self.find_role(&request.role)?;
                self.roles.retain(|role| role.name != request.role);
                for user in &mut self.users {
                    user.roles.retain(|role| *role != request.role);
                }
            }
            Kind::GrantPermission(request) => self.grant_permission(request)?,
            Kind::RevokePermission(request) => self.revoke_permission(&request)?,
            other => unreachable!("not an auth command: {other:?}"),
        }
        self.revision += 1;
        Ok(true)
    }

    fn enable(&mut self) -> Result<bool, AuthRejection> {
        if self.enabled {
            return Ok(false);
        }
        let root = self.user(ROOT).ok_or(AuthRejection::NoRoot)?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(AuthRejection::RootLacksRootRole);
        }
        self.enabled = true;
        self.since = self.revision;
        Ok(true)
    }

    /// Prevents removing the root user or its root role while authentication is enabled.
    fn guard_root(&self, user: &str, role: &str) -> Result<(), AuthRejection> {
        if self.enabled && user == ROOT && role == ROOT {
            Err(AuthRejection::InvalidManagement)
        } else {
            Ok(())
        }
    }

    fn find_user(&mut self, name: &str) -> Result<&mut User, AuthRejection> {
        let user = self.users.iter_mut().find(|user| user.name == name);
        user.ok_or(AuthRejection::UserNotFound)
    }

    fn find_role(&mut self, name: &str) -> Result<&mut Role, AuthRejection> {
        let role = self.roles.iter_mut().find(|role| role.name == name);
        role.ok_or(AuthRejection::RoleNotFound)
    }

    fn add_user(&mut self, request: AuthUserAddRequest) -> Result<(), AuthRejection> {
        if request.name.is_empty() {
            return Err(AuthRejection::EmptyUserName);
        }
        let by_name = |user: &User| user.name.cmp(&request.name);
        let Err(at) = self.users.binary_search_by(by_name) else {
            return Err(AuthRejection::UserExists);
        };
        let user = User {
            name: request.name,
            password_hash: request.hashed_password,
            roles: Vec::new(),
            since: self.revision + 1,
            no_password: request.options.is_some_and(|options| options.no_password),
        };
        self.users.insert(at, user);
        Ok(())
    }

    fn add_role(&mut self, name: String) -> Result<(), AuthRejection> {
        if name.is_empty() {
            return Err(AuthRejection::EmptyRoleName);
        }
        let Err(at) = self.roles.binary_search_by(|role| role.name.cmp(&name)) else {
            return Err(AuthRejection::RoleExists);
        };
        let permissions = Vec::new();
        self.roles.insert(at, Role { name, permissions });
        Ok(())
    }

    fn grant_permission(
        &mut self,
        request: AuthRoleGrantPermissionRequest,
    ) -> Result<(), AuthRejection> {
        let granted = request.perm.ok_or(AuthRejection::MissingPermission)?;
        if granted.key.is_empty() || span(&granted.key, &granted.range_end).is_empty() {
            return Err(AuthRejection::InvalidManagement);
        }
        let permissions = &mut self.find_role(&request.name)?.permissions;
        let existing = permissions.iter_mut().find(|permission| {
            (&permission.key, &permission.range_end) == (&granted.key, &granted.range_end)
        });
        match existing {
            Some(existing) => existing.perm_type = granted.perm_type,
            None => {
                let at = permissions.partition_point(|permission| permission.key <= granted.key);
                permissions.insert(at, granted);
            }
        }
        Ok(())
    }

    fn revoke_permission(
        &mut self,
        request: &AuthRoleRevokePermissionRequest,
    ) -> Result<(), AuthRejection> {
        let permissions = &mut self.find_role(&request.role)?.permissions;
        let revoked = (&request.key, &request.range_end);
        let at = permissions
            .iter()
            .position(|permission| (&permission.key, &permission.range_end) == revoked)
            .ok_or(AuthRejection::PermissionNotGranted)?;
        permissions.remove(at);
        Ok(())
    }
}
