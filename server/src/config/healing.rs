//! Self-healing flags.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use littleraft::error::StartError;
use littleraft::membership::Member;
use littleraft_admin::offline::former_member;
use littleraft_cli::times::seconds;

/// Self-healing flags.
#[derive(Args, Clone, Debug)]
pub struct RepairArgs {
    /// Automatically restore corrupt or lost data from the other members.
    #[arg(long, default_value_t = true)]
    pub self_healing: bool,
    /// Maximum number of repairs per day. If more corruption is detected after this limit is
    /// reached, the server stops.
    #[arg(long, default_value_t = 3)]
    pub repairs_per_day: u32,
    /// Interval between background scans of the store, which detect corruption early; 0 disables
    /// them.
    #[arg(long, default_value = "168h", value_parser = seconds)]
    pub scrub_interval: Duration,
}

impl RepairArgs {
    /// Returns this member's entry in the member file, or `None` if self-healing is disabled.
    pub(super) fn former_member(&self, data_dir: &Path) -> Result<Option<Member>, StartError> {
        if self.self_healing { former_member(data_dir) } else { Ok(None) }
    }

    /// Returns the scrub interval, or `None` if scrubbing is disabled.
    pub(super) fn scrub_interval(&self) -> Option<Duration> {
        Some(self.scrub_interval).filter(|interval| self.self_healing && !interval.is_zero())
    }
}
