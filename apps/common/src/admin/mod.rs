//! The administrative commands, which are the same in all apps. Except for `recover`, they send
//! requests to the replicas' peer ports.

mod member;
mod recover;
mod status;
mod target;
mod timing;

use std::error::Error;

use little_raft::cluster::ReplicaId;

use self::member::MemberCommand;
use self::recover::RecoverOptions;
pub use self::recover::Recoverable;
pub use self::target::Target;
use self::timing::TimingCommand;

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
            Self::Status(target) => status::print(target),
            Self::Member(command) => command.run(),
            Self::MoveLeader { id, target } => move_leader(target, ReplicaId(*id)),
            Self::Timing(command) => command.run(),
            Self::Recover(options) => options.run::<M>(),
        }
    }
}

fn move_leader(target: &Target, to: ReplicaId) -> Result<(), Box<dyn Error>> {
    let (client, report) = target.connect()?;
    if report.leader.ok_or("no leader is known; check `status`")? != to {
        let elected = client.transfer_leadership(Some(to)).wait()?;
        if elected != to {
            return Err(format!("replica {elected} became the leader instead; try again").into());
        }
    }
    println!("replica {to} is the leader");
    Ok(())
}
