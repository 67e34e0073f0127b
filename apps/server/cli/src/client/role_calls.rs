//! The `role` command.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use littleraft_api::authpb::{Permission, permission::Type};
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};

use super::args::range;
use super::calls::send_request;
use super::print::span;
use super::{ClientError, Endpoints, Kind, Printer};

/// The subcommands of `role`.
#[derive(Clone, Debug, Subcommand)]
pub enum RoleCommand {
    /// Create a role with no permissions.
    Add {
        /// Name of the role.
        role: String,
    },
    /// Delete a role.
    Delete {
        /// Name of the role.
        role: String,
    },
    /// Print the permissions of a role.
    Get {
        /// Name of the role.
        role: String,
    },
    /// List all roles.
    List,
    /// Grant a role permission to read or write a key or a range of keys.
    GrantPermission {
        /// Name of the role.
        role: String,
        /// Permission to grant.
        #[arg(value_enum, ignore_case = true)]
        permission: PermissionKind,
        /// The keys that the permission covers.
        #[command(flatten)]
        keys: Keys,
    },
    /// Revoke a role's permission on a key or a range of keys.
    RevokePermission {
        /// Name of the role.
        role: String,
        /// The keys that the permission covers.
        #[command(flatten)]
        keys: Keys,
    },
}

/// A type of permission.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum PermissionKind {
    /// Get and watch keys.
    Read,
    /// Put and delete keys.
    Write,
    /// Both read and write.
    #[value(name = "readwrite")]
    ReadWrite,
}

/// A key or a range of keys.
#[derive(Args, Clone, Debug)]
pub struct Keys {
    /// Key, or start of the range.
    key: OsString,
    /// End of the range (exclusive).
    range_end: Option<OsString>,
    /// Select all keys with this prefix.
    #[arg(long)]
    prefix: bool,
    /// Select all keys greater than or equal to this key.
    #[arg(long)]
    from_key: bool,
}

impl Keys {
    fn range(&self) -> Result<(Bytes, Bytes), ClientError> {
        let end = self.range_end.as_deref();
        let (key, end) = range(&self.key, end, self.prefix, self.from_key)?;
        // A permission on the empty key would match nothing, so use the smallest possible key, as
        // etcdctl does.
        let first = Bytes::from_static(&[0]);
        Ok((if key.is_empty() { first } else { key }, end))
    }
}

pub async fn role(
    endpoints: &Endpoints,
    command: RoleCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let (role, done, header) = match command {
        RoleCommand::List => {
            let request = AuthRoleListRequest {};
            let roles = send_request!(endpoints, Kind::Read, AuthClient.role_list(request))?;
            return printer.roles(&roles);
        }
        RoleCommand::Get { role } => {
            let request = AuthRoleGetRequest { role: role.clone() };
            let found = send_request!(endpoints, Kind::Read, AuthClient.role_get(request));
            return match found {
                Ok(answer) => printer.role(&role, &answer),
                Err(error) => Err(error.about(role)),
            };
        }
        RoleCommand::Add { role } => {
            let request = AuthRoleAddRequest { name: role.clone() };
            let added = send_request!(endpoints, Kind::Write, AuthClient.role_add(request));
            let done = format!("Role {role} created");
            (
                role,
                done.into_bytes(),
                added.map(|response| response.header),
            )
        }
        RoleCommand::Delete { role } => {
            let request = AuthRoleDeleteRequest { role: role.clone() };
            let deleted = send_request!(endpoints, Kind::Write, AuthClient.role_delete(request));
            let done = format!("Role {role} deleted");
            (
                role,
                done.into_bytes(),
                deleted.map(|response| response.header),
            )
        }
        RoleCommand::GrantPermission {
            role,
            permission,
            keys,
        } => {
            let (key, range_end) = keys.range()?;
            let perm_type = match permission {
                PermissionKind::Read => Type::Read,
                PermissionKind::Write => Type::Write,
                PermissionKind::ReadWrite => Type::Readwrite,
            };
            let request = AuthRoleGrantPermissionRequest {
                name: role.clone(),
                perm: Some(Permission {
                    perm_type: perm_type.into(),
                    key,
                    range_end,
                }),
            };
            let granted = send_request!(
                endpoints,
                Kind::Write,
                AuthClient.role_grant_permission(request)
            );
            let done = format!("Role {role} updated");
            (
                role,
                done.into_bytes(),
                granted.map(|response| response.header),
            )
        }
        RoleCommand::RevokePermission { role, keys } => {
            let (key, range_end) = keys.range()?;
            let what = if range_end.is_empty() { "key" } else { "range" };
            let done = [
                format!("Permission of {what} ").as_bytes(),
                &span(&key, &range_end),
                format!(" is revoked from role {role}").as_bytes(),
            ]
            .concat();
            let request = AuthRoleRevokePermissionRequest {
                role: role.clone(),
                key,
                range_end,
            };
            let revoked = send_request!(
                endpoints,
                Kind::Write,
                AuthClient.role_revoke_permission(request)
            );
            (role, done, revoked.map(|response| response.header))
        }
    };
    printer.done(done, &header.map_err(|error| error.about(role))?)
}
