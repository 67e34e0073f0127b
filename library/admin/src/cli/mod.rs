//! The subcommands of the command-line tool, which any binary can embed.
//!
//! ```no_run
//! # async fn serve() -> Result<(), String> { Ok(()) }
//! use clap::Parser;
//!
//! #[derive(Parser)]
//! enum Arguments {
//!     /// Run a replica
//!     Serve,
//!     #[command(flatten)]
//!     Admin(littleraft_admin::cli::Command),
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), String> {
//!     match Arguments::parse() {
//!         Arguments::Serve => serve().await,
//!         Arguments::Admin(command) => command.run().await.map_err(|error| error.to_string()),
//!     }
//! }
//! ```
//!
//! The commands print their results on standard output. `backup` and `restore` also install
//! signal handlers, so exit the process after a command.

mod backup;
mod client;
mod download;
mod error;
mod groups;
mod hosts;
mod inspect;
mod member;
mod output;
mod placement;
mod platform;
mod recover;
mod restore;
mod restore_host;
mod staging;
mod status;
mod timing;
mod upgrade;
mod work_dir;

use std::io;
use std::path::{Path, PathBuf};

use littleraft::membership::ReplicaId;
use littleraft::raw::DurableStateMachine;
use serde_json::json;

use self::client::{Client, Target};
pub use self::error::CommandError;
use self::error::Error;
use self::hosts::DrainArgs;
use self::inspect::{LogArgs, StateArgs};
use self::member::MemberCommand;
use self::output::Output;
use self::recover::RecoverArgs;
pub use self::recover::{describe_consequences, describe_survivor};
use self::restore::RestoreArgs;
pub use self::staging::Staging;
use self::timing::TimingCommand;

/// The default state directory of a durable state machine, within the data directory.
const STATE_DIR: &str = "state";

/// The subcommands `status`, `member`, `move-leader`, `timing`, `finish-upgrade`, `backup`, `log`,
/// `state`, `groups`, `delete-group`, `drain`, `restore` and `recover`. Flatten this type into the
/// subcommands of your own [`clap::Parser`].
#[derive(Clone, Debug)]
pub struct Command(Subcommand);

#[derive(clap::Subcommand, Clone, Debug)]
#[command(about = None, long_about = None)]
enum Subcommand {
    /// The subcommands for a running cluster.
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Print the entries of a replica's log as JSON Lines. A command that may not be MessagePack is
    /// printed as `bytes`, in Base64
    Log(LogArgs),
    /// Print the state of a replica or a backup as one `path = value` per line. It needs a
    /// `StateMachine`. To select a replica, pass only its endpoint
    State(StateArgs),
    /// List the groups of all hosts, each with its hosts and its leader
    Groups(GroupsArgs),
    /// Delete a group and its data on all hosts, even if their disks are full. Its ID cannot be
    /// used again
    DeleteGroup {
        /// ID of the group
        id: u64,
        #[command(flatten)]
        args: GroupsArgs,
    },
    /// Move all leaders off a host with groups, until it restarts
    Drain(DrainArgs),
    /// Create the data directory of a new cluster's member from a backup, or restore groups
    Restore(RestoreArgs),
    /// Recover a cluster that has lost its quorum, from one stopped replica
    Recover(RecoverArgs),
}

/// The subcommands that send requests to admin endpoints.
#[derive(clap::Subcommand, Clone, Debug)]
#[command(about = None, long_about = None)]
enum ClusterCommand {
    /// Print the status of each replica. Fails unless all replicas are healthy. A digest mismatch
    /// during an upgrade is only a warning. Without --group, hosts with groups print one row each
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
    /// Raise the cluster's state machine version, once all members run the new binary. Older
    /// binaries then refuse to start. Without --group, hosts with groups raise that of every group
    FinishUpgrade(ClusterArgs),
    /// Save the state in a file, including all writes that were acknowledged before
    Backup {
        /// File to create. It replaces an earlier backup of the same cluster. Another backup is
        /// renamed to FILE.kept-N, and any other file is rejected. Without --group, hosts with
        /// groups save all of them in a new directory with this name
        file: PathBuf,
        /// The cluster.
        #[command(flatten)]
        args: ClusterArgs,
    },
}

/// The flags of every [`ClusterCommand`].
#[derive(clap::Args, Clone, Debug)]
struct ClusterArgs {
    /// ID of the group, if the endpoints belong to hosts with groups
    #[arg(long, global = true, value_name = "ID")]
    group: Option<u64>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    target: Target,
}

#[derive(clap::Args, Clone, Debug)]
struct GroupsArgs {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    target: Target,
}

impl GroupsArgs {
    async fn run(&self) -> Result<(), Error> {
        groups::list(self.target.probe(None).await?, self.output).await
    }

    async fn delete(&self, id: u64) -> Result<(), Error> {
        groups::delete(self.target.probe(None).await?, id, self.output).await
    }
}

impl Command {
    /// Runs the command without opening a state machine, as the binary `littleraft-admin` does.
    /// `restore` and `recover` block the thread.
    ///
    /// # Errors
    /// Returns an error if the cluster is unreachable or rejects the request, or if a backup or a
    /// data directory is unusable.
    pub async fn run(&self) -> Result<(), CommandError> {
        let result = match &self.0 {
            Subcommand::Cluster(command) => command.run().await,
            Subcommand::Log(args) => args.run().await,
            Subcommand::State(args) => args.run().await,
            Subcommand::Groups(args) => args.run().await,
            Subcommand::DeleteGroup { id, args } => args.delete(*id).await,
            Subcommand::Drain(args) => args.run().await,
            Subcommand::Restore(args) => args.run(),
            Subcommand::Recover(args) => args.run(),
        };
        result.map_err(CommandError)
    }

    /// Like [`run`](Self::run), with the function that you pass to
    /// [`start_durable`](littleraft::Builder::start_durable). `recover` then checks that the state
    /// matches the log, and `restore` also supports a [stager](DurableStateMachine::stager).
    ///
    /// # Errors
    /// Also returns any error from the state machine.
    pub async fn run_durable<M: DurableStateMachine>(
        &self,
        open: impl FnMut(&Path) -> io::Result<M>,
    ) -> Result<(), CommandError> {
        match &self.0 {
            Subcommand::Restore(args) => args.run_durable(open).map_err(CommandError),
            Subcommand::Recover(args) => args.run_durable(open).map_err(CommandError),
            _ => self.run().await,
        }
    }
}

// clap derives these traits only for an enum, whose variants would be public.
impl clap::FromArgMatches for Command {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        Subcommand::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl clap::Subcommand for Command {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        Subcommand::augment_subcommands(command)
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        Subcommand::augment_subcommands_for_update(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Subcommand::has_subcommand(name)
    }
}

impl ClusterCommand {
    async fn run(&self) -> Result<(), Error> {
        let ClusterArgs { group, output, ref target } = *self.args();
        let probed = groups::probe(target, group).await?;
        match self {
            Self::Status(_) if probed.has_hosts() => {
                return hosts::print_status(probed, output).await;
            }
            Self::FinishUpgrade(_) if probed.has_hosts() => {
                return upgrade::finish_on_hosts(probed, output).await;
            }
            Self::Backup { file, .. } if probed.has_hosts() => {
                return groups::back_up(probed, file, output).await;
            }
            _ => {}
        }
        let client = &probed.into_client()?;
        match self {
            Self::Status(_) => status::print(client, output).await,
            Self::Member { command, .. } => command.run(client, output).await,
            Self::MoveLeader { id, .. } => move_leader(client, ReplicaId(*id), output).await,
            Self::Timing { command, .. } => command.run(client, output).await,
            Self::FinishUpgrade(_) => upgrade::finish(client, output).await,
            Self::Backup { file, .. } => backup::save(client, file, output).await,
        }
    }

    fn args(&self) -> &ClusterArgs {
        let (Self::Status(args)
        | Self::Member { args, .. }
        | Self::MoveLeader { args, .. }
        | Self::Timing { args, .. }
        | Self::FinishUpgrade(args)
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
