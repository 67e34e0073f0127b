//! The client commands. Their arguments and output match etcdctl's.

mod args;
mod backup;
pub(crate) mod credentials;
pub(crate) mod endpoints;
mod json;
mod kv;
mod lease;
mod maintenance;
mod member;
mod member_args;
mod print;
mod renewal;
mod terminal;
mod tls;
mod views;
mod watch;

use std::io;
use std::process::ExitCode;

use littleraft_api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, StatusRequest};
use tokio::runtime::Runtime;

pub use args::{ClientCommand, Connection, OutputFormat};
pub use backup::receive_backup;
pub use credentials::Credentials;
pub use lease::LeaseCommand;
pub use maintenance::{AlarmCommand, CompactionArgs, EndpointCommand};
pub use member_args::{MemberCommand, TimingCommand};
pub use print::{print_row, size};
pub use tls::TlsArgs;
pub use views::watch_views;
pub use watch::WatchArgs;

use endpoints::{Endpoints, Kind};
use print::Printer;

/// An error returned by a client command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The arguments are invalid or conflict with each other.
    #[error("{0}")]
    Usage(String),
    /// No endpoint responded.
    #[error(
        "no endpoint responded: {0}; check that the server is running and that --endpoints is \
         correct"
    )]
    Unreachable(String),
    /// Some endpoints responded, but none of them can currently serve the request.
    #[error("no endpoint can serve the request: {0}")]
    Unavailable(String),
    /// The request must be sent to the leader, which is not among the endpoints.
    #[error("no leader endpoint given at --endpoints: {0}; run `status` to find the leader")]
    NoLeaderEndpoint(String),
    /// A write may or may not have been applied.
    #[error("{0}; the outcome is unknown")]
    UnknownOutcome(String),
    /// A membership change may or may not have been applied.
    #[error("{0}; the outcome is unknown; check with `member list`")]
    UnknownMembership(String),
    /// The server rejected the request.
    #[error("{}{}", .0.message(), tls_hint(.0))]
    Rejected(#[from] tonic::Status),
    /// The server rejected the request. The error message includes the request's arguments.
    #[error("{}: {arguments}{}", status.message(), hint_for(status))]
    RejectedArguments {
        /// The rejected arguments.
        arguments: String,
        /// The status returned by the server.
        status: tonic::Status,
    },
    /// An I/O error occurred.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ClientError {
    /// Returns the exit code: 2 for a usage error, and 1 otherwise.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            _ => ExitCode::from(1),
        }
    }

    /// Attaches the arguments to an error returned by the server.
    fn with_arguments(self, arguments: String) -> Self {
        match self {
            Self::Rejected(status) => Self::RejectedArguments { arguments, status },
            other => other,
        }
    }

    /// Returns `true` if the error is transient, so that a retry may succeed.
    fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Unavailable(_) => true,
            Self::Rejected(status) => endpoints::is_unavailable(status),
            _ => false,
        }
    }
}

/// Returns a hint about TLS if the connection failed, or else an empty string.
fn tls_hint(status: &tonic::Status) -> &'static str {
    if endpoints::is_transport_error(status) {
        "; if the server uses TLS, the endpoint must start with https://"
    } else {
        ""
    }
}

/// Returns a hint to append to an etcd error message, or an empty string.
fn hint_for(status: &tonic::Status) -> &'static str {
    match status.message() {
        "etcdserver: requested lease not found" => "; run `lease list` to see the IDs",
        "etcdserver: member not found" => "; run `member list` to see the IDs",
        "etcdserver: given member URLs are invalid" => {
            "; expected a single URL such as http://10.0.0.4:2380 (https:// if the members use \
             TLS)"
        }
        "etcdserver: can only promote a learner member" => {
            "; run `member list` to see the learners"
        }
        "etcdserver: bad leader transferee" => "; the target must be a voter that is not a witness",
        _ => "",
    }
}

/// Runs a client command.
///
/// # Errors
/// Returns an error if the command fails.
pub fn run(connection: &Connection, command: ClientCommand) -> Result<(), ClientError> {
    runtime()?.block_on(async {
        let endpoints = Endpoints::new(connection)?;
        let mut printer = Printer::new(connection.write_out, connection.hex);
        match command {
            ClientCommand::Put(args) => {
                let request = args.request()?;
                kv::put(&endpoints, request, &mut printer).await
            }
            ClientCommand::Get(args) => {
                let response = kv::get(&endpoints, args.request()?).await?;
                printer.value_only = args.print_value_only;
                printer.count_only = args.count_only;
                printer.get(&response)
            }
            ClientCommand::Del(args) => kv::del(&endpoints, args.request()?, &mut printer).await,
            ClientCommand::Watch(args) => watch::watch(&endpoints, args, &mut printer).await,
            ClientCommand::Lease(command) => lease::lease(&endpoints, command, &mut printer).await,
            ClientCommand::Status => kv::status(&endpoints, &mut printer).await,
            ClientCommand::Endpoint(command) => {
                maintenance::endpoint(&endpoints, command, &mut printer).await
            }
            ClientCommand::Alarm(command) => {
                maintenance::alarm(&endpoints, command, &mut printer).await
            }
            ClientCommand::Compaction(args) => {
                maintenance::compact(&endpoints, args, &mut printer).await
            }
            ClientCommand::Defrag => maintenance::defrag(&endpoints, &mut printer).await,
            ClientCommand::Members => member::list(&endpoints, &mut printer).await,
            ClientCommand::Member(command) => {
                member::member(&endpoints, command, &mut printer).await
            }
            ClientCommand::MoveLeader(args) => {
                member::move_leader(&endpoints, args.move_leader()?, &mut printer).await
            }
            ClientCommand::Timing(command) => {
                member::timing(&endpoints, command, &mut printer).await
            }
        }
    })
}

fn runtime() -> io::Result<Runtime> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()
}
