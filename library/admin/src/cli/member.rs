//! The `member` commands.

use littleraft::membership::{Member, ReplicaId, Role};
use serde_json::{Value, json};

use super::Error;
use super::client::Client;
use super::output::{Output, table};
use crate::protocol::Change;

/// The subcommands of `member`.
#[derive(clap::Subcommand, Clone, Debug)]
pub(super) enum MemberCommand {
    /// List the members
    List,
    /// Add a replica before it is started. It becomes a voter once it has caught up
    Add {
        /// The new replica.
        #[command(flatten)]
        new: MemberArg,
        /// Keep it as a read replica, which receives the log but does not vote
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner a voter, if it catches up within 30 seconds
    Promote {
        /// ID of the replica
        id: u64,
    },
    /// Make a voter a read replica
    Demote {
        /// ID of the replica
        id: u64,
    },
    /// Remove a replica permanently, which also stops it
    Remove {
        /// ID of the replica
        id: u64,
    },
    /// Add a replica before it is started, and remove another once the new one has caught up
    Replace {
        /// ID of the replica to remove
        old: u64,
        /// The new replica.
        #[command(flatten)]
        new: MemberArg,
    },
    /// Record the new peer address of a replica that has moved
    Update(MemberArg),
    /// Set a replica's priority. The healthy voter with the highest priority becomes the leader
    SetPriority {
        /// ID of the replica
        id: u64,
        /// New priority, which is 0 initially
        priority: u32,
    },
}

/// The argument that describes a replica.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct MemberArg {
    /// ID and peer address of the replica, such as 4=10.0.0.4:7000
    #[arg(value_name = "ID=HOST:PORT", value_parser = parse_member)]
    member: (u64, String),
}

/// Parses `ID=HOST:PORT`, as a clap value parser.
///
/// # Errors
/// Returns a message if the text has another form.
pub(super) fn parse_member(text: &str) -> Result<(u64, String), String> {
    let (id, address) = text.split_once('=').ok_or("expected ID=HOST:PORT")?;
    match id.trim().parse() {
        Ok(id @ 1..) => Ok((id, address.trim().to_owned())),
        _ => Err(format!("invalid replica ID {id:?}")),
    }
}

impl MemberCommand {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let members: Vec<Member> = match self.clone().into_change() {
            None => client.current_report().await?.members,
            Some(change @ Change::Remove { id }) => {
                let other = connect_to_other(client, ReplicaId(id)).await;
                let client = other.as_ref().unwrap_or(client);
                client.post("/members", &change).await?
            }
            Some(change) => client.post("/members", &change).await?,
        };
        let rows: Vec<Value> = members.iter().map(describe).collect();
        let text = match self {
            Self::List => table(&["id", "address", "role", "priority"], &rows),
            Self::Add { new, .. } => new.next_step(client, &members, None),
            Self::Promote { id } => format!("replica {id} is a voter"),
            Self::Demote { id } => format!("replica {id} is a learner"),
            Self::Remove { id } => format!("removed replica {id}"),
            Self::Replace { old, new } => format!(
                "{}\nReplica {old} is removed once the new one has caught up.",
                new.next_step(client, &members, Some(ReplicaId(*old)))
            ),
            Self::Update(MemberArg { member }) => {
                let (id, address) = member;
                format!("set the address of replica {id} to {address}")
            }
            Self::SetPriority { id, priority } => {
                format!("set the priority of replica {id} to {priority}")
            }
        };
        output.print(json!({"members": rows}), text)
    }

    fn into_change(self) -> Option<Change> {
        Some(match self {
            Self::List => return None,
            Self::Add { new, learner } => {
                let (id, address) = new.member;
                if learner {
                    Change::AddLearner { id, address }
                } else {
                    Change::Add { id, address }
                }
            }
            Self::Promote { id } => Change::Promote { id },
            Self::Demote { id } => Change::Demote { id },
            Self::Remove { id } => Change::Remove { id },
            Self::Replace { old, new } => {
                let (id, address) = new.member;
                Change::Replace { old, id, address }
            }
            Self::Update(MemberArg { member: (id, address) }) => Change::Update { id, address },
            Self::SetPriority { id, priority } => Change::SetPriority { id, priority },
        })
    }
}

impl MemberArg {
    fn next_step(
        &self,
        client: &Client,
        members: &[Member],
        replaced: Option<ReplicaId>,
    ) -> String {
        let (id, address) = &self.member;
        if let Some(group) = client.group {
            return format!("added replica {id}; its host now copies group {group}");
        }
        let mut voters: Vec<&Member> =
            members.iter().filter(|member| member.role == Role::Voter).collect();
        if voters.len() > 1 {
            voters.retain(|voter| Some(voter.id) != replaced);
        }
        let addresses: Vec<&str> = voters.iter().map(|voter| voter.address.as_str()).collect();
        let join = addresses.join(",");
        format!(
            "added replica {id}; start it at {address} with an empty data directory, and let it \
             join {join}"
        )
    }
}

/// Returns the row of a member in a table.
pub(super) fn describe(member: &Member) -> Value {
    let role = match member.role {
        Role::Voter if member.is_witness => "witness",
        Role::Voter => "voter",
        _ => "learner",
    };
    json!({"id": member.id, "address": member.address, "role": role, "priority": member.priority})
}

/// Returns a client for another replica if `client` uses `removed`, because a removed replica may
/// exit before it has responded.
async fn connect_to_other(client: &Client, removed: ReplicaId) -> Option<Client> {
    let report = client.report();
    if report.id != removed {
        return None;
    }
    for member in report.members.iter().filter(|member| member.id != removed) {
        if let Ok(other) = client.connect_to(member).await
            && other.report().leader.is_some()
        {
            return Some(other);
        }
    }
    None
}
