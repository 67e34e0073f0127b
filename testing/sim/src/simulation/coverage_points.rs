//! The coverage points that runs must reach. A test checks that this list is complete.

use std::collections::BTreeMap;

use crate::checks::RAFT_POINTS;
use crate::corruption::Corruption;
use crate::coverage::Coverage;
use crate::disk_faults;
use crate::disk_faults::faults::DiskFault;
use crate::fault::{Fault, Faults};

/// The coverage points other than the faults themselves.
const COVERAGE_POINTS: &[&str] = &[
    "clock drift enabled",
    "lease reads enabled",
    "large command committed on slow links",
    "failover on slow links",
    "slow leader replaced",
    "equally slow members kept their leader",
    "leader can send only small messages",
    "other partition committed during membership change",
    "read on a deposed leader in joint membership",
    "leader elected",
    "journal synced",
    "power failure during the replay of a journal",
    "follower returned without disrupting the leader",
    "failover without failed requests",
    "command applied in a later term than it was submitted",
    "unknown outcome caused by a snapshot",
    "command retried",
    "replica stopped by a disk failure",
    "progress despite a permanently hung disk",
    "write blocked by a full disk",
    "forged message delivered",
    "fetched entries no longer in the log",
    "removal notice for another directory delivered",
    "leftover process rejected",
    "replica joined beside a fault",
    "distant learner promoted during writes",
    "distant replacement promoted during writes",
    "removal rejected beside a fault",
    "failed member removed",
    "read error while running",
    "read error during startup",
    "power failure during startup",
    "replica removed",
    "replica stopped by a forged removal notice",
    "graceful shutdown completed",
    "leadership transfer completed",
    "cluster-wide timeouts set",
    "member priority set",
    "permanent learner present",
    "member replaced",
    "request submitted to a joining replica",
    "replica killed while joining",
    "address corrected by the operator",
    "replica discovered at an unrecorded address",
    "two replicas swapped addresses",
    "all replicas but one moved at once",
    "session expired",
    "late duplicate rejected",
    "timer fired",
    "late member leads after an outage",
    "apply retried",
    "snapshot failed",
    "batch interrupted",
    "slow batch split for a read",
    "restart between a stored command and its commit",
    "disk wiped",
    "disk wiped with the member file",
    "corruption detected",
    "lost replica replaced",
    "replica ID reused",
    "corrupted data moved aside",
    "disk wiped during repair",
    "corrupted disk wiped before repair",
    "disk corrupted during repair",
    "member repaired",
    "unreadable old data led to a repair",
    "power failure during a repair",
    "replica stopped during a repair",
    "quorum with a member replaced while a peer was offline",
    "write issued during sync",
    "quorum lost",
    "quorum-loss recovery interrupted",
    "snapshot transfer started",
    "snapshot transfer resumed",
    "snapshot transfer resumed after restart",
    "snapshot transfer resumed from another sender",
    "witness dropped replicated entries",
    "witness log reset to snapshot metadata",
    "witness transferred leadership",
    "conditional command rejected",
    "conditional command applied",
    "conditional membership change applied",
    "linearizable reads",
    "leader deposed during read confirmation",
    "data loss remembered under the next leader",
    "leader queries",
    "reads by token",
    "stale reads",
];

/// The ways to start, and the crashes during them, which both modes must reach.
const STARTUP_POINTS: &[&str] = &[
    "cluster bootstrapped from configured members",
    "cluster initialized on the founder",
    "cluster initialized on another member",
    "cluster initialized at every start",
    "cluster imported with several members",
    "cluster restored on all members",
    "cluster restored on the founder only",
    "idle replica added by the operator",
    "replica added itself",
    "power failure during a bootstrap",
    "power failure during an import",
    "power failure while entering a cluster",
];

/// Returns the count of every coverage point of the default mode, or of the disk-fault mode.
pub(super) fn coverage(reached: &BTreeMap<&'static str, u64>, has_disk_faults: bool) -> Coverage {
    let mut coverage = if has_disk_faults {
        let faults = DiskFault::ALL.into_iter().map(DiskFault::name);
        Coverage::with_points(faults.chain([disk_faults::COVERAGE_POINTS, STARTUP_POINTS].concat()))
    } else {
        let faults = Faults::all().0.into_iter().map(Fault::name);
        let corruptions = Corruption::ALL.into_iter().map(Corruption::name);
        Coverage::with_points(
            faults
                .chain(corruptions)
                .chain([COVERAGE_POINTS, STARTUP_POINTS, RAFT_POINTS].concat()),
        )
    };
    for (&name, &count) in reached {
        coverage.count(name, count);
    }
    coverage
}

impl Coverage {
    /// Returns the coverage points that the default mode must reach, each with a count of zero.
    pub fn listed() -> Self {
        coverage(&BTreeMap::new(), false)
    }
}
