//! The `timing` commands.

use std::error::Error;
use std::time::Duration;

use humantime::parse_duration;

use super::target::Target;

/// The subcommands of `timing`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum TimingCommand {
    /// Print the heartbeat interval and the election timeout
    Get(Target),
    /// Change the heartbeat interval or the election timeout of all current and future replicas
    Set {
        /// Heartbeat interval, such as 50ms
        #[arg(long, value_parser = parse_duration, required_unless_present = "election")]
        heartbeat: Option<Duration>,
        /// Election timeout, such as 400ms (at least five heartbeat intervals)
        #[arg(long, value_parser = parse_duration)]
        election: Option<Duration>,
        #[command(flatten)]
        target: Target,
    },
}

impl TimingCommand {
    pub(super) async fn run(&self) -> Result<(), Box<dyn Error>> {
        let (Self::Get(target) | Self::Set { target, .. }) = self;
        let client = target.connect().await?;
        let mut timing = client.current_report().await?.timing;
        if let Self::Set {
            heartbeat,
            election,
            ..
        } = self
        {
            timing.heartbeat = heartbeat.unwrap_or(timing.heartbeat);
            timing.election = election.unwrap_or(timing.election);
            timing = client.post("/timing", &timing).await?;
        }
        println!(
            "heartbeat interval: {:?}\nelection timeout: {:?}",
            timing.heartbeat, timing.election
        );
        Ok(())
    }
}
