//! Hosts with slow links, disks or processors.

use littleraft::internal::TaskKind;
use littleraft_testing::internal::random::Random;

/// The way in which a host is slow. Times are in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Degradation {
    /// Each message takes this much longer.
    Distance(u64),
    /// Each message takes up to this much longer.
    Jitter(u64),
    /// Each sync takes this much longer.
    Disk(u64),
    /// Three percent of the syncs take this much longer.
    ErraticDisk(u64),
    /// Each batch takes this much longer to apply.
    StateMachine(u64),
    /// The process runs only in the first tenth of each period of this length.
    Throttled(u64),
}

impl Degradation {
    /// Returns a degradation that is significant, but causes no election timeout.
    pub(crate) fn generate(election: u64, random: &mut Random) -> Self {
        random.pick(&[
            Self::Distance(election / 6),
            Self::Jitter(election / 4),
            Self::Disk(election / 2),
            Self::ErraticDisk(2 * election),
            Self::StateMachine(2 * election),
            Self::Throttled(election * 2 / 5),
        ])
    }

    pub(crate) fn message_delay(self, random: &mut Random) -> u64 {
        match self {
            Self::Distance(delay) => delay,
            Self::Jitter(max) => random.below(max),
            _ => 0,
        }
    }

    pub(crate) fn work_delay(self, kind: TaskKind, now: u64, random: &mut Random) -> u64 {
        match (self, kind) {
            (Self::Disk(delay), TaskKind::Log) | (Self::StateMachine(delay), TaskKind::Apply) => {
                delay
            }
            (Self::ErraticDisk(delay), TaskKind::Log) if random.chance_permille(30) => delay,
            (Self::Throttled(period), _) if now % period >= period / 10 => period - now % period,
            _ => 0,
        }
    }
}
