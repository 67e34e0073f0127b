//! Arguments of the membership and timing commands. The membership commands match etcdctl's.

use std::time::Duration;

use clap::{Args, Subcommand};
use littleraft_api::etcdserverpb::{
    MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
    MoveLeaderRequest,
};
use littleraft_api::group::{AddWitnessRequest, SetPriorityRequest, SetTimingRequest};
use littleraft_input::split_list;

use super::ClientError;
use crate::times::seconds;

/// The subcommands of `member`.
#[derive(Clone, Debug, Subcommand)]
pub enum MemberCommand {
    /// Add a member and print its startup settings. The member becomes a voter once it has caught
    /// up with the leader.
    Add(AddArgs),
    /// Remove a member permanently, which also stops its process.
    Remove(IdArgs),
    /// Change the peer URL of a member.
    Update(UpdateArgs),
    /// Promote an up-to-date learner to voter.
    Promote(IdArgs),
    /// Set a member's priority. The healthy voter with the highest priority becomes the leader.
    SetPriority(PriorityArgs),
    /// List the members.
    List,
}

impl MemberCommand {
    /// Formats the arguments for use in an error message.
    pub fn arguments(&self) -> String {
        match self {
            Self::Add(args) => format!("{} {}", args.name, args.peer_urls.join(",")),
            Self::Update(args) => format!("{} {}", args.id, args.peer_urls.join(",")),
            Self::Remove(args) | Self::Promote(args) => args.id.clone(),
            Self::SetPriority(args) => format!("{} {}", args.id, args.priority),
            Self::List => String::new(),
        }
    }
}

/// The subcommands of `timing`.
#[derive(Clone, Debug, Subcommand)]
pub enum TimingCommand {
    /// Print the heartbeat interval and election timeout.
    Get,
    /// Change the heartbeat interval or election timeout for all current and future members.
    Set(TimingArgs),
}

/// The arguments of `member add`.
#[derive(Args, Clone, Debug)]
pub struct AddArgs {
    /// Name of the new member.
    pub name: String,
    /// Peer URL of the new member, like http://10.0.0.4:2380.
    #[arg(long, required = true)]
    pub peer_urls: Vec<String>,
    /// Add the member as a learner, which does not vote until it is promoted.
    #[arg(long)]
    pub learner: bool,
    /// Add the member as a witness, which votes but stores no data.
    #[arg(long, conflicts_with = "learner")]
    pub witness: bool,
}

impl AddArgs {
    pub fn request(&self) -> MemberAddRequest {
        MemberAddRequest { peer_ur_ls: urls(&self.peer_urls), is_learner: self.learner }
    }

    pub fn witness_request(&self) -> AddWitnessRequest {
        AddWitnessRequest { name: self.name.clone(), peer_urls: urls(&self.peer_urls) }
    }
}

/// An argument that identifies a member.
#[derive(Args, Clone, Debug)]
pub struct IdArgs {
    /// Member ID in hexadecimal, as printed by `member list`.
    pub id: String,
}

impl IdArgs {
    pub fn id(&self) -> Result<u64, ClientError> {
        id(&self.id)
    }

    pub fn remove(&self) -> Result<MemberRemoveRequest, ClientError> {
        Ok(MemberRemoveRequest { id: self.id()? })
    }

    pub fn promote(&self) -> Result<MemberPromoteRequest, ClientError> {
        Ok(MemberPromoteRequest { id: self.id()? })
    }

    pub fn move_leader(&self) -> Result<MoveLeaderRequest, ClientError> {
        let target_id = self.id()?;
        Ok(MoveLeaderRequest { target_id })
    }
}

/// The arguments of `member update`.
#[derive(Args, Clone, Debug)]
pub struct UpdateArgs {
    /// Member ID in hexadecimal, as printed by `member list`.
    pub id: String,
    /// New peer URL of the member.
    #[arg(long, required = true)]
    pub peer_urls: Vec<String>,
}

impl UpdateArgs {
    pub fn request(&self) -> Result<MemberUpdateRequest, ClientError> {
        Ok(MemberUpdateRequest { id: id(&self.id)?, peer_ur_ls: urls(&self.peer_urls) })
    }
}

/// The arguments of `member set-priority`.
#[derive(Args, Clone, Debug)]
pub struct PriorityArgs {
    /// Member ID in hexadecimal, as printed by `member list`.
    pub id: String,
    /// New priority, which is 0 initially.
    pub priority: u32,
}

impl PriorityArgs {
    pub fn request(&self) -> Result<SetPriorityRequest, ClientError> {
        Ok(SetPriorityRequest { id: id(&self.id)?, priority: self.priority })
    }
}

/// The arguments of `timing set`.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = true)]
pub struct TimingArgs {
    /// Heartbeat interval, such as 50ms.
    #[arg(long, value_parser = positive)]
    heartbeat: Option<Duration>,
    /// Election timeout, such as 400ms (at least five heartbeat intervals).
    #[arg(long, value_parser = positive)]
    election: Option<Duration>,
}

impl TimingArgs {
    pub fn request(&self) -> SetTimingRequest {
        let nanos = |time: Option<Duration>| {
            let nanos = time.map_or(0, |time| time.as_nanos());
            u64::try_from(nanos).unwrap_or(u64::MAX)
        };
        SetTimingRequest { heartbeat_ns: nanos(self.heartbeat), election_ns: nanos(self.election) }
    }
}

fn positive(text: &str) -> Result<Duration, String> {
    if text.ends_with(|c: char| c.is_ascii_digit()) {
        // Reject a number without a unit as ambiguous: `serve` interprets a bare number as
        // milliseconds, whereas the other client flags interpret it as seconds.
        return Err("missing unit (for example, 50ms)".into());
    }
    let time = seconds(text)?;
    if time.is_zero() { Err("must be greater than zero".into()) } else { Ok(time) }
}

fn id(text: &str) -> Result<u64, ClientError> {
    u64::from_str_radix(text, 16).map_err(|error| {
        ClientError::Usage(format!(
            "bad member ID arg {text:?} ({error}), expecting ID in Hex as printed by `member list`"
        ))
    })
}

fn urls(lists: &[String]) -> Vec<String> {
    lists.iter().flat_map(|list| split_list(list)).map(Into::into).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_require_a_unit() {
        assert_eq!(positive("50ms"), Ok(Duration::from_millis(50)));
        assert!(positive("50").is_err_and(|error| error.contains("50ms")));
        assert!(positive("0s").is_err());
    }

    #[test]
    fn ids_are_hexadecimal() {
        assert_eq!(id("ca2a671d4e546bdf").ok(), Some(0xca2a_671d_4e54_6bdf));
        assert!(id("node1").is_err());
        assert!(id("").is_err());
    }
}
