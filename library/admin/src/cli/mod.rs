//! The subcommands of the command-line tool, which any binary can embed.
//!
//! ```no_run
//! #[derive(clap::Parser)]
//! enum Arguments {
//!     /// Run one replica
//!     Serve,
//!     #[command(flatten)]
//!     Admin(littleraft_admin::cli::Command),
//! }
//!
//! # async fn serve() -> Result<(), Box<dyn std::error::Error>> { Ok(()) }
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! match clap::Parser::parse() {
//!     Arguments::Serve => serve().await?,
//!     Arguments::Admin(command) => command.run().await?,
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The commands print their results on standard output. `backup` and `restore` also install
//! signal handlers, so exit the process after a command.

mod backup;
mod client;
mod hosts;
mod member;
mod output;
mod platform;
pub mod recover;
mod restore;
mod staging;
mod status;
mod timing;
mod work_dir;

use std::io;
use std::path::{Path, PathBuf};

use littleraft::membership::ReplicaId;
use littleraft::raw::DurableStateMachine;
use littleraft_tools::RecoverError;
use serde_json::json;

use self::client::{Client, Target};
pub use self::hosts::DrainArgs;
pub use self::member::{MemberArg, MemberCommand};
use self::output::Output;
use self::recover::RecoverArgs;
pub use self::restore::RestoreArgs;
pub use self::staging::Staging;
pub use self::timing::TimingCommand;
use crate::http::RequestError;

/// The default state directory of a durable state machine, within the data directory.
const STATE_DIR: &str = "state";

/// All subcommands.
#[derive(clap::Subcommand, Clone, Debug)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub enum Command {
    /// The subcommands for a running cluster.
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Move all leaders off a host with groups, until it restarts
    Drain(DrainArgs),
    /// Create the data directory of a new cluster's member from a backup
    Restore(RestoreArgs),
    /// Recover a cluster that has lost its quorum, from one stopped replica
    Recover(RecoverArgs),
}

/// The subcommands that send requests to admin endpoints.
#[derive(clap::Subcommand, Clone, Debug)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub enum ClusterCommand {
    /// Print the status of each replica. Fails unless all replicas are healthy. A digest mismatch
    /// is only a warning. Without --group, hosts with groups print one row each
    Status(ClusterArgs),
    /// List or change the members of the cluster
    Member {
        /// The action.
        #[command(subcommand)]
        command: MemberCommand,
        /// The cluster.
        #[command(flatten)]
        args: ClusterArgs,
    },
    /// Transfer leadership to another replica
    MoveLeader {
        /// ID of the new leader
        id: u64,
        /// The cluster.
        #[command(flatten)]
        args: ClusterArgs,
    },
    /// Print or change the heartbeat interval and the election timeout
    Timing {
        /// The action.
        #[command(subcommand)]
        command: TimingCommand,
        /// The cluster.
        #[command(flatten)]
        args: ClusterArgs,
    },
    /// Save the state in a file, including all writes that were acknowledged before
    Backup {
        /// File to create. An existing file is replaced once the backup has been verified
        file: PathBuf,
        /// The cluster.
        #[command(flatten)]
        args: ClusterArgs,
    },
}

