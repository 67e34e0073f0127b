//! The `timing` commands.

use std::time::Duration;

use jiff::SignedDuration;
use littleraft::config::Timing;
use serde_json::json;

use super::Error;
use super::client::Client;
use super::output::Output;

/// The subcommands of `timing`.
#[derive(clap::Subcommand, Clone, Debug)]
pub(super) enum TimingCommand {
    /// Print the heartbeat interval and the election timeout
    Get,
    /// Change the heartbeat interval or the election timeout of all current and future replicas
    Set {
        /// Heartbeat interval, such as 50ms
        #[arg(long, value_parser = parse_duration, required_unless_present = "election")]
        heartbeat: Option<Duration>,
        /// Election timeout, such as 400ms (at least five heartbeat intervals, or three in a group)
        #[arg(long, value_parser = parse_duration)]
        election: Option<Duration>,
    },
}

fn parse_duration(text: &str) -> Result<Duration, jiff::Error> {
    text.parse::<SignedDuration>()?.try_into()
}

impl TimingCommand {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let mut timing = client.current_report().await?.timing;
        if let Self::Set { heartbeat, election } = self {
            timing.heartbeat = heartbeat.unwrap_or(timing.heartbeat);
            timing.election = election.unwrap_or(timing.election);
            timing = client.post("/timing", &timing).await?;
        }
        let Timing { heartbeat, election } = timing;
        let json = json!({
            "heartbeat_seconds": heartbeat.as_secs_f64(),
            "election_seconds": election.as_secs_f64(),
        });
        let text = format!("heartbeat interval: {heartbeat:?}\nelection timeout: {election:?}");
        output.print(json, text)
    }
}
