//! The `policy` subcommand, which prints or changes the replicated policy.

use std::error::Error;

use apps_common::{connect, propose_options};
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use littleraft::request::WeakReplica;
use littleraft_admin::ApiError;
use littleraft_admin::cli::Target;

use crate::logs::{HOUR, Policy, PolicyChange};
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
        let change = self.retention.change(self.require_auth);
        let client = connect(&self.target).await?;
        let policy: Policy = client.post("/policy", &change).await?;
        println!("{policy}");
        Ok(())
    }
}

/// Returns the route that serves the subcommand on the admin endpoint.
pub fn routes(replica: WeakReplica<Machine>) -> Router {
    Router::new()
        .route("/policy", post(change))
        .with_state(replica)
}

async fn change(
    State(replica): State<WeakReplica<Machine>>,
    Json(change): Json<PolicyChange>,
) -> Result<Json<Policy>, ApiError> {
    let replica = replica
        .upgrade()
        .ok_or_else(|| ApiError::unavailable("the replica is not running"))?;
    let command = Command::SetPolicy(change).to_bytes().into();
    let committed = replica.propose_with(command, propose_options()).await?;
    Ok(Json(committed.response.policy))
}
