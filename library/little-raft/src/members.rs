//! How a group's members are changed.

use std::time::Duration;

use little_raft_core::{Change, ReplicaId, Timing};
use little_raft_core::{Member, Role};

use little_raft_engine::error::MembersError;

/// Changes of a group's members, made all together or not at all; see
/// [`Replica::change_members`](crate::Replica::change_members).
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let hub = MemoryCluster::new();
/// # let [any, _second, _third] = three(&hub);
/// # let [_fourth, _fifth, _sixth] = [4, 5, 6].map(|id| join(&hub, id, any.cluster_id()));
/// // It learns first. The change ends when it votes.
/// let members = any.change_members(MemberChange::new().add(4, "four")).wait()?;
/// assert!(members.is_voter(ReplicaId(4)));
///
/// // In one step, once 5 has caught up: until then 3 votes.
/// let members = any.change_members(MemberChange::new().replace(3, 5, "five")).wait()?;
/// assert!(members.is_voter(ReplicaId(5)) && members.member(ReplicaId(3)).is_none());
///
/// // It learns until it is promoted, which is refused before it has caught up.
/// any.change_members(MemberChange::new().add_learner(6, "six")).wait()?;
/// let promote = || any.change_members(MemberChange::new().promote(6)).wait();
/// while let Err(MembersError::Refused(ChangeError::Lags(..))) = promote() {
///     thread::sleep(Duration::from_millis(10));
/// }
///
/// // All of this together, or nothing of it.
/// let change = MemberChange::new()
///     .demote(4)
///     .set_address(4, "four, moved")
///     .set_priority(2, 5)
///     .set_timing(Timing { heartbeat: Duration::from_millis(100), election: Duration::from_secs(1) });
/// let members = any.change_members(change).wait()?;
/// assert!(members.is_voter(ReplicaId(6)) && !members.is_voter(ReplicaId(4)));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing changes before it is given to a replica"]
pub struct MemberChange {
    pub(crate) changes: Vec<Change>,
    pub(crate) expecting: Option<u64>,
    pub(crate) within: Duration,
    pub(crate) awaits_voters: bool,
}

impl Default for MemberChange {
    fn default() -> Self {
        Self::new()
    }
}

impl MemberChange {
    /// No change yet, within a minute.
    pub fn new() -> Self {
        Self {
            changes: Vec::new(),
            expecting: None,
            within: Duration::from_secs(60),
            awaits_voters: true,
        }
    }

    /// `id` joins, reached at `address`: as a learner first, and as a voter as soon as it has caught up. The change
    /// ends then. If its time is over before, it fails and says so; the member stays a learner that is promoted once
    /// it has caught up, unless it is removed. Caught up is who has on its disk all that the log held a heartbeat ago.
    ///
    /// Give it an id that no member has, and an empty data directory, also if it was a member before. A replica that starts with
    /// [`Builder::join`](crate::Builder::join) is added by itself.
    pub fn add(self, id: impl Into<ReplicaId>, address: impl Into<String>) -> Self {
        self.join(id, address, Role::Voter, false)
    }

    /// `id` joins as a learner: it receives the log, and never votes.
    pub fn add_learner(self, id: impl Into<ReplicaId>, address: impl Into<String>) -> Self {
        self.join(id, address, Role::Learner, false)
    }

    /// `id` joins as a [witness](crate::Witness), and votes as soon as it has caught up, as with [`add`](Self::add).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let hub = MemoryCluster::new();
    /// # let [any, _second, _third] = three(&hub);
    /// let witness = Replica::builder(4).join_once_added([(4, "four")]).cluster_id(any.cluster_id())
    /// #   .storage(MemoryStorage::new()).cluster(hub.link(4))
    ///     .start_witness()?;
    /// let members = any.change_members(MemberChange::new().add_witness(4, "four")).wait()?;
    /// assert!(members.is_voter(witness.id()) && !members.may_lead(witness.id()));
    /// # Ok(())
    /// # }
    /// ```
    pub fn add_witness(self, id: impl Into<ReplicaId>, address: impl Into<String>) -> Self {
        self.join(id, address, Role::Voter, true)
    }

    /// `new` takes the place of `old`: it joins as a learner, and once it has caught up, it gets its vote and `old` leaves in
    /// one step. If its time is over before, the change fails and says so. `old` votes on until `new` has caught up, and
    /// `remove(new)` calls that off.
    pub fn replace(
        self,
        old: impl Into<ReplicaId>,
        new: impl Into<ReplicaId>,
        address: impl Into<String>,
    ) -> Self {
        self.with(Change::Add(Member {
            replaces: Some(old.into()),
            ..Member::voter(new, address)
        }))
    }

