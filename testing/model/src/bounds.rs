//! The bounds of a search, and its initial states.

use std::fmt;
use std::time::Duration;

use littleraft_core::{Change, Leases, Member, Membership, Replacement, ReplicaId, Role, Timing};

use crate::replica::{SharedConfig, directory_id};

/// The maximum number of events of each kind on the path to a state. In addition, a link may always
/// stop delivering messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Bounds {
    /// Election timeouts.
    pub timeouts: u8,
    /// Leader heartbeat timeouts.
    pub heartbeats: u8,
    /// Crashes.
    pub crashes: u8,
    /// Wiped disks.
    pub wipes: u8,
    /// Lost or reordered messages.
    pub stragglers: u8,
    /// Duplicated messages.
    pub duplicates: u8,
    /// Commands.
    pub proposals: u8,
    /// Membership changes.
    pub changes: u8,
    /// Reads.
    pub reads: u8,
    /// Log compactions.
    pub compactions: u8,
    /// The drift of one clock relative to the others, in nanoseconds.
    pub slips: u8,
}

/// Bounds that allow only deliveries and syncs.
const NONE: Bounds = Bounds {
    timeouts: 0,
    heartbeats: 0,
    crashes: 0,
    wipes: 0,
    stragglers: 0,
    duplicates: 0,
    proposals: 0,
    changes: 0,
    reads: 0,
    compactions: 0,
    slips: 0,
};

macro_rules! setters {
    ($($name:ident)*) => {
        impl Bounds {
            $(const fn $name(self, $name: u8) -> Self {
                Self { $name, ..self }
            })*
        }
    };
}

setters! {
    timeouts heartbeats crashes wipes stragglers duplicates proposals changes reads compactions
    slips
}

impl fmt::Display for Bounds {
    /// Lists the events that the bounds allow.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            ("timeouts", self.timeouts),
            ("heartbeats", self.heartbeats),
            ("crashes", self.crashes),
            ("wipes", self.wipes),
            ("stragglers", self.stragglers),
            ("duplicates", self.duplicates),
            ("proposals", self.proposals),
            ("changes", self.changes),
            ("reads", self.reads),
            ("compactions", self.compactions),
            ("slips", self.slips),
        ];
        let allowed = counts.iter().filter(|(_, count)| *count > 0);
        let allowed: Vec<String> =
            allowed.map(|(event, count)| format!("{event} {count}")).collect();
        f.write_str(&allowed.join(", "))
    }
}

/// The initial state of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Setting {
    /// Three voters that start for the first time.
    Elections,
    /// Three voters. Replica 1 is the leader, and every replica has committed the first entry of
    /// its term.
    Replication,
    /// Like `Replication`, but with voters 1 and 2 and learner 3, and with membership changes. All
    /// replicas have persisted the probe of each change.
    Members,
    /// Like `Replication`, with linearizable reads that are confirmed by a round of heartbeats.
    Reads,
    /// Like `Replication`, but with lease reads. Clocks may drift by up to one nanosecond every
    /// four nanoseconds.
    Leases,
    /// Replica 2 is the leader. The former leader, replica 1, has two entries that no other replica
    /// has, and is missing the entries that replicas 2 and 3 have committed in the new term.
    Snapshots,
    /// Replica 1 is the only voter, and hosts 2 and 3 run two data directories of learner 2. Both
    /// are candidates in the first term, after which the search ends.
    Directories,
    /// Replica 1 is the leader, and voter 3 is wiped after a command was committed without replica
    /// 2. The search also starts after each heartbeat of the replacement that follows, so that a
    /// fault can occur at any step of it.
    Wiped,
}

impl Setting {
    /// All settings.
    pub const ALL: [Self; 8] = [
        Self::Elections,
        Self::Replication,
        Self::Members,
        Self::Reads,
        Self::Leases,
        Self::Snapshots,
        Self::Directories,
        Self::Wiped,
    ];

