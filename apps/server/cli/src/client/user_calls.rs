//! The `user` command.

use clap::{ArgAction, Args, Subcommand};
use littleraft_api::authpb::UserAddOptions;
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

use super::calls::send_request;
use super::{ClientError, Endpoints, Kind, Printer, terminal};

/// The subcommands of `user`.
#[derive(Clone, Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user. Prompts for the password if it is omitted.
    Add(AddArgs),
    /// Delete a user.
    Delete {
        /// Name of the user.
        name: String,
    },
    /// Print the roles of a user.
    Get {
        /// Name of the user.
        name: String,
        /// Also print the permissions of each role.
        #[arg(long)]
        detail: bool,
    },
    /// List all users.
    List,
    /// Change the password of a user.
    Passwd {
        /// Name of the user.
        name: String,
        /// The source of the new password.
        #[command(flatten)]
        source: PasswordSource,
    },
    /// Grant a role to a user.
    GrantRole {
        /// Name of the user.
        name: String,
        /// Name of the role.
        role: String,
    },
    /// Revoke a role from a user.
    RevokeRole {
        /// Name of the user.
        name: String,
        /// Name of the role.
        role: String,
    },
}

/// The arguments of `user add`.
#[derive(Args, Clone, Debug)]
pub struct AddArgs {
    /// NAME or NAME:PASSWORD.
    name: String,
    /// Password, if it is not included in the name.
    #[arg(long)]
    new_user_password: Option<String>,
    /// Create a user that has no password and authenticates with a client certificate.
    #[arg(long, conflicts_with = "new_user_password")]
    no_password: bool,
    #[command(flatten)]
    source: PasswordSource,
}

/// The source of a new password.
#[derive(Args, Clone, Copy, Debug)]
pub struct PasswordSource {
    /// Prompt for the password. With `--interactive=false`, read it from standard input without a
    /// prompt.
    #[arg(
        long,
        default_value_t = true,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    interactive: bool,
}

impl PasswordSource {
    fn read(self, user: &str) -> Result<String, ClientError> {
        if self.interactive {
            terminal::new_password(user)
        } else {
            terminal::line()
        }
    }
}

impl AddArgs {
    fn request(self) -> Result<AuthUserAddRequest, ClientError> {
        let no_password = self.no_password;
        let (name, password) = match (self.new_user_password, self.name.split_once(':')) {
            (Some(password), _) => (self.name, password),
            _ if no_password => (self.name, String::new()),
            (None, Some(("", _))) => {
                let text = "empty user name is not allowed";
                return Err(ClientError::Usage(text.into()));
            }
            (None, Some((name, password))) => (name.into(), password.into()),
            (None, None) => {
                let password = self.source.read(&self.name)?;
                (self.name, password)
            }
        };
        Ok(AuthUserAddRequest {
            name,
            password,
            options: Some(UserAddOptions { no_password }),
            ..AuthUserAddRequest::default()
        })
    }
}

pub async fn user(
    endpoints: &Endpoints,
    command: UserCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let (name, done, header) = match command {
        UserCommand::List => {
            let request = AuthUserListRequest {};
            let users = send_request!(endpoints, Kind::Read, AuthClient.user_list(request))?;
            return printer.users(&users);
        }
        UserCommand::Get { name, detail } => {
            let shown = get(endpoints, &name, detail, printer).await;
            return shown.map_err(|error| error.about(name));
        }
        UserCommand::Add(args) => {
            let request = args.request()?;
            let name = request.name.clone();
            let added = send_request!(endpoints, Kind::Write, AuthClient.user_add(request));
            (
                name.clone(),
                format!("User {name} created"),
                added.map(|response| response.header),
            )
        }
        UserCommand::Delete { name } => {
            let request = AuthUserDeleteRequest { name: name.clone() };
            let deleted = send_request!(endpoints, Kind::Write, AuthClient.user_delete(request));
            let done = format!("User {name} deleted");
            (name, done, deleted.map(|response| response.header))
        }
        UserCommand::Passwd { name, source } => {
            let request = AuthUserChangePasswordRequest {
                name: name.clone(),
                password: source.read(&name)?,
                ..AuthUserChangePasswordRequest::default()
            };
            let changed = send_request!(
                endpoints,
                Kind::Write,
                AuthClient.user_change_password(request)
            );
            (
                name,
                "Password updated".into(),
                changed.map(|response| response.header),
            )
        }
        UserCommand::GrantRole { name, role } => {
            let done = format!("Role {role} is granted to user {name}");
            let both = format!("{name} {role}");
            let request = AuthUserGrantRoleRequest { user: name, role };
            let granted =
                send_request!(endpoints, Kind::Write, AuthClient.user_grant_role(request));
            (both, done, granted.map(|response| response.header))
        }
        UserCommand::RevokeRole { name, role } => {
            let done = format!("Role {role} is revoked from user {name}");
            let both = format!("{name} {role}");
            let request = AuthUserRevokeRoleRequest { name, role };
            let revoked =
                send_request!(endpoints, Kind::Write, AuthClient.user_revoke_role(request));
            (both, done, revoked.map(|response| response.header))
        }
    };
    printer.done(&done, &header.map_err(|error| error.about(name))?)
}

async fn get(
    endpoints: &Endpoints,
    name: &str,
    detail: bool,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let request = AuthUserGetRequest { name: name.into() };
    let user = send_request!(endpoints, Kind::Read, AuthClient.user_get(request))?;
    if !detail {
        return printer.user(name, &user);
    }
    printer.say(&format!("User: {name}"))?;
    for role in user.roles {
        let request = AuthRoleGetRequest { role: role.clone() };
        let answer = send_request!(endpoints, Kind::Read, AuthClient.role_get(request))?;
        printer.say("")?;
        printer.role(&role, &answer)?;
    }
    Ok(())
}
