//! The administrative commands, which are the same in all apps. Except for `recover`, they send
//! requests to a replica's admin endpoint.

mod dashboard;
mod endpoint;
mod member;
mod recover;
mod report;
mod status;
mod target;
mod timing;

use std::error::Error;

use littleraft::membership::ReplicaId;

pub use self::endpoint::{AdminEndpoint, AdminError, AdminOptions};
use self::member::MemberCommand;
pub use self::recover::Recoverable;
pub use self::target::{AdminClient, Target};
use self::timing::TimingCommand;
use crate::recover::RecoverOptions;

/// The administrative subcommands.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum AdminCommand {
    /// Print the status of each replica. Fails unless all replicas are healthy
    Status(Target),
    /// List or change the members of the cluster
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership to another replica
    MoveLeader {
        /// ID of the new leader
        id: u64,
        /// The cluster
        #[command(flatten)]
        target: Target,
    },
    /// Print or change the heartbeat interval and the election timeout
    #[command(subcommand)]
    Timing(TimingCommand),
    /// Recover a cluster that has lost its quorum, from one stopped replica
    Recover(RecoverOptions),
}

impl AdminCommand {
    /// Runs the command for an app with the state machine `M`.
    ///
    /// # Errors
    /// Returns an error if the cluster is unreachable or rejects the request.
    pub fn run<M: Recoverable>(&self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Status(target) => block_on(status::print(target)),
            Self::Member(command) => block_on(command.run()),
            Self::MoveLeader { id, target } => block_on(move_leader(target, ReplicaId(*id))),
            Self::Timing(command) => block_on(command.run()),
            Self::Recover(options) => recover::run::<M>(options),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn block_on<T>(command: impl Future<Output = T>) -> T {
    command.await
}

async fn move_leader(target: &Target, to: ReplicaId) -> Result<(), Box<dyn Error>> {
    let client = target.connect().await?;
    let leader = client.report.leader;
    if leader.ok_or("no leader is known; check `status`")? != to {
        let elected: ReplicaId = client.post("/leader", &to).await?;
        if elected != to {
            return Err(format!("replica {elected} became the leader instead; try again").into());
        }
    }
    println!("replica {to} is the leader");
    Ok(())
}
