//! A new replica takes the place of a lost one.

use std::error::Error;
use std::time::Duration;

use little_raft::Client;
use little_raft::cluster::{MemberChange, Witness};

use crate::PATIENCE;
use crate::options::member;

/// The time for the new replica to get all data. After that it goes on by itself.
const TRANSFER: Duration = Duration::from_secs(24 * 60 * 60);

/// The options of the command `replace`.
#[derive(clap::Args, Clone, Debug)]
pub struct ReplaceOptions {
    /// The number of the lost replica
    pub old: u64,
    /// The new one, such as 4=10.0.0.4:7000. Start it first, with --join
    #[arg(value_parser = member)]
    pub new: (u64, String),
    /// The address at which the others hear a running replica, such as 10.0.0.1:7000
    #[arg(long, value_name = "HOST:PORT")]
    pub at: String,
}

impl ReplaceOptions {
    /// Replaces the lost replica, and waits until the new one has all data.
    ///
    /// # Errors
    /// If no replica answers, or the group refuses the change. The text says why.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        let (old, (id, address)) = (self.old, &self.new);
        let client = Client::<Witness>::new([&self.at]).timeout(PATIENCE);
        client.members().wait()?;
        eprintln!(
            "replica {id} is accepted at {address} and gets all data; this may take some minutes"
        );
        let change = MemberChange::new().replace(old, *id, address);
        client.change_members(change.within(TRANSFER)).wait()?;
        println!("replica {id} has taken the place of replica {old}");
        Ok(())
    }
}
