//! The members of a cluster, and changes to them.

use std::time::Duration;

use littleraft_core::join::is_wildcard;
use littleraft_core::{Change, Codec, Member, Membership, ReplicaId, Role, Timing};
use littleraft_input::is_host_and_port;

use crate::config::addresses::{
    ADDRESS_BYTES_MAX, is_same_address, is_tcp_address, is_valid_address,
};
use crate::error::{MembersError, StartError};

/// The size limit of metadata, which is part of every membership entry and snapshot.
const METADATA_BYTES_MAX: usize = 4 << 10;

/// A set of membership changes that
/// [`Replica::change_members`](crate::Replica::change_members) applies atomically.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let [replica, _second, _third] = three(&MemoryCluster::new());
/// let change = MemberChange::new().add_learner(4, "10.0.0.4:7001").set_priority(2, 1);
/// let membership = replica.change_members(change).wait()?;
/// assert_eq!(membership.members.len(), 4);
/// assert_eq!(membership.voters().count(), 3);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a change does nothing until it is passed to `change_members`"]
pub struct MemberChange {
    pub(crate) changes: Vec<Change>,
    pub(crate) if_version: Option<u64>,
    pub(crate) timeout: Duration,
    pub(crate) awaits_voters: bool,
}

impl Default for MemberChange {
    fn default() -> Self {
        Self::new()
    }
}

impl MemberChange {
    /// Creates an empty change with a timeout of one minute.
    pub fn new() -> Self {
        Self {
            changes: Vec::new(),
            if_version: None,
            timeout: Duration::from_secs(60),
            awaits_voters: true,
        }
    }

    /// Adds a voter. The member starts as a learner, and is promoted once it has caught up.
    ///
    /// If the change times out before the member has caught up, the member remains a learner for
    /// the time being. It is still promoted when it catches up, unless it has been removed.
    ///
    /// The new member needs an unused id and an empty data directory. A replica that starts with
    /// [`Builder::join`](crate::Builder::join) adds itself.
    pub fn add(self, id: impl Into<ReplicaId>, address: impl ToString) -> Self {
        self.join(id, address, Role::Voter, false)
    }

    /// Adds a learner, which receives the log but does not vote until it is
    /// [promoted](Self::promote).
    ///
    /// Up to 20 learners are tested. A read does not wait for them, and they do not contact each
    /// other, but each one costs every voter four threads and ten file descriptors, and the leader
    /// a copy of each entry.
    pub fn add_learner(self, id: impl Into<ReplicaId>, address: impl ToString) -> Self {
        self.join(id, address, Role::Learner, false)
    }

    /// Adds a [witness](crate::membership::Witness), which votes once it has caught up, as with
    /// [`add`](Self::add).
    pub fn add_witness(self, id: impl Into<ReplicaId>, address: impl ToString) -> Self {
        self.join(id, address, Role::Voter, true)
    }

    /// Replaces `old` with `new`, which starts as a learner. Once `new` has caught up, it is
    /// promoted and `old` is removed in a single step. `address` may be the address of `old`.
    ///
    /// The replacement continues even if the change times out. To cancel the replacement, remove
    /// `new`.
    pub fn replace(
        self,
        old: impl Into<ReplicaId>,
        new: impl Into<ReplicaId>,
        address: impl ToString,
    ) -> Self {
        self.with(Change::Add(Member {
            replaces: Some(old.into()),
            ..Member::voter(new, address.to_string())
        }))
    }

    /// Removes a member. The removed replica then stops. If it is the leader, it transfers
    /// leadership once the removal is committed.
    pub fn remove(self, id: impl Into<ReplicaId>) -> Self {
        self.with(Change::Remove(id.into()))
    }

    /// Promotes a learner to voter once it has caught up. If the timeout expires first, it remains
    /// a learner. With [`no_wait_for_promotion`](Self::no_wait_for_promotion), a lagging learner is
    /// rejected immediately. Promoting a voter has no effect, so this sets the voters:
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let [replica, _second, _third] = three(&MemoryCluster::new());
    /// # replica.propose(1).wait()?;
    /// # use littleraft::membership::Role;
    /// # let voters = [ReplicaId(1), ReplicaId(2)];
    /// let old = replica.status().membership;
    /// let will_vote = old.members.iter().filter(|member| member.next_role == Some(Role::Voter));
    /// let others = will_vote.map(|member| member.id).filter(|id| !voters.contains(id));
    /// let change = others.fold(MemberChange::new(), MemberChange::demote); // or `remove`
    /// let change = voters.iter().copied().fold(change, MemberChange::promote);
    /// let new = replica.change_members(change).wait()?;
    /// # assert!(new.voters().eq(voters));
    /// # Ok(())
    /// # }
    /// ```
    pub fn promote(self, id: impl Into<ReplicaId>) -> Self {
        self.with(Change::SetRole(id.into(), Role::Voter))
    }

