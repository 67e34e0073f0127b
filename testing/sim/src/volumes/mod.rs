//! The volumes of the disk-fault mode. A volume holds a member's log and state, but not the copy of
//! the member file that is next to the data directory.

pub(crate) mod layout;

use std::collections::BTreeMap;

use littleraft_testing::internal::disk::{LOG_DIR, STATE_DIR, SimDisk};

use self::layout::Layout;
use crate::host::group::HOST_DIR;

/// The directories on a volume.
pub(crate) const DIRECTORIES: [&str; 3] = [LOG_DIR, STATE_DIR, HOST_DIR];

/// The state of the disk-fault mode.
pub(crate) struct Disks {
    pub(crate) layout: Layout,
    /// Whether the cluster has had all its members.
    pub(crate) is_built: bool,
    /// The volume of each host.
    pub(crate) mounted: BTreeMap<u64, Volume>,
    /// The cluster in which each host last ran.
    pub(crate) last_clusters: BTreeMap<u64, u64>,
    /// The volumes that no host has mounted, with their files.
    pub(crate) unmounted: Vec<(Volume, SimDisk)>,
    /// The files of a state machine from another cluster, created on first use.
    pub(crate) foreign_state: Option<SimDisk>,
    pub(crate) watch: CommitWatch,
}

impl Disks {
    pub(crate) fn new(layout: Layout) -> Self {
        Self {
            layout,
            is_built: false,
            mounted: BTreeMap::new(),
            last_clusters: BTreeMap::new(),
            unmounted: Vec::new(),
            foreign_state: None,
            watch: CommitWatch::default(),
        }
    }

    /// Returns the maximum time between two client requests.
    pub(crate) fn request_interval_max(&self) -> u64 {
        self.layout.request_interval_max
    }
}

/// What the simulator has observed about a volume, and what it has done to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Volume {
    /// The member that last ran on this volume.
    pub(crate) owner: Option<u64>,
    /// The data directory that was last opened on this volume.
    pub(crate) directory_id: Option<u64>,
    /// The index up to which that directory has stored the committed entries.
    pub(crate) stored: u64,
    /// The value of `stored` for the data that a repair has moved aside.
    pub(crate) stored_aside: Option<u64>,
    /// Whether a fault has corrupted or deleted files since the last successful start.
    pub(crate) is_corrupt: bool,
    /// Whether the volume has a durable state that no fault has touched.
    pub(crate) has_intact_state: bool,
    /// Whether the volume has data of another cluster.
    pub(crate) is_foreign: bool,
    /// The cluster of that directory.
    pub(crate) cluster: Option<u64>,
    /// Whether the volume is corrupt in a way that the member cannot repair by itself.
    pub(crate) needs_operator: bool,
    /// Whether the member has recorded that its state has diverged, and no fault has occurred
    /// since.
    pub(crate) is_known_diverged: bool,
}

/// Tracks whether the cluster has kept committing since the latest fault.
#[derive(Debug, Default)]
pub(crate) struct CommitWatch {
    /// The end of the longest log at the time of the latest fault.
    pub(crate) appended: u64,
    /// The time of the latest fault.
    pub(crate) fault_at: u64,
    /// The index and time of the latest commit, once a command after `appended` has been applied.
    pub(crate) latest: Option<(u64, u64)>,
}
