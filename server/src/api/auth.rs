//! The Auth service: users, roles and permissions.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use littleraft_api::authpb::Permission;
use littleraft_api::authpb::permission::Type;
use littleraft_api::etcdserverpb::auth_server::Auth;
use littleraft_api::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, ResponseHeader,
};
use tonic::{Request, Response, Status};

use super::Api;
use super::callers::caller;
use crate::command::command::Kind;
use crate::command::{Auth as Users, EnableAuth};
use crate::port::connections::Connection;
use crate::status::rejected;
use crate::store::{AuthRejection, ROOT};
use crate::work::Origin;

#[tonic::async_trait]
impl Auth for Api {
    async fn auth_enable(
        &self,
        request: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let enable = |_| Kind::EnableAuth(EnableAuth {});
        let header = self.manage(request, enable).await?;
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let header = self.sync_auth_state(request).await?.0;
        let auth = self.reader.auth();
        Ok(Response::new(AuthStatusResponse {
            header,
            enabled: auth.enabled,
            // etcd's auth revision starts at 1.
            auth_revision: auth.revision + 1,
        }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let connection = Connection::from_extensions(request.extensions()).clone();
        let (header, AuthenticateRequest { name, password }) =
            self.sync_auth_state(request).await?;
        let auth = self.reader.auth();
        if !auth.enabled {
            return Err(rejected(AuthRejection::NotEnabled.into()));
        }
        if self.verify_password(&connection, &auth, &name, password).await? {
            Ok(Response::new(AuthenticateResponse {
                header,
                token: self.issue_token(&auth, &name).await?,
            }))
        } else {
            Err(rejected(AuthRejection::Failed.into()))
        }
    }

    async fn user_add(
        &self,
        mut request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let origin = Connection::from_extensions(request.extensions()).origin;
        let added = request.get_mut();
        let password = std::mem::take(&mut added.password);
        added.hashed_password = match added.options {
            Some(options) if options.no_password => String::new(),
            _ => self.hash_password(origin, password).await?,
        };
        let header = self.manage(request, Kind::AddUser).await?;
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_change_password(
        &self,
        mut request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let origin = Connection::from_extensions(request.extensions()).origin;
        let changed = request.get_mut();
        let password = std::mem::take(&mut changed.password);
        changed.hashed_password = if password.is_empty() {
            decode_hash(&changed.hashed_password)?
        } else {
            self.hash_password(origin, password).await?
        };
        let header = self.manage(request, Kind::ChangePassword).await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    /// Returns a user's roles. Non-root users may query only themselves.
    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let caller = caller(&request);
        let (header, AuthUserGetRequest { name }) = self.sync_auth_state(request).await?;
        let auth = self.reader.auth();
        if caller.user != name {
            self.check_root(&caller)?;
        }
        let Some(user) = auth.user(&name) else {
            return Err(rejected(AuthRejection::UserNotFound.into()));
        };
        let roles = user.roles.clone();
        Ok(Response::new(AuthUserGetResponse { header, roles }))
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let header = self.sync_auth_state(request).await?.0;
        let auth = self.reader.auth();
        let users = auth.users.iter().map(|user| user.name.clone()).collect();
        Ok(Response::new(AuthUserListResponse { header, users }))
    }

    /// Returns a role's permissions. Non-root users may query only their own roles.
    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let caller = caller(&request);
        let (header, AuthRoleGetRequest { role }) = self.sync_auth_state(request).await?;
        let auth = self.reader.auth();
        let own_roles = auth.user(&caller.user).map(|user| &user.roles[..]);
        if !own_roles.unwrap_or_default().contains(&role) {
            self.check_root(&caller)?;
        }
        let Some(found) = auth.role(&role) else {
            return Err(rejected(AuthRejection::RoleNotFound.into()));
        };
        let perm = if role == ROOT { vec![full_access()] } else { found.permissions.clone() };
        Ok(Response::new(AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let header = self.sync_auth_state(request).await?.0;
        let auth = self.reader.auth();
        let roles = auth.roles.iter().map(|role| role.name.clone()).collect();
        Ok(Response::new(AuthRoleListResponse { header, roles }))
    }

    async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        let header = self.manage(request, Kind::DisableAuth).await?;
        Ok(Response::new(AuthDisableResponse { header }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        let header = self.manage(request, Kind::DeleteUser).await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        let header = self.manage(request, Kind::GrantRole).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        let header = self.manage(request, Kind::RevokeRole).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let header = self.manage(request, Kind::AddRole).await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        let header = self.manage(request, Kind::DeleteRole).await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let header = self.manage(request, Kind::GrantPermission).await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        let header = self.manage(request, Kind::RevokePermission).await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }
}

/// bcrypt ignores any bytes beyond this length.
const PASSWORD_BYTES_MAX: usize = 72;
/// A dummy password hash that is verified when the user does not exist or has no password.
const DUMMY_HASH: &str = "$2b$10$CCCCCCCCCCCCCCCCCCCCC.mCQOkz4YgPIL04W6k.EvFi2dHVhh5US";

impl Api {
    /// Verifies a user's password and, on success, marks the connection as authenticated.
    ///
    /// # Errors
    ///
    /// Returns an error if the server is shutting down.
    pub(crate) async fn verify_password(
        &self,
        connection: &Connection,
        auth: &Users,
        name: &str,
        password: String,
    ) -> Result<bool, Status> {
        let hash = auth.user(name).map(|user| user.password_hash.clone());
        // Verify a dummy hash for unknown users, so that timing does not reveal whether a user
        // exists.
        let hash = hash.filter(|hash| !hash.is_empty());
        let exists = hash.is_some();
        let hash = hash.unwrap_or_else(|| DUMMY_HASH.into());
        let verify = move || bcrypt::verify(password, &hash).unwrap_or(false);
        let is_valid = self.work.passwords.run(connection.origin, verify).await? && exists;
        if is_valid {
            connection.auth_state.mark_authenticated();
        }
        Ok(is_valid)
    }

    /// Proposes a command that changes users, roles or permissions.
    async fn manage<T>(
        &self,
        request: Request<T>,
        command: impl FnOnce(T) -> Kind,
    ) -> Result<Option<ResponseHeader>, Status> {
        let caller = caller(&request);
        let command = command(request.into_inner());
        self.node.propose_for(caller, command).await?;
        Ok(Some(self.header(self.reader.revision())))
    }

    /// Waits until this member's auth state is up to date, then returns a header and the request
    /// message.
    async fn sync_auth_state<T>(
        &self,
        request: Request<T>,
    ) -> Result<(Option<ResponseHeader>, T), Status> {
        let message = request.into_inner();
        self.node.barrier().await?;
        Ok((Some(self.header(self.reader.revision())), message))
    }

    /// Hashes a password, so that it never reaches the log or the store in plaintext.
    async fn hash_password(&self, origin: Origin, password: String) -> Result<String, Status> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Status::unknown("bcrypt: password length exceeds 72 bytes"));
        }
        let cost = self.bcrypt_cost;
        let hash = move || bcrypt::hash(password, cost);
        let hashed = self.work.passwords.run(origin, hash).await?;
        hashed.map_err(|error| Status::internal(error.to_string()))
    }
}

/// Decodes a base64 password hash computed by the client. An empty hash matches no password.
fn decode_hash(encoded: &str) -> Result<String, Status> {
    let hash = BASE64_STANDARD.decode(encoded).ok();
    let hash = hash.and_then(|hash| String::from_utf8(hash).ok());
    hash.ok_or_else(|| {
        Status::invalid_argument("etcdserver: the hashed password is not valid base64")
    })
}

fn full_access() -> Permission {
    Permission {
        perm_type: Type::Readwrite.into(),
        key: Bytes::new(),
        range_end: Bytes::from_static(&[0]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The dummy hash must be valid, because bcrypt rejects an invalid hash immediately, and the
    /// faster response would reveal that the user does not exist.
    #[test]
    fn dummy_hash_is_a_valid_bcrypt_hash() {
        let verified = bcrypt::verify("", DUMMY_HASH);
        assert!(matches!(verified, Ok(false)), "{verified:?}");
    }
}