    /// Demotes a voter to learner.
    pub fn demote(self, id: impl Into<ReplicaId>) -> Self {
        self.with(Change::SetRole(id.into(), Role::Learner))
    }

    /// Changes the address of a member.
    ///
    /// A member that restarts at another [`address`](crate::Builder::address) keeps working without
    /// this change, but can only rejoin at its recorded address after a disk loss.
    pub fn set_address(self, id: impl Into<ReplicaId>, address: impl ToString) -> Self {
        self.with(Change::SetAddress(id.into(), address.to_string()))
    }

    /// Sets the leadership priority of a member, which defaults to 0.
    ///
    /// The leader transfers leadership to the up-to-date voter with the highest priority, no sooner
    /// than ten election timeouts after an election. A priority takes precedence over distance, but
    /// is ignored while the member is clearly slower than another voter for any other reason.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let [replica, _second, _third] = three(&MemoryCluster::new());
    /// replica.change_members(MemberChange::new().set_priority(2, 1)).wait()?;
    /// replica.status_when(|status| status.leader == Some(ReplicaId(2))).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn set_priority(self, id: impl Into<ReplicaId>, priority: u32) -> Self {
        self.with(Change::SetPriority(id.into(), priority))
    }

    /// Sets the [metadata](crate::membership::Member::metadata) of a member, such as its client
    /// address. It is limited to 4 KiB. The member may be added by the same change.
    pub fn set_metadata(self, id: impl Into<ReplicaId>, metadata: impl ToString) -> Self {
        self.with(Change::SetMetadata(id.into(), metadata.to_string()))
    }

    /// Sets the [admin port](crate::membership::Member::admin_port) of a member, as
    /// `littleraft-admin` does.
    pub fn set_admin_port(self, id: impl Into<ReplicaId>, port: u16) -> Self {
        self.with(Change::SetAdminPort(id.into(), port))
    }

    /// Sets the timeouts of all replicas, including those that are added later.
    pub(crate) fn set_timing(self, timing: Timing) -> Self {
        self.with(Change::SetTiming(timing))
    }

    /// Rejects the change unless the membership still has this
    /// [version](crate::membership::Membership::version). The version also increases without a
    /// request, for example when a new member is promoted.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let [replica, _second, _third] = three(&MemoryCluster::new());
    /// # replica.propose(1).wait()?;
    /// let outdated = replica.status().membership.version - 1;
    /// let change = MemberChange::new().remove(3).if_version(outdated);
    /// assert!(replica.change_members(change).wait().is_err());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If such a change removes the replica that requests it, its outcome may be
    /// [unknown](MembersError::Unknown).
    pub fn if_version(mut self, version: u64) -> Self {
        self.if_version = Some(version);
        self
    }

    /// Sets the timeout of the change. Defaults to one minute.
    pub fn timeout(mut self, time: Duration) -> Self {
        self.timeout = time;
        self
    }

    /// Makes the request resolve as soon as the change is committed, without waiting for new voters
    /// to catch up. Use this if you start the new replicas only after the change.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let [replica, _second, _third] = three(&MemoryCluster::new());
    /// let change = MemberChange::new().add(4, "10.0.0.4:7001").no_wait_for_promotion();
    /// let membership = replica.change_members(change).wait()?;
    /// assert_eq!(membership.voters().count(), 3); // replica 4 is still a learner
    /// # Ok(())
    /// # }
    /// ```
    pub fn no_wait_for_promotion(mut self) -> Self {
        self.awaits_voters = false;
        self
    }

    /// Checks the change for errors that can be detected without contacting the leader. If
    /// `has_hosts` is `true`, addresses must have the form `host:port`.
    pub(crate) fn check(&self, has_hosts: bool) -> Result<(), MembersError> {
        let invalid = |text: &str| Err(MembersError::Invalid(text.into()));
        if self.changes.is_empty() {
            return invalid("the membership change is empty; specify at least one change");
        }
        for change in &self.changes {
            let address = match change {
                Change::Add(member) if member.id == ReplicaId(0) => {
                    return invalid(
                        "0 is not a valid replica id; use a positive id that has never been used",
                    );
                }
                Change::SetMetadata(_, data) if data.len() > METADATA_BYTES_MAX => {
                    return invalid(&format!(
                        "the metadata is too large ({} bytes, limit: {METADATA_BYTES_MAX})",
                        data.len()
                    ));
                }
                Change::Add(Member { address, .. }) | Change::SetAddress(_, address) => address,
                _ => continue,
            };
            if address.len() > ADDRESS_BYTES_MAX {
                return invalid(&format!(
                    "the address is too long ({} bytes, limit: {ADDRESS_BYTES_MAX})",
                    address.len()
                ));
            }
            if has_hosts && !is_tcp_address(address) {
                return invalid(&format!("the address {address:?} is invalid; expected host:port"));
            }
        }
        Ok(())
    }

    /// Checks that the change and the resulting membership each fit into a message. A change that
    /// adds no data is exempt from the latter, so that a large membership can always shrink.
    pub(crate) fn check_size(
        &self,
        membership: &Membership,
        max_bytes: usize,
    ) -> Result<(), MembersError> {
        let adds_data = self.changes.iter().any(|change| {
            matches!(change, Change::Add(_) | Change::SetAddress(..) | Change::SetMetadata(..))
        });
        let existing = if adds_data { membership.to_bytes().len() } else { 0 };
        let bytes = existing + self.changes.to_bytes().len();
        if bytes > max_bytes {
            return Err(MembersError::Invalid(format!(
                "the membership would be too large ({bytes} bytes, limit: {max_bytes})"
            )));
        }
        Ok(())
    }

    fn join(
        self,
        id: impl Into<ReplicaId>,
        address: impl ToString,
        role: Role,
        witness: bool,
    ) -> Self {
        self.with(Change::Add(Member {
            role: Some(role),
            witness,
            ..Member::voter(id, address.to_string())
        }))
    }

    fn with(mut self, change: Change) -> Self {
        self.changes.push(change);
        self
    }
}

