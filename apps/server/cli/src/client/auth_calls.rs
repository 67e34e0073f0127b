//! The `auth` command.

use clap::Subcommand;
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserGrantRoleRequest,
};

use super::calls::send_request;
use super::{ClientError, Endpoints, Kind, Printer};

/// The subcommands of `auth`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum AuthCommand {
    /// Enable authentication. The user `root`, which has all permissions, must exist.
    Enable,
    /// Disable authentication.
    Disable,
    /// Print whether authentication is enabled.
    Status,
}

pub async fn auth(
    endpoints: &Endpoints,
    command: AuthCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    match command {
        AuthCommand::Enable => {
            enable(endpoints).await?;
            printer.say("Authentication Enabled")
        }
        AuthCommand::Disable => {
            let request = AuthDisableRequest {};
            send_request!(endpoints, Kind::Write, AuthClient.auth_disable(request))?;
            printer.say("Authentication Disabled")
        }
        AuthCommand::Status => {
            let request = AuthStatusRequest {};
            let status = send_request!(endpoints, Kind::Read, AuthClient.auth_status(request))?;
            printer.auth_status(&status)
        }
    }
}

/// Enables authentication, granting the `root` role to the `root` user if necessary.
async fn enable(endpoints: &Endpoints) -> Result<(), ClientError> {
    let enable = async || {
        let request = AuthEnableRequest {};
        send_request!(endpoints, Kind::Write, AuthClient.auth_enable(request))
    };
    match enable().await {
        Err(error) if is(&error, "etcdserver: root user does not have root role") => {}
        enabled => return enabled.map(drop),
    }
    let (user, role) = ("root".to_owned(), "root".to_owned());
    let request = AuthRoleAddRequest { name: role.clone() };
    match send_request!(endpoints, Kind::Write, AuthClient.role_add(request)) {
        Err(error) if is(&error, "etcdserver: role name already exists") => {}
        added => drop(added?),
    }
    let request = AuthUserGrantRoleRequest { user, role };
    send_request!(endpoints, Kind::Write, AuthClient.user_grant_role(request))?;
    enable().await.map(drop)
}

fn is(error: &ClientError, text: &str) -> bool {
    matches!(error, ClientError::Rejected(status) if status.message() == text)
}
