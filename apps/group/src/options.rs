//! The options of one replica.

use std::error::Error;
use std::path::PathBuf;

use little_raft::raw::RawStateMachine;
use little_raft::{Builder, Replica};
use little_raft_archive::args::WriteArgs;
use tokio::net::TcpListener;

use crate::archive::{Archiving, keep_log};
use crate::process::end_process_with_input;
use crate::unfinished;

/// The members of a group for which none are named.
pub const ALONE: &str = "1=127.0.0.1:7000";

/// A replica that runs, and its archive.
pub type Started<M> = (Replica<M>, Archiving<M>);

/// The options that each replica has, whatever it replicates.
#[derive(clap::Args, Clone, Debug)]
pub struct ReplicaOptions {
    /// The number of this replica among the members
    #[arg(long, default_value_t = 1)]
    pub id: u64,
    /// All replicas of the group with the addresses at which they hear each other, such as 1=10.0.0.1:7000,2=10.0.0.2:7000
    #[arg(long, value_delimiter = ',', value_parser = member, default_value = ALONE)]
    pub members: Vec<(u64, String)>,
    /// Join a group that runs already. `replace` on another machine then accepts this replica
    #[arg(long)]
    pub join: bool,
    /// The directory for the data of this replica
    #[arg(long)]
    pub data_dir: PathBuf,
    /// The address for clients
    #[arg(long)]
    pub listen: String,
    /// Leave damaged or lost data to an operator, instead of getting it again from the other replicas
    #[arg(long)]
    pub no_heal: bool,
    /// End when the standard input ends
    #[arg(long, hide = true)]
    pub with_parent: bool,
    /// The archive
    #[command(flatten)]
    pub archive: WriteArgs,
}

pub fn member(text: &str) -> Result<(u64, String), String> {
    let (id, address) = text.split_once('=').ok_or("write NUMBER=HOST:PORT")?;
    let id = id.parse().map_err(|_| format!("{id:?} is no number"))?;
    Ok((id, address.to_owned()))
}

impl ReplicaOptions {
    /// Listens for clients.
    ///
    /// # Errors
    /// If the address can't be used. The text names it.
    pub async fn bind(&self) -> Result<TcpListener, String> {
        let listener = TcpListener::bind(&self.listen).await;
        listener.map_err(|error| format!("can't listen at {}: {error}", self.listen))
    }

    /// Starts the replica of a group of this name, and its archiver. A program then calls [`end_process_with`](crate::end_process_with).
    ///
    /// # Errors
    /// If the replica can't start.
    pub fn start<M: RawStateMachine>(
        &self,
        name: &str,
        machine: M,
    ) -> Result<Started<M>, Box<dyn Error>> {
        self.start_with(name, machine, |replica| replica)
    }

    /// Does the same with settings of the app's own.
    ///
    /// # Errors
    /// If the replica can't start.
    pub fn start_with<M: RawStateMachine>(
        &self,
        name: &str,
        machine: M,
        set: impl FnOnce(Builder<M>) -> Builder<M>,
    ) -> Result<Started<M>, Box<dyn Error>> {
        unfinished::refuse(&self.data_dir)?;
        if self.with_parent {
            end_process_with_input();
        }
        let archive = self.archive.open()?;
        // Groups of other programs with the same addresses are others.
        let replica = Replica::builder(self.id)
            .cluster_token(name)
            .healing(self.healing())
            .heal(!self.no_heal);
        let members = self.members.clone();
        let replica = match self.join {
            true => replica.join_once_added(members),
            false => replica.members(members),
        };
        let replica = match archive.is_some() && machine.durable().is_some() {
            true => keep_log(replica),
            false => replica,
        };
        let replica = set(replica).start(machine)?;
        let archiving = Archiving::start(archive, &replica)?;
        crate::log!("replica {} has started", self.id);
        Ok((replica, archiving))
    }
}
