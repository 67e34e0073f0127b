//! The `member` commands.

use std::error::Error;

use little_raft::cluster::{Member, MemberChange, Role};

use super::status::{print_table, role};
use super::target::Target;
use crate::REQUEST_TIMEOUT;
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
    pub(super) fn run(&self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::List(target) => list(target),
            Self::Add(new) => add(new, None),
            Self::Remove { id, target } => remove(target, *id),
            Self::Replace { old, new } => add(new, Some(*old)),
        }
    }
}

fn list(target: &Target) -> Result<(), Box<dyn Error>> {
    let (client, _) = target.connect()?;
    let members = client.members().wait()?.members;
    let row = |member: &Member| {
        [
            member.id.0.to_string(),
            member.address.clone(),
            role(member).into(),
        ]
    };
    let rows = members.iter().map(row).collect();
    Ok(print_table(["ID", "ADDRESS", "ROLE"], rows)?)
}

fn add(options: &AddOptions, replaces: Option<u64>) -> Result<(), Box<dyn Error>> {
    let (id, address) = &options.new;
    let change = match replaces {
        Some(old) => MemberChange::new().replace(old, *id, address),
        None => MemberChange::new().add(*id, address),
    };
    let mut voters = commit(&options.target, change)?;
    voters.retain(|member| member.role == Some(Role::Voter));
    let join = Vec::from_iter(voters.into_iter().map(|member| member.address)).join(",");
    println!("added replica {id}; start it with an empty data directory and these flags:");
    println!("  --id {id} --peer-address {address} --join {join}");
    if let Some(old) = replaces {
        println!("Replica {old} is removed once replica {id} has caught up.");
    }
    Ok(())
}

fn remove(target: &Target, id: u64) -> Result<(), Box<dyn Error>> {
    commit(target, MemberChange::new().remove(id))?;
    println!("removed replica {id}");
    Ok(())
}

fn commit(target: &Target, change: MemberChange) -> Result<Vec<Member>, Box<dyn Error>> {
    let (client, _) = target.connect()?;
    let change = change.no_wait_for_promotion().timeout(REQUEST_TIMEOUT);
    Ok(client.change_members(change).wait()?.members)
}
