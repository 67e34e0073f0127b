//! The kinds of faults.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use littleraft_testing::internal::random::Random;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Messages are lost, duplicated and delayed throughout the run.
    Loss,
    Kill,
    PowerCut,
    AllLosePower,
    Isolated,
    OneWay,
    SlowDisk,
    FullDisk,
    FailedDisk,
    Transfer,
    Members,
    Wipe,
    Rot,
    LostMajority,
    Pause,
    HungDisk,
    FailedReads,
    Stranded,
    Timing,
    Stop,
    Split,
    Bridge,
    WallClock,
    Forgery,
    /// A partition between the steps of a joint membership change.
    TornChange,
    /// Members are restored from outdated backups of their data directories, at the end of the run.
    OlderCopy,
    /// A majority is wiped, at the end of the run.
    WipedMajority,
    /// A leader steps down during a log read, and the entries being read are overwritten.
    LateRead,
    /// The cluster starts with an imported or restored state.
    InitialState,
    /// Replicas restart at different addresses.
    Move,
    /// A new replica joins through an existing member.
    Join,
    /// The links have a high latency, a low bandwidth and a queue.
    SlowLinks,
    /// The leader or all members have slow links, disks or processors, at the end of the run.
    Degraded,
    /// A member is replaced, or a client floods the cluster, while all workers are slow.
    Overload,
}

impl Fault {
    pub(crate) const ALL: [Self; 34] = [
        Self::Loss,
        Self::Kill,
        Self::PowerCut,
        Self::AllLosePower,
        Self::Isolated,
        Self::OneWay,
        Self::SlowDisk,
        Self::FullDisk,
        Self::FailedDisk,
        Self::Transfer,
        Self::Members,
        Self::Wipe,
        Self::Rot,
        Self::LostMajority,
        Self::Pause,
        Self::HungDisk,
        Self::FailedReads,
        Self::Stranded,
        Self::Timing,
        Self::Stop,
        Self::Split,
        Self::Bridge,
        Self::WallClock,
        Self::Forgery,
        Self::TornChange,
        Self::OlderCopy,
        Self::WipedMajority,
        Self::LateRead,
        Self::InitialState,
        Self::Move,
        Self::Join,
        Self::SlowLinks,
        Self::Degraded,
        Self::Overload,
    ];

    /// Returns the name on the command line, for example `power-cut`.
    fn flag(self) -> String {
        let mut flag = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_uppercase() && !flag.is_empty() {
                flag.push('-');
            }
            flag.push(letter.to_ascii_lowercase());
        }
        flag
    }

    /// Returns whether the fault is injected by a dedicated scenario instead of at random times.
    fn has_own_scenario(self) -> bool {
        matches!(
            self,
            Self::LateRead
                | Self::TornChange
                | Self::OlderCopy
                | Self::WipedMajority
                | Self::SlowLinks
                | Self::Degraded
                | Self::Overload
                | Self::InitialState
        )
    }

    /// Returns whether the fault can also affect a joining replica.
    pub(crate) fn affects_joiners(self) -> bool {
        use Fault::{FailedDisk, FullDisk, Isolated, Kill, OneWay, Pause, PowerCut, Wipe};
        matches!(self, Kill | PowerCut | Isolated | OneWay | Pause | FullDisk | FailedDisk | Wipe)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Loss => "fault: message loss",
            Self::Kill => "fault: process killed",
            Self::PowerCut => "fault: power failure on one replica",
            Self::AllLosePower => "fault: power failure on all replicas",
            Self::Isolated => "fault: replica isolated",
            Self::OneWay => "fault: one-way partition",
            Self::SlowDisk => "fault: slow disk",
            Self::FullDisk => "fault: full disk",
            Self::FailedDisk => "fault: disk I/O error",
            Self::Transfer => "fault: leadership transfer",
            Self::Members => "fault: membership change",
            Self::Wipe => "fault: wiped disk",
            Self::Rot => "fault: corruption",
            Self::LostMajority => "fault: quorum loss",
            Self::Pause => "fault: process paused",
            Self::HungDisk => "fault: hung disk",
            Self::FailedReads => "fault: log read errors",
            Self::Stranded => "fault: leader partitioned during reads",
            Self::Timing => "fault: timeout change",
            Self::Stop => "fault: graceful shutdown",
            Self::Split => "fault: two-way split",
            Self::Bridge => "fault: bridge partition",
            Self::WallClock => "fault: wall clock jump",
            Self::Forgery => "fault: forged message",
            Self::TornChange => "fault: partition during membership change",
            Self::OlderCopy => "fault: restore from outdated backups",
            Self::InitialState => "fault: import or restore",
            Self::Move => "fault: address change",
            Self::Join => "fault: new replica joins",
            Self::SlowLinks => "fault: slow links",
            Self::Degraded => "fault: degraded members",
            Self::Overload => "fault: overload",
            Self::LateRead => "fault: entries overwritten during a log read",
            Self::WipedMajority => "fault: wiped majority",
        }
    }
}

