//! The command line.

use std::time::Duration;

use clap::Parser;
use little_raft_model::{Bounds, Cluster, Setting};

/// Explores every state that three replicas can reach within bounds.
#[derive(Debug, Parser)]
#[command(name = "littleraft-model")]
pub(crate) struct Arguments {
    /// Only this setting: elections, replication, members, reads, leases or snapshots; default: all
    #[arg(long, value_parser = setting)]
    setting: Option<Setting>,
    /// Use the small bounds of CI
    #[arg(long)]
    quick: bool,
    /// Election timeouts
    #[arg(long)]
    timeouts: Option<u8>,
    /// Heartbeat timeouts of leaders
    #[arg(long)]
    heartbeats: Option<u8>,
    /// Crashes
    #[arg(long)]
    crashes: Option<u8>,
    /// Messages that are lost or overtaken by later ones
    #[arg(long)]
    stragglers: Option<u8>,
    /// Messages that arrive twice
    #[arg(long)]
    duplicates: Option<u8>,
    /// Commands
    #[arg(long)]
    proposals: Option<u8>,
    /// Membership changes
    #[arg(long)]
    changes: Option<u8>,
    /// Reads
    #[arg(long)]
    reads: Option<u8>,
    /// Log compactions
    #[arg(long)]
    compactions: Option<u8>,
    /// Nanoseconds that a clock loses
    #[arg(long)]
    slips: Option<u8>,
    /// Number of threads; default: one for each core
    #[arg(long)]
    threads: Option<usize>,
    /// Stop exploring bounds that take longer than this many seconds
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// Fail if an expected state was never reached
    #[arg(long)]
    pub(crate) coverage: bool,
}

impl Arguments {
    /// Returns the settings and bounds to explore, the smallest first.
    pub(crate) fn clusters(&self) -> Vec<Cluster> {
        let settings = Setting::ALL.into_iter();
        let settings = settings.filter(|setting| self.setting.is_none_or(|wanted| wanted == *setting));
        let all = settings.flat_map(|setting| {
            let all = self.bounds_of(setting).into_iter();
            all.map(move |bounds| Cluster {
                setting,
                bounds: self.narrowed(bounds),
            })
        });
        all.collect()
    }

    fn bounds_of(&self, setting: Setting) -> Vec<Bounds> {
        match self.quick {
            true => setting.small(),
            false => setting.large(),
        }
    }

    fn narrowed(&self, bounds: Bounds) -> Bounds {
        Bounds {
            timeouts: self.timeouts.unwrap_or(bounds.timeouts),
            heartbeats: self.heartbeats.unwrap_or(bounds.heartbeats),
            crashes: self.crashes.unwrap_or(bounds.crashes),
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

    pub(crate) fn limit(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

fn setting(name: &str) -> Result<Setting, String> {
    let names = Setting::ALL.map(Setting::name);
    Setting::named(name).ok_or_else(|| format!("there are {}", names.join(", ")))
}
