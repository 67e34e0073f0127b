//! The settings of self-healing.

/// Options for repairing lost or corrupt data. See `Builder::repair`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RepairOptions {
    /// Whether the replica repairs corrupt data. Defaults to `true`. If disabled, corruption stops
    /// the replica until an operator empties its data directory. The replica then also keeps no
    /// member file, and does not record that its state has diverged or that its cluster is a
    /// duplicate. It logs a warning at startup.
    pub enabled: bool,
    /// The maximum number of repairs within 24 hours. Once the limit is reached, the replica stops
    /// instead of repairing itself again. Defaults to 3. Repeated repairs are delayed by up to a
    /// minute.
    pub repairs_per_day: u32,
}

impl Default for RepairOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            repairs_per_day: 3,
        }
    }
}