    /// `id` leaves, and stops. A leader that is removed hands over as soon as that is committed.
    pub fn remove(self, id: impl Into<ReplicaId>) -> Self {
        self.with(Change::Remove(id.into()))
    }

    /// `id` votes from now on; refused if it has not caught up.
    pub fn promote(self, id: impl Into<ReplicaId>) -> Self {
        self.with(Change::SetRole(id.into(), Role::Voter))
    }

    /// `id` votes no more, and learns on.
    pub fn demote(self, id: impl Into<ReplicaId>) -> Self {
        self.with(Change::SetRole(id.into(), Role::Learner))
    }

    /// `id` is reached at `address` from now on. A replica that starts with [`Builder::address`](crate::Builder::address) needs
    /// no such change.
    pub fn set_address(self, id: impl Into<ReplicaId>, address: impl Into<String>) -> Self {
        self.with(Change::SetAddress(id.into(), address.into()))
    }

    /// Leadership goes to the voter of the highest priority that has caught up, ten election timeouts after an election at
    /// the earliest; all begin with 0.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replicas = three(&MemoryCluster::new());
    /// replicas[0].change_members(MemberChange::new().set_priority(2, 1)).wait()?;
    /// let mut watch = replicas[0].watch_status();
    /// while watch.next().wait()?.leader != Some(ReplicaId(2)) {} // also after later elections
    /// # Ok(())
    /// # }
    /// ```
    pub fn set_priority(self, id: impl Into<ReplicaId>, priority: u32) -> Self {
        self.with(Change::SetPriority(id.into(), priority))
    }

    /// All replicas use these timeouts from now on, also those that are added later.
    pub(crate) fn set_timing(self, timing: Timing) -> Self {
        self.with(Change::SetTiming(timing))
    }

    /// Only if the membership still has this version; [`Status`](crate::Status) tells it.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() {
    /// # let [any, _second, _third] = three(&MemoryCluster::new());
    /// # any.propose("+1").wait().unwrap();
    /// let outdated = any.status().members_version - 1;
    /// let remove = MemberChange::new().remove(3).expecting(outdated);
    /// assert!(any.change_members(remove).wait().is_err());
    /// # }
    /// ```
    pub fn expecting(mut self, version: u64) -> Self {
        self.expecting = Some(version);
        self
    }

    /// How long it may take; default: a minute.
    pub fn within(mut self, time: Duration) -> Self {
        self.within = time;
        self
    }

    /// Ends as soon as it is committed and complete, without waiting for those who are to become voters: for who starts
    /// them only afterwards.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let hub = MemoryCluster::new();
    /// # let [any, _second, _third] = three(&hub);
    /// let change = MemberChange::new().add(4, "four").once_committed();
    /// let members = any.change_members(change).wait()?;
    /// assert!(!members.is_voter(ReplicaId(4))); // nobody has started it yet
    /// # Ok(())
    /// # }
    /// ```
    pub fn once_committed(mut self) -> Self {
        self.awaits_voters = false;
        self
    }

    /// Returns the change for a join request. It completes once it is committed, because the new
    /// replica only starts afterwards.
    pub(crate) fn to_join(newcomer: Member) -> Self {
        let change = Self::new().with(Change::Add(newcomer));
        change
            .within(little_raft_engine::JOIN_TIMEOUT)
            .once_committed()
    }

    /// Finds errors that no replica needs to be asked about. The built-in cluster knows members by `host:port`.
    pub(crate) fn check(&self, are_hosts: bool) -> Result<(), MembersError> {
        if self.changes.is_empty() {
            return Err(MembersError::Empty);
        }
        for change in &self.changes {
            let address = match change {
                Change::Add(member) if member.id == ReplicaId(0) => {
                    return Err(MembersError::ZeroId);
                }
                Change::Add(Member { address, .. }) | Change::SetAddress(_, address) => address,
                _ => continue,
            };
            if are_hosts && !is_host_and_port(address) {
                let address = address.clone();
                return Err(MembersError::BadAddress { address });
            }
        }
        Ok(())
    }

    fn join(
        self,
        id: impl Into<ReplicaId>,
        address: impl Into<String>,
        role: Role,
        witness: bool,
    ) -> Self {
        self.with(Change::Add(Member {
            role: Some(role),
            witness,
            ..Member::voter(id, address)
        }))
    }

    fn with(mut self, change: Change) -> Self {
        self.changes.push(change);
        self
    }
}

pub(crate) fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let is_anywhere = ["0.0.0.0", "[::]"].contains(&host);
    let is_host = !host.is_empty() && !host.contains(['/', '@', ' ']) && !is_anywhere;
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}
