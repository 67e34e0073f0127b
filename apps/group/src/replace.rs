//! The `replace` subcommand, which replaces a lost replica with a new one.

use std::error::Error;
use std::time::Duration;

use little_raft::Client;
use little_raft::cluster::{MemberChange, Witness};

use crate::REQUEST_TIMEOUT;
use crate::options::member;

/// How long to wait for the new replica to catch up. The data transfer continues even if this wait
/// times out.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The options of the `replace` subcommand.
#[derive(clap::Args, Clone, Debug)]
pub struct ReplaceOptions {
    /// ID of the lost replica
    pub old: u64,
    /// ID and peer address of the new replica, such as 4=10.0.0.4:7000. Start that replica with
    /// --join first
    #[arg(value_parser = member)]
    pub new: (u64, String),
    /// Peer address of any running replica, such as 10.0.0.1:7000
    #[arg(long, value_name = "HOST:PORT")]
    pub at: String,
}

impl ReplaceOptions {
    /// Replaces the lost replica and waits until the new one has caught up.
    ///
    /// # Errors
    /// Returns an error if no replica responds, or the cluster rejects the membership change.
    pub fn run(&self) -> Result<(), Box<dyn Error>> {
        let (old, (id, address)) = (self.old, &self.new);
        let client = Client::<Witness>::new([&self.at]).timeout(REQUEST_TIMEOUT);
        client.members().wait()?;
        eprintln!("adding replica {id} at {address}; the data transfer may take several minutes");
        let change = MemberChange::new().replace(old, *id, address);
        client
            .change_members(change.within(TRANSFER_TIMEOUT))
            .wait()?;
        println!("replica {id} has replaced replica {old}");
        Ok(())
    }
}