/// A set of faults: `all`, `none`, or names separated by commas.
///
/// ```
/// let faults: littleraft_sim::Faults = "kill,power-cut".parse().unwrap();
/// assert_eq!(faults.to_string(), "kill,power-cut");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults(pub(crate) Vec<Fault>);

impl Faults {
    /// Returns all faults.
    pub fn all() -> Self {
        Self(Fault::ALL.into())
    }

    /// Picks a random subset of the faults for one run.
    pub(crate) fn random_subset(&self, random: &mut Random) -> Self {
        let chosen = Fault::ALL.into_iter().filter(|_| random.chance_permille(600));
        Self(chosen.filter(|fault| self.allows(*fault)).collect())
    }

    pub(crate) fn allows(&self, fault: Fault) -> bool {
        self.0.contains(&fault)
    }

    /// Picks a fault that can be injected at any time.
    pub(crate) fn generate(&self, random: &mut Random) -> Option<Fault> {
        let any_time = self.0.iter().filter(|fault| !fault.has_own_scenario());
        let any_time: Vec<Fault> = any_time.copied().collect();
        (!any_time.is_empty()).then(|| random.pick(&any_time))
    }
}

/// The faults that a run may inject, and those in progress that concern the whole cluster.
pub(crate) struct FaultState {
    pub(crate) allowed: Faults,
    /// Whether the run is in its fault phase.
    pub(crate) are_active: bool,
    /// Until this time, each new leader is partitioned soon after its election.
    pub(crate) isolate_leaders_until: u64,
    /// The latest joint membership version for which a partition was scheduled.
    pub(crate) partitioned_version: u64,
    /// The replicas that received a forged removal notice.
    pub(crate) got_forged_removal: BTreeSet<u64>,
    pub(crate) data_loss: Option<DataLoss>,
}

impl FaultState {
    pub(crate) fn new(allowed: Faults) -> Self {
        Self {
            allowed,
            are_active: true,
            isolate_leaders_until: 0,
            partitioned_version: 0,
            got_forged_removal: BTreeSet::new(),
            data_loss: None,
        }
    }

    pub(crate) fn allows(&self, fault: Fault) -> bool {
        self.allowed.allows(fault)
    }

    /// Returns those of `faults` that the run allows.
    pub(crate) fn allowed_among(&self, faults: &[Fault]) -> Vec<Fault> {
        faults.iter().copied().filter(|fault| self.allows(*fault)).collect()
    }

    /// Returns whether this fault may be injected at a random time now.
    pub(crate) fn may_inject(&self, fault: Fault) -> bool {
        self.are_active && self.allows(fault)
    }
}

impl FromStr for Faults {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut faults = Vec::new();
        for name in text.split(',').filter(|name| *name != "none") {
            match Fault::ALL.into_iter().find(|fault| fault.flag() == name) {
                Some(fault) => faults.push(fault),
                None if name == "all" => faults.extend(Self::all().0),
                None => {
                    let available = Self(Fault::ALL.into());
                    return Err(format!("unknown fault {name}; available faults: {available}"));
                }
            }
        }
        Ok(Self(faults))
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let names: Vec<String> = self.0.iter().map(|fault| fault.flag()).collect();
        f.write_str(&names.join(","))
    }
}

/// The state of the replica that has lost data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DataLoss {
    /// This file is corrupted. The replica may not have detected the corruption yet.
    Undetected(u64, PathBuf),
    /// The replica has detected corruption, and its repair is in progress.
    Detected(u64),
    /// The replica has restarted empty and has not been promoted to voter yet.
    Repairing(u64),
    /// The replica is waiting to be removed.
    Lost(u64),
    /// This replica replaces the lost one.
    Replaced(u64),
}
