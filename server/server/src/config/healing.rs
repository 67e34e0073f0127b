//! The flags by which a member heals.

use std::path::Path;
use std::time::Duration;

use clap::{ArgAction, Args};
use little_raft::config::HealingOptions;
use little_raft::error::StartError;
use little_raft::internals::Healing;
use little_raft::storage::Identity;
use little_raft_cli::times::seconds;

use crate::data_dir::log_dir;

/// How a member that has lost data becomes whole again.
#[derive(Args, Clone, Debug)]
pub struct HealingArgs {
    /// Get damaged or lost data again from the other members, without a command.
    #[arg(
        long,
        default_value_t = true,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    pub heal: bool,
    /// Most repairs of damaged data within a day. After them, damage ends the server.
    #[arg(long, default_value_t = 3)]
    pub repairs_per_day: u32,
    /// Time between two slow passes over all stored data, which find damage early; 0 for none.
    #[arg(long, default_value = "168h", value_parser = seconds)]
    pub scrub_interval: Duration,
    /// With an empty data directory, begin a new cluster only together with all initial members. Use it where a member can lose its whole
    /// disk.
    #[arg(long)]
    pub wait_for_all_initial_members: bool,
}

impl HealingArgs {
    /// Returns the library's settings.
    pub(super) fn options(&self) -> HealingOptions {
        let mut options = HealingOptions::default();
        options.enabled = self.heal;
        options.repairs_per_day = self.repairs_per_day;
        options.scrub_interval = self.scrub_interval().unwrap_or(Duration::MAX);
        options
    }

    /// Returns the member that the directory's member file records, unless self-healing is off.
    pub(super) fn former_member(&self, data_dir: &Path) -> Result<Option<Identity>, StartError> {
        match self.heal {
            true => Healing::new(data_dir)
                .log_dir(log_dir(data_dir))
                .former_member(),
            false => Ok(None),
        }
    }

    /// Returns the time between two passes, if there are any.
    pub(super) fn scrub_interval(&self) -> Option<Duration> {
        Some(self.scrub_interval).filter(|interval| self.heal && !interval.is_zero())
    }
}
