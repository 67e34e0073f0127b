//! The `timing` commands.

use std::error::Error;
use std::time::Duration;

use humantime::parse_duration;
use little_raft_common::timing::check_cluster_timing;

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
    pub(super) fn run(&self) -> Result<(), Box<dyn Error>> {
        let (Self::Get(target) | Self::Set { target, .. }) = self;
        let (client, report) = target.connect()?;
        // Prefer the committed setting, because the report may come from a lagging replica.
        let mut timing = client.members().wait()?.timing.unwrap_or(report.timing);
        if let Self::Set {
            heartbeat,
            election,
            ..
        } = self
        {
            timing.heartbeat = heartbeat.unwrap_or(timing.heartbeat);
            timing.election = election.unwrap_or(timing.election);
            check_cluster_timing(timing)?;
            client.set_timing(timing).wait()?;
        }
        println!(
            "heartbeat interval: {:?}\nelection timeout: {:?}",
            timing.heartbeat, timing.election
        );
        Ok(())
    }
}
