//! The commands that talk to a server. Arguments and output are etcdctl's.

mod args;
mod auth_calls;
mod backup_calls;
mod calls;
mod check;
pub(crate) mod credentials;
mod elect_calls;
pub(crate) mod endpoints;
mod json;
mod lease_calls;
mod lock_calls;
mod maintenance_calls;
mod member_args;
mod member_calls;
mod print;
mod renewal;
mod role_calls;
mod session;
mod terminal;
mod tls;
mod txn_text;
mod user_calls;
mod watch_calls;

use std::io::{self, Read};
use std::process::{ExitCode, ExitStatus};

use little_raft_api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, StatusRequest,
    TxnRequest,
};
use tokio::runtime::Runtime;

pub use args::{ClientCommand, Connection, GetArgs, OutputFormat};
pub use auth_calls::AuthCommand;
pub use backup_calls::receive_backup;
pub use check::CheckCommand;
pub use credentials::Credentials;
pub use elect_calls::ElectArgs;
pub use lease_calls::LeaseCommand;
pub use lock_calls::LockArgs;
pub use maintenance_calls::{AlarmCommand, CompactionArgs, EndpointCommand};
pub use member_args::{MemberCommand, TimingCommand};
pub use print::{print_row, size};
pub use role_calls::{Keys, Right, RoleCommand};
pub use tls::TlsArgs;
pub use txn_text::parse as parse_txn;
pub use user_calls::{AddArgs, PasswordSource, UserCommand};
pub use watch_calls::WatchArgs;

use endpoints::{Endpoints, Kind};
use print::Printer;

/// The error of a failed command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The arguments contradict each other, or can't be read.
    #[error("{0}")]
    Usage(String),
    /// No endpoint answered.
    #[error("no endpoint answers: {0}; is the server running, and --endpoints right?")]
    Unreachable(String),
    /// Some endpoints answered, but none can do it now.
    #[error("no endpoint can do it: {0}")]
    Unable(String),
    /// Only the leader can do it, and it is not among the endpoints.
    #[error("no leader endpoint given at --endpoints: {0}; `status` says who leads")]
    NoLeaderGiven(String),
    /// The server refused.
    #[error("{}{}", .0.message(), if_tls(.0))]
    Refused(#[from] tonic::Status),
    /// The server refused these arguments.
    #[error("{}: {arguments}{}", status.message(), what_is_right(status))]
    RefusedArguments {
        /// The arguments.
        arguments: String,
        /// The answer of the server.
        status: tonic::Status,
    },
    /// `check` has found that the servers don't keep up.
    #[error("the servers don't keep up with this load")]
    TooSlow,
    /// The lease of a lock or an election has ended, or may have.
    #[error("session expired: {0}; others may hold it now")]
    SessionExpired(String),
    /// The user has stopped `lock` or `elect` while it waited.
    #[error("stopped before its turn came")]
    Stopped,
    /// The command that `lock` has run failed.
    #[error("the command failed: {0}")]
    Command(ExitStatus),
    /// Standard input or output failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ClientError {
    /// Returns 2 for bad usage, that of a command that `lock` has run, else 1.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            // etcdctl's code for a command that a signal has ended is 255, too.
            Self::Command(status) => {
                let code = status.code().and_then(|code| u8::try_from(code).ok());
                ExitCode::from(code.unwrap_or(255))
            }
            _ => ExitCode::from(1),
        }
    }

    /// Adds the arguments that the server has refused.
    fn about(self, arguments: String) -> Self {
        match self {
            Self::Refused(status) => Self::RefusedArguments { arguments, status },
            other => other,
        }
    }

    /// Checks whether the same request may succeed later.
    fn may_pass(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Unable(_) => true,
            Self::Refused(status) => endpoints::is_lost(status),
            _ => false,
        }
    }
}

/// Returns advice for a connection that the server has ended.
fn if_tls(status: &tonic::Status) -> &'static str {
    match endpoints::is_broken(status) {
        true => "; if the server speaks TLS, its endpoint must begin with https://",
        false => "",
    }
}

const IN_DOUBT: &str = "; it may or may not have been done; `member list` tells";

