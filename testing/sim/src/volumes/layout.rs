//! The random shape and history of a cluster in the disk-fault mode.

use littleraft_testing::internal::random::Random;

use crate::clock::MILLI;

/// The way in which a cluster is built.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) origin: Origin,
    /// Whether disk faults begin during the bootstrap.
    pub(crate) is_disturbed: bool,
    pub(crate) size: u64,
    /// Whether destructive faults are limited to those that leave a quorum of disks.
    pub(crate) keeps_quorum: bool,
    /// Whether a member can detect that its volume is not mounted.
    pub(crate) has_mount_points: bool,
    /// The maximum time between two client requests. Most runs have a light load, because
    /// requests account for most of the CPU time.
    pub(crate) request_interval_max: u64,
}

impl Layout {
    pub(crate) fn generate(replicas: Option<(u64, u64)>, random: &mut Random) -> Self {
        Self {
            origin: random.pick(&[Origin::Bootstrapped, Origin::Grown, Origin::Recovered]),
            is_disturbed: random.chance_permille(600),
            size: match replicas {
                None => random.pick(&[2, 3, 3, 3, 3, 4, 5, 5]),
                Some((low, high)) => random.between(low, high),
            },
            keeps_quorum: random.chance_permille(600),
            has_mount_points: random.chance_permille(300),
            request_interval_max: random.pick(&[40, 200, 400, 400, 400]) * MILLI,
        }
    }

    /// Returns whether the cluster has grown from one member, and keeps a quorum without it.
    pub(crate) fn tolerates_losing_founder(self) -> bool {
        self.origin == Origin::Grown && self.size >= 3
    }

    /// Returns the number of initial members.
    pub(crate) fn initial_members(self) -> u64 {
        match self.origin {
            Origin::Grown => 1,
            Origin::Bootstrapped | Origin::Recovered => self.size,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// All members are initial members.
    Bootstrapped,
    /// One member bootstraps the cluster, and the others join it.
    Grown,
    /// The cluster is recovered from one member. The others are added again, and keep their
    /// original settings.
    Recovered,
}