/// What the initial members must satisfy, according to the builder's settings.
pub(crate) struct MemberRules {
    /// Whether addresses must have the form `host:port`.
    pub(crate) has_hosts: bool,
    pub(crate) witnesses: Vec<ReplicaId>,
}

impl MemberRules {
    /// Sorts the members, and checks that their ids and addresses are usable and include `id`.
    pub(crate) fn check(&self, id: ReplicaId, members: &mut [Member]) -> Result<(), StartError> {
        members.sort_by_key(|member| member.id);
        for (at, Member { id, address, .. }) in members.iter().enumerate() {
            let id = *id;
            let mut others = members[..at].iter();
            if id.0 == 0 || others.clone().any(|other| other.id == id) {
                return Err(StartError::Config(format!(
                    "member id {id} is zero or appears twice; each replica needs a unique, \
                     positive id"
                )));
            }
            // No peer uses the address of a sole member.
            let is_unneeded = members.len() == 1
                && (is_wildcard(address) || address.is_empty() && !self.has_hosts);
            if !(is_unneeded || self.is_usable(address))
                || others.any(|other| is_same_address(&other.address, address))
            {
                return Err(bad_address(id, address));
            }
        }
        if !members.iter().any(|member| member.id == id) {
            return Err(not_a_member(id));
        }
        Ok(())
    }

    /// Checks the addresses of the members through which a replica joins. They are not stored, so
    /// a wildcard is harmless.
    pub(crate) fn check_contacts(&self, addresses: &[String]) -> Result<(), StartError> {
        match addresses.iter().find(|address| self.has_hosts && !is_host_and_port(address)) {
            Some(address) => Err(StartError::Config(format!(
                "`join` has an invalid address {address:?}; use the host:port of a member"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn is_usable(&self, address: &str) -> bool {
        is_valid_address(address) && (!self.has_hosts || is_tcp_address(address))
    }

    /// Marks the witnesses among the initial members, and checks the role of replica `id`.
    pub(crate) fn mark_witnesses(
        &self,
        id: ReplicaId,
        starts_as_witness: bool,
        members: &mut [Member],
    ) -> Result<(), StartError> {
        for &id in &self.witnesses {
            let witness = members.iter_mut().find(|member| member.id == id);
            witness.ok_or_else(|| not_a_member(id))?.witness = true;
        }
        if members.iter().all(|member| member.witness) {
            return Err(StartError::Config(
                "all members are witnesses, so none can become leader; leave at least one, \
                 preferably two, out of `Config::witnesses`"
                    .into(),
            ));
        }
        let is_witness = self.witnesses.contains(&id);
        if is_witness != starts_as_witness {
            return Err(StartError::RoleMismatch { id, is_witness });
        }
        Ok(())
    }
}

fn not_a_member(id: ReplicaId) -> StartError {
    StartError::Config(format!(
        "replica {id} is not among the members; use `join` for an existing cluster, or add it to \
         the `members` of a new one"
    ))
}

pub(crate) fn bad_address(id: ReplicaId, address: &str) -> StartError {
    StartError::Config(format!(
        "member {id} has an invalid address {address:?}; use one that no other member has, which \
         is a host:port for TCP, and not a wildcard"
    ))
}

/// Converts pairs of an id and an address to voters.
pub(crate) fn to_members<I: Into<ReplicaId>, A: ToString>(
    pairs: impl IntoIterator<Item = (I, A)>,
) -> Vec<Member> {
    let to_member = |(id, address): (I, A)| Member::voter(id, address.to_string());
    pairs.into_iter().map(to_member).collect()
}