/// Returns advice for one of etcd's errors, which say only what is wrong.
fn what_is_right(status: &tonic::Status) -> &'static str {
    match status.message() {
        _ if endpoints::is_broken(status) => IN_DOUBT,
        "etcdserver: request timed out" => IN_DOUBT,
        endpoints::WRITE_UNANSWERED => "; `member list` tells",
        "etcdserver: requested lease not found" => "; `lease list` tells the IDs",
        "etcdserver: user name not found" => "; `user list` tells the users",
        "etcdserver: role name not found" => "; `role list` tells the roles",
        "etcdserver: member not found" => "; `member list` tells the IDs",
        "etcdserver: given member URLs are invalid" => {
            "; one is wanted, like http://10.0.0.4:2380, or with https:// if the members speak TLS"
        }
        "etcdserver: can only promote a learner member" => "; `member list` tells who learns",
        "etcdserver: bad leader transferee" => "; it must be the ID of a voter with data",
        _ => "",
    }
}

/// Runs one command.
///
/// # Errors
/// If the command failed; the error says why.
pub fn run(connection: &Connection, command: ClientCommand) -> Result<(), ClientError> {
    runtime()?.block_on(async {
        let endpoints = Endpoints::new(connection)?;
        let mut printer = Printer::new(connection.write_out, connection.hex);
        match command {
            ClientCommand::Put(args) => {
                let request = args.request(true)?;
                calls::put(&endpoints, request, &mut printer).await
            }
            ClientCommand::Get(args) => {
                let answer = calls::get(&endpoints, args.request()?).await?;
                print_range(connection, &args, &answer)
            }
            ClientCommand::Del(args) => calls::del(&endpoints, args.request()?, &mut printer).await,
            ClientCommand::Txn(_) => {
                let mut text = String::new();
                io::stdin().read_to_string(&mut text)?;
                calls::txn(&endpoints, txn_text::parse(&text)?, &mut printer).await
            }
            ClientCommand::Watch(args) => watch_calls::watch(&endpoints, args, &mut printer).await,
            ClientCommand::Lease(command) => {
                lease_calls::lease(&endpoints, command, &mut printer).await
            }
            ClientCommand::Lock(args) => lock_calls::lock(&endpoints, args, &mut printer).await,
            ClientCommand::Elect(args) => elect_calls::elect(&endpoints, args, &mut printer).await,
            ClientCommand::User(command) => {
                user_calls::user(&endpoints, command, &mut printer).await
            }
            ClientCommand::Role(command) => {
                role_calls::role(&endpoints, command, &mut printer).await
            }
            ClientCommand::Auth(command) => {
                auth_calls::auth(&endpoints, command, &mut printer).await
            }
            ClientCommand::Status => calls::status(&endpoints, &mut printer).await,
            ClientCommand::Endpoint(command) => {
                maintenance_calls::endpoint(&endpoints, command, &mut printer).await
            }
            ClientCommand::Alarm(command) => {
                maintenance_calls::alarm(&endpoints, command, &mut printer).await
            }
            ClientCommand::Check(CheckCommand::Perf(args)) => {
                check::perf(&endpoints, args, &mut printer).await
            }
            ClientCommand::Compaction(args) => {
                maintenance_calls::compact(&endpoints, args, &mut printer).await
            }
            ClientCommand::Defrag => maintenance_calls::defrag(&endpoints, &mut printer).await,
            ClientCommand::Members => member_calls::list(&endpoints, &mut printer).await,
            ClientCommand::Member(command) => {
                member_calls::member(&endpoints, command, &mut printer).await
            }
            ClientCommand::MoveLeader(args) => {
                member_calls::move_leader(&endpoints, args.move_leader()?, &mut printer).await
            }
            ClientCommand::Timing(command) => {
                member_calls::timing(&endpoints, command, &mut printer).await
            }
        }
    })
}

/// Prints keys as `get` does.
///
/// # Errors
/// If the output can't be written.
pub fn print_range(
    connection: &Connection,
    args: &GetArgs,
    answer: &RangeResponse,
) -> Result<(), ClientError> {
    let mut printer = Printer::new(connection.write_out, connection.hex);
    (printer.value_only, printer.count_only) = (args.print_value_only, args.count_only);
    printer.get(answer)
}

fn runtime() -> io::Result<Runtime> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()
}