/// The flags of every [`ClusterCommand`].
#[derive(clap::Args, Clone, Debug)]
pub struct ClusterArgs {
    /// ID of the group, if the endpoints belong to hosts with groups
    #[arg(long, global = true, value_name = "ID")]
    group: Option<u64>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    target: Target,
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No endpoint was given.
    #[error("no endpoint is known; set --endpoints or LITTLE_RAFT_ENDPOINTS")]
    NoEndpoints,
    /// No endpoint has returned its status, for these reasons.
    #[error(
        "cannot reach a replica ({}); check the admin addresses and the credentials",
        .0.join(", ")
    )]
    Unreachable(Vec<String>),
    /// These two endpoints belong to different clusters, each of which has a leader.
    #[error(
        "{0} and {1} belong to different clusters; nothing was changed; run `status` with each as the only endpoint"
    )]
    SeveralClusters(String, String),
    /// The command needs a group, because the endpoints belong to hosts with groups.
    #[error("the host runs many groups; select one with --group")]
    NoGroup,
    /// `drain` was given several endpoints, or that of a single replica.
    #[error("`drain` needs exactly one endpoint, that of a host with groups; set --endpoints")]
    NotOneHost,
    /// A request has failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The response to a change was lost, for this reason.
    #[error("the request may or may not take effect; {0}")]
    Unknown(String),
    /// The transfer of a backup has ended early.
    #[error("the download is incomplete ({0}); see the replica's log")]
    Download(RequestError),
    /// `status` has found unhealthy replicas.
    #[error("only {healthy} of {total} replicas are healthy")]
    Unhealthy {
        /// The number of healthy members.
        healthy: usize,
        /// The number of members.
        total: usize,
    },
    /// `status` has found unhealthy hosts.
    #[error("only {healthy} of {total} hosts are healthy")]
    UnhealthyHosts {
        /// The number of healthy hosts.
        healthy: usize,
        /// The number of hosts.
        total: usize,
    },
    /// A backup is unreadable, truncated or corrupt.
    #[error("cannot use the backup {}: {source}; nothing was changed", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// A restore or a recovery is not possible.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// A file, the state machine or the output has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Command {
    /// Runs the command without opening a state machine, as the binary `littleraft-admin` does.
    /// `restore` and `recover` block the thread.
    ///
    /// # Errors
    /// Returns an error if the cluster is unreachable or rejects the request, or if a backup or a
    /// data directory is unusable.
    pub async fn run(&self) -> Result<(), Error> {
        match self {
            Self::Cluster(command) => command.run().await,
            Self::Drain(args) => args.run().await,
            Self::Restore(args) => args.run(),
            Self::Recover(args) => args.run(),
        }
    }

    /// Like [`run`](Self::run), with the function that you pass to
    /// [`start_durable`](littleraft::Builder::start_durable). `recover` then checks that the state
    /// matches the log, and `restore` also supports a [stager](DurableStateMachine::stager).
    ///
    /// # Errors
    /// Also returns any error from the state machine.
    pub async fn run_durable<M: DurableStateMachine>(
        &self,
        open: impl FnOnce(&Path) -> io::Result<M>,
    ) -> Result<(), Error> {
        match self {
            Self::Cluster(_) | Self::Drain(_) => self.run().await,
            Self::Restore(args) => args.run_durable(open),
            Self::Recover(args) => args.run_durable(open),
        }
    }
}

impl ClusterCommand {
    async fn run(&self) -> Result<(), Error> {
        let ClusterArgs { group, output, ref target } = *self.args();
        let probed = target.probe(group).await?;
        if probed.has_hosts() && matches!(self, Self::Status(_)) {
            return hosts::print_status(probed, output).await;
        }
        let client = &probed.into_client()?;
        match self {
            Self::Status(_) => status::print(client, output).await,
            Self::Member { command, .. } => command.run(client, output).await,
            Self::MoveLeader { id, .. } => move_leader(client, ReplicaId(*id), output).await,
            Self::Timing { command, .. } => command.run(client, output).await,
            Self::Backup { file, .. } => backup::save(client, file, output).await,
        }
    }

    fn args(&self) -> &ClusterArgs {
        let (Self::Status(args)
        | Self::Member { args, .. }
        | Self::MoveLeader { args, .. }
        | Self::Timing { args, .. }
        | Self::Backup { args, .. }) = self;
        args
    }
}

async fn move_leader(client: &Client, to: ReplicaId, output: Output) -> Result<(), Error> {
    if client.current_report().await?.leader != Some(to) {
        // The replica responds with an error unless `to` has been elected.
        client.post::<ReplicaId>("/leader", &to).await?;
    }
    output.print(json!({"leader": to}), format!("replica {to} is the leader"))
}
