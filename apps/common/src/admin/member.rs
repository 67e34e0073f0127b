//! The `member` commands.

use std::error::Error;

use littleraft::membership::{Member, ReplicaId, Role};

use super::endpoint::Change;
use super::status::{print_table, role};
use super::target::{AdminClient, Target};
use crate::layout::member;

/// The subcommands of `member`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum MemberCommand {
    /// List the members
    List(Target),
    /// Add a replica before it is started. It becomes a voter once it has caught up
    Add(AddOptions),
    /// Remove a replica permanently, which also stops its process
    Remove {
        /// ID of the replica
        id: u64,
        #[command(flatten)]
        target: Target,
    },
    /// Add a replica before it is started, and remove another once the new one has caught up
    Replace {
        /// ID of the replica to remove
        old: u64,
        #[command(flatten)]
        new: AddOptions,
    },
    /// Set a replica's priority. The healthy voter with the highest priority becomes the leader
    SetPriority {
        /// ID of the replica
        id: u64,
        /// New priority, which is 0 initially
        priority: u32,
        #[command(flatten)]
        target: Target,
    },
}

/// The arguments that describe a new replica.
#[derive(clap::Args, Clone, Debug)]
pub struct AddOptions {
    /// ID and peer address of the new replica, such as 4=10.0.0.4:7000
    #[arg(value_name = "ID=HOST:PORT", value_parser = member)]
    new: (u64, String),
    #[command(flatten)]
    target: Target,
}

impl MemberCommand {
    pub(super) async fn run(&self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::List(target) => list(target).await,
            Self::Add(new) => add(new, None).await,
            Self::Remove { id, target } => remove(target, *id).await,
            Self::Replace { old, new } => add(new, Some(*old)).await,
            Self::SetPriority {
                id,
                priority,
                target,
            } => set_priority(target, *id, *priority).await,
        }
    }
}

async fn list(target: &Target) -> Result<(), Box<dyn Error>> {
    let members = target.connect().await?.current_report().await?.members;
    let row = |member: &Member| {
        [
            member.id.to_string(),
            member.address.clone(),
            role(member).into(),
        ]
    };
    let rows = members.iter().map(row).collect();
    Ok(print_table(["ID", "ADDRESS", "ROLE"], rows)?)
}

async fn add(options: &AddOptions, replaces: Option<u64>) -> Result<(), Box<dyn Error>> {
    let (id, address) = options.new.clone();
    let change = match replaces {
        Some(old) => Change::Replace { old, id, address },
        None => Change::Add { id, address },
    };
    let client = options.target.connect().await?;
    let mut voters: Vec<Member> = client.post("/members", &change).await?;
    voters.retain(|member| member.role == Some(Role::Voter));
    let join = Vec::from_iter(voters.into_iter().map(|member| member.address)).join(",");
    let address = &options.new.1;
    println!("added replica {id}; start it with an empty data directory and these flags:");
    println!("  --id {id} --peer-address {address} --join {join}");
    if let Some(old) = replaces {
        println!("Replica {old} is removed once replica {id} has caught up.");
    }
    Ok(())
}

async fn remove(target: &Target, id: u64) -> Result<(), Box<dyn Error>> {
    let client = avoid(target.connect().await?, ReplicaId(id)).await;
    let _: Vec<Member> = client.post("/members", &Change::Remove { id }).await?;
    println!("removed replica {id}");
    Ok(())
}

async fn set_priority(target: &Target, id: u64, priority: u32) -> Result<(), Box<dyn Error>> {
    let change = Change::SetPriority { id, priority };
    let _: Vec<Member> = target.connect().await?.post("/members", &change).await?;
    println!("set the priority of replica {id} to {priority}");
    Ok(())
}

/// Switches to another replica than `removed` if possible, because a removed replica may exit
/// before it has responded.
async fn avoid(client: AdminClient, removed: ReplicaId) -> AdminClient {
    if client.report.id == removed {
        for member in client
            .report
            .members
            .iter()
            .filter(|member| member.id != removed)
        {
            match client.clone().connect_to(member.clone()).await {
                Ok(other) if other.report.leader.is_some() => return other,
                _ => {}
            }
        }
    }
    client
}