    /// Returns the setting's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Elections => "elections",
            Self::Replication => "replication",
            Self::Members => "members",
            Self::Reads => "reads",
            Self::Leases => "leases",
            Self::Snapshots => "snapshots",
            Self::Directories => "directories",
            Self::Wiped => "wiped",
        }
    }

    /// Returns the setting with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|setting| setting.name() == name)
    }

    /// Returns bounds that can be explored in seconds.
    pub fn small(self) -> Vec<Bounds> {
        match self {
            Self::Elections => vec![NONE.timeouts(1).crashes(1).stragglers(1), NONE.timeouts(2)],
            Self::Replication => vec![
                NONE.proposals(1).heartbeats(1).stragglers(1),
                NONE.proposals(2).stragglers(1),
                NONE.proposals(1).crashes(1).duplicates(1),
                NONE.proposals(1).timeouts(1),
            ],
            Self::Members => {
                vec![NONE.changes(1), NONE.changes(1).crashes(1), NONE.changes(1).compactions(1)]
            }
            Self::Reads => vec![
                NONE.reads(1).proposals(1),
                NONE.reads(1).crashes(1),
                NONE.reads(1).timeouts(1),
            ],
            Self::Directories => vec![NONE.crashes(1)],
            Self::Wiped => {
                vec![NONE.crashes(1), NONE.wipes(1), NONE.stragglers(1), NONE.proposals(1)]
            }
            Self::Leases => vec![NONE.reads(1).timeouts(1).slips(1)],
            Self::Snapshots => vec![
                NONE.compactions(1).heartbeats(1),
                NONE.compactions(1).heartbeats(1).crashes(1),
                NONE.compactions(1).heartbeats(1).proposals(1),
            ],
        }
    }

    /// Returns bounds that can be explored in minutes.
    pub fn large(self) -> Vec<Bounds> {
        let larger = match self {
            Self::Directories => Vec::new(),
            Self::Wiped => vec![NONE.heartbeats(1), NONE.timeouts(1)],
            Self::Elections => vec![NONE.timeouts(2).stragglers(1), NONE.timeouts(2).crashes(1)],
            Self::Replication => vec![
                NONE.proposals(2).heartbeats(1).stragglers(1),
                NONE.proposals(2).timeouts(1),
                NONE.proposals(1).timeouts(1).stragglers(1),
                NONE.proposals(1).timeouts(1).crashes(1),
            ],
            Self::Members => vec![NONE.changes(1).proposals(1), NONE.changes(1).timeouts(1)],
            Self::Reads => vec![
                NONE.reads(2).proposals(1),
                NONE.reads(1).proposals(1).crashes(1),
                NONE.reads(1).heartbeats(1).stragglers(1),
            ],
            Self::Leases => vec![NONE.reads(1).timeouts(1).crashes(1)],
            Self::Snapshots => vec![
                NONE.compactions(1).heartbeats(1).proposals(1).crashes(1),
                NONE.compactions(1).heartbeats(2),
                NONE.compactions(1).heartbeats(1).stragglers(1),
            ],
        };
        self.small().into_iter().chain(larger).collect()
    }

    /// Returns the shortest possible timeouts, which keep clock values small so that more states
    /// compare equal. The lease duration must exceed the allowed drift of one nanosecond.
    pub(crate) fn shared_config(self) -> SharedConfig {
        let timing = |heartbeat, election| Timing {
            heartbeat: Duration::from_nanos(heartbeat),
            election: Duration::from_nanos(election),
        };
        match self {
            Self::Leases => SharedConfig {
                timing: timing(1, 4),
                leases: Some(Leases {
                    max_duration: Duration::from_nanos(4),
                    drift: Duration::from_nanos(1),
                }),
            },
            _ => SharedConfig { timing: timing(1, 2), leases: None },
        }
    }

    /// Returns the id of the replica that runs on this host.
    pub(crate) fn replica_on(self, host: ReplicaId) -> ReplicaId {
        match self {
            Self::Directories => host.min(ReplicaId(2)),
            _ => host,
        }
    }

    pub(crate) fn initial_members(self) -> Membership {
        let members = (1..=self.replica_on(ReplicaId(3)).0).map(|id| {
            let role = match (self, id) {
                (Self::Members, 3) | (Self::Directories, 2) => Role::Learner,
                _ => Role::Voter,
            };
            let replacement =
                Replacement { directory_id: directory_id(ReplicaId(3)), is_promoted: false };
            Member {
                replacement: ((self, id) == (Self::Directories, 2)).then_some(replacement),
                directory_id: Some(directory_id(ReplicaId(id))),
                role: Some(role),
                next_role: Some(role),
                ..Member::voter(id, id.to_string())
            }
        });
        // The first leader follows version 1 with a membership entry instead of a no-op. A replica
        // that joins needs that entry, but it would slow down the other searches.
        Membership {
            version: if self == Self::Wiped { 1 } else { 2 },
            ..Membership::initial(members)
        }
    }

    /// Returns the membership changes that may be proposed. The steps of each inner list are
    /// proposed together.
    pub(crate) fn changes(self) -> Vec<Vec<Change>> {
        let [one, two, three] = [1, 2, 3].map(ReplicaId);
        match self {
            Self::Members => vec![
                vec![Change::SetRole(three, Role::Voter)],
                vec![Change::SetRole(three, Role::Voter), Change::SetRole(two, Role::Learner)],
                vec![Change::Remove(one)],
            ],
            _ => Vec::new(),
        }
    }
}
