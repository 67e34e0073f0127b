//! The settings of self-healing.

use std::time::Duration;

/// Options for repairing lost or corrupt data. See `Builder::repair`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RepairOptions {
    /// Whether the replica repairs itself. Defaults to `true`. If disabled, corruption stops the
    /// replica, and an operator must replace it. The replica then also does not scan for
    /// corruption, keeps no member file (see `BootstrapOptions::wait_for_all`), and does not
    /// record that its cluster is a duplicate. It logs a warning at startup.
    pub enabled: bool,
    /// The maximum number of repairs within 24 hours. Once the limit is reached, the replica stops
    /// instead of repairing itself again. Defaults to 3. Repeated repairs are delayed by up to a
    /// minute.
    pub repairs_per_day: u32,
    /// The interval between background scans of the log and the snapshots. A scan reads at 10 MB/s,
    /// and detects corruption before the data is needed. Defaults to a week, and `Duration::MAX`
    /// disables scanning.
    pub scrub_interval: Duration,
    /// The release of the binary. A diverged state is discarded only if a majority runs the same
    /// release.
    pub release: Option<String>,
}

impl Default for RepairOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            repairs_per_day: 3,
            scrub_interval: Duration::from_secs(7 * 24 * 60 * 60),
            release: None,
        }
    }
}
