//! Command-line arguments.

use std::time::Duration;

use clap::Parser;
use littleraft_model::{Bounds, Cluster, Setting};

/// Explores every state that three replicas can reach within the given bounds.
#[derive(Debug, Parser)]
#[command(name = "littleraft-model")]
pub(crate) struct Arguments {
    /// Explore only this setting: elections, replication, members, reads, leases, snapshots,
    /// directories or wiped [default: all]
    #[arg(long, value_parser = setting)]
    setting: Option<Setting>,
    /// Use the small bounds that CI uses
    #[arg(long)]
    quick: bool,
    /// Maximum number of election timeouts
    #[arg(long)]
    timeouts: Option<u8>,
    /// Maximum number of leader heartbeat timeouts
    #[arg(long)]
    heartbeats: Option<u8>,
    /// Maximum number of crashes
    #[arg(long)]
    crashes: Option<u8>,
    /// Maximum number of wiped disks
    #[arg(long)]
    wipes: Option<u8>,
    /// Maximum number of lost or reordered messages
    #[arg(long)]
    stragglers: Option<u8>,
    /// Maximum number of duplicated messages
    #[arg(long)]
    duplicates: Option<u8>,
    /// Maximum number of commands
    #[arg(long)]
    proposals: Option<u8>,
    /// Maximum number of membership changes
    #[arg(long)]
    changes: Option<u8>,
    /// Maximum number of reads
    #[arg(long)]
    reads: Option<u8>,
    /// Maximum number of log compactions
    #[arg(long)]
    compactions: Option<u8>,
    /// Maximum clock drift, in nanoseconds
    #[arg(long)]
    slips: Option<u8>,
    /// Number of threads [default: one per core]
    #[arg(long)]
    threads: Option<usize>,
    /// Timeout for each search, in seconds
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// Fail if an expected state was never reached
    #[arg(long)]
    pub(crate) coverage: bool,
}

impl Arguments {
    /// Returns the settings and bounds to explore, smallest first.
    pub(crate) fn clusters(&self) -> Vec<Cluster> {
        let settings = match self.setting {
            Some(setting) => vec![setting],
            None => Setting::ALL.to_vec(),
        };
        let mut clusters = Vec::new();
        for setting in settings {
            for bounds in self.bounds_of(setting) {
                let bounds = self.with_overrides(bounds);
                clusters.push(Cluster { setting, bounds });
            }
        }
        clusters
    }

    fn bounds_of(&self, setting: Setting) -> Vec<Bounds> {
        if self.quick { setting.small() } else { setting.large() }
    }

    fn with_overrides(&self, bounds: Bounds) -> Bounds {
        Bounds {
            timeouts: self.timeouts.unwrap_or(bounds.timeouts),
            heartbeats: self.heartbeats.unwrap_or(bounds.heartbeats),
            crashes: self.crashes.unwrap_or(bounds.crashes),
            wipes: self.wipes.unwrap_or(bounds.wipes),
            stragglers: self.stragglers.unwrap_or(bounds.stragglers),
            duplicates: self.duplicates.unwrap_or(bounds.duplicates),
            proposals: self.proposals.unwrap_or(bounds.proposals),
            changes: self.changes.unwrap_or(bounds.changes),
            reads: self.reads.unwrap_or(bounds.reads),
            compactions: self.compactions.unwrap_or(bounds.compactions),
            slips: self.slips.unwrap_or(bounds.slips),
        }
    }

    pub(crate) fn threads(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        self.threads.unwrap_or(cores).max(1)
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

fn setting(name: &str) -> Result<Setting, String> {
    let names = Setting::ALL.map(Setting::name);
    Setting::named(name).ok_or_else(|| format!("possible values: {}", names.join(", ")))
}
