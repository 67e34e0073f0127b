//! The kinds of faults.

use std::fmt;
use std::str::FromStr;

use crate::random::Random;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Messages are lost, repeated and late, all the time.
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
    /// A partition between the steps of a joint change of members.
    TornChange,
    /// Members are restored from older copies of their directories, last of all.
    OlderCopy,
    /// A majority is wiped, last of all.
    WipedMajority,
    /// A leader loses its place while it reads from its log, and those entries are replaced.
    LateRead,
    /// A copy of a data directory runs beside the original.
    Twin,
    /// Replicas come back at other addresses.
    Move,
    /// A new replica asks a member to accept it.
    Join,
}

impl Fault {
    pub(super) const ALL: [Self; 31] = [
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
        Self::Twin,
        Self::Move,
        Self::Join,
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

    /// Whether the fault happens at moments of its own.
    fn has_its_time(self) -> bool {
        matches!(
            self,
            Self::LateRead | Self::TornChange | Self::OlderCopy | Self::WipedMajority
        )
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Loss => "messages were lost",
            Self::Kill => "a process was killed",
            Self::PowerCut => "a replica lost power",
            Self::AllLosePower => "all lost power",
            Self::Isolated => "a replica was cut off",
            Self::OneWay => "a link worked one way",
            Self::SlowDisk => "a disk was slow",
            Self::FullDisk => "a disk was to be full",
            Self::FailedDisk => "an operation of a disk was to fail",
            Self::Transfer => "leadership was to be handed over",
            Self::Members => "members were to be changed",
            Self::Wipe => "a disk was to be wiped",
            Self::Rot => "data was to rot",
            Self::LostMajority => "a majority was to be lost",
            Self::Pause => "a process was paused",
            Self::HungDisk => "a disk hung",
            Self::FailedReads => "reads of the log were to fail",
            Self::Stranded => "a leader was to be cut off while clients read there",
            Self::Timing => "timing was to be changed",
            Self::Stop => "a replica was to stop",
            Self::Split => "the group was split",
            Self::Bridge => "only one heard the others",
            Self::WallClock => "a wall clock jumped",
            Self::Forgery => "a message was to be forged",
            Self::TornChange => "the group was parted during a change of members",
            Self::OlderCopy => "the last copy stopped, because the others had lost entries",
            Self::Twin => "a copy of a directory was to run beside the original",
            Self::Move => "replicas were to move to other addresses",
            Self::Join => "a new replica was to join by one address",
            Self::LateRead => "a leader led again, and got entries that were replaced meanwhile",
            Self::WipedMajority => "a majority was wiped, and the last copy kept its data",
        }
    }
}

/// A set of faults: `all`, `none`, or names separated by commas.
///
/// ```
/// let faults: little_raft_sim::Faults = "kill,power-cut".parse().unwrap();
/// assert_eq!(faults.to_string(), "kill,power-cut");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults(pub(super) Vec<Fault>);

impl Faults {
    /// Returns all faults.
    pub fn all() -> Self {
        Self(Fault::ALL.into())
    }

    /// Draws the faults of one run.
    pub(super) fn some(&self, random: &mut Random) -> Self {
        let drawn = Fault::ALL.into_iter().filter(|_| random.chance(600));
        Self(drawn.filter(|fault| self.allows(*fault)).collect())
    }

    pub(super) fn allows(&self, fault: Fault) -> bool {
        self.0.contains(&fault)
    }

    /// Draws a fault that may happen at any time.
    pub(super) fn draw(&self, random: &mut Random) -> Option<Fault> {
        let any_time = self.0.iter().filter(|fault| !fault.has_its_time());
        let any_time: Vec<Fault> = any_time.copied().collect();
        (!any_time.is_empty()).then(|| random.pick(&any_time))
    }
}

impl FromStr for Faults {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut meant = Vec::new();
        for name in text.split(',').filter(|name| *name != "none") {
            let before = meant.len();
            let is_meant = |fault: &Fault| name == "all" || fault.flag() == name;
            meant.extend(Fault::ALL.into_iter().filter(is_meant));
            if meant.len() == before {
                return Err(format!(
                    "no fault is called {name}; there are {}",
                    Self::all()
                ));
            }
        }
        Ok(Self(meant))
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.0.iter().map(|fault| fault.flag()).collect();
        f.write_str(if names.is_empty() { "none" } else { "" })?;
        f.write_str(&names.join(","))
    }
}
