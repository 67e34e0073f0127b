//! The `policy` subcommand, which prints or changes the replicated policy.

use std::error::Error;

use apps_common::Target;

use crate::logs::{HOUR, PolicyChange};
use crate::machine::{Command, Machine};

/// The flags that set the retention.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct RetentionFlags {
    /// Retention period in hours [default for a new cluster: 168]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..), help_heading = "Retention")]
    retention_hours: Option<u64>,
    /// Maximum uncompressed size of all lines in MiB. The oldest lines are removed first [default
    /// for a new cluster: 10240]
    #[arg(long, help_heading = "Retention")]
    retention_mib: Option<u64>,
}

impl RetentionFlags {
    /// Returns the change that these flags and `requires_auth` describe.
    pub fn change(self, requires_auth: Option<bool>) -> PolicyChange {
        PolicyChange {
            age: self.retention_hours.map(|hours| hours.saturating_mul(HOUR)),
            bytes: self.retention_mib.map(|mib| mib.saturating_mul(1 << 20)),
            requires_auth,
        }
    }
}

/// The options of the `policy` subcommand.
#[derive(clap::Args, Clone, Debug)]
pub struct PolicyOptions {
    #[command(flatten)]
    retention: RetentionFlags,
    /// Whether a replica without --user-file rejects all clients
    #[arg(long, value_name = "BOOL")]
    require_auth: Option<bool>,
    #[command(flatten)]
    target: Target,
}

impl PolicyOptions {
    /// Applies the flags, and prints the resulting policy.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable.
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let command = Command::SetPolicy(self.retention.change(self.require_auth));
        let client = self.target.client::<Machine>()?;
        let policy = client.propose(command.to_bytes().into()).await?.policy;
        println!("{policy}");
        Ok(())
    }
}
