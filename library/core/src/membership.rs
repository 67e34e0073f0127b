//! Queries and changes of a [`Membership`]. The protocol is in `thesis/membership`.

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::join::is_wildcard;
use crate::types::PLAUSIBLE_MAX;
use crate::{
    Change, ChangeError, Codec, Entry, EntryKind, Member, MemberId, Membership, Replacement,
    ReplicaId, Role,
};

impl Membership {
    /// Returns the membership of a new cluster with the given initial members.
    pub fn initial(members: impl IntoIterator<Item = Member>) -> Self {
        let mut members: Vec<Member> = members.into_iter().collect();
        members.sort_by_key(|member| member.id);
        Self { version: 1, members, ..Self::default() }
    }

    /// Returns the membership of a new cluster whose voters and their data directories are known
    /// in advance. The address of each member is its replica id.
    pub fn of_voters(ids: impl IntoIterator<Item = MemberId>) -> Self {
        Self::initial(ids.into_iter().map(|id| Member {
            directory_id: Some(id.directory_id),
            ..Member::voter(id.replica, id.replica.to_string())
        }))
    }

    /// Returns the member with this id.
    pub fn member(&self, id: ReplicaId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the [state machine version](Self::state_machine_version), or zero if it has none.
    pub fn version_of_state_machine(&self) -> u32 {
        self.state_machine_version.unwrap_or(0)
    }

    /// Returns whether `id` is a voter in its current or next role.
    pub fn is_voter(&self, id: ReplicaId) -> bool {
        self.voters().any(|voter| voter == id)
    }

    /// Returns all members that are voters in their current or next role.
    pub fn voters(&self) -> impl Iterator<Item = ReplicaId> {
        let votes = |member: &&Member| [member.role, member.next_role].contains(&Some(Role::Voter));
        self.members.iter().filter(votes).map(|member| member.id)
    }

    /// Returns the ids of all data directories that receive the log.
    pub fn ids(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().flat_map(Member::directories)
    }

    /// Returns whether this data directory receives the log.
    pub fn contains(&self, id: MemberId) -> bool {
        self.ids().any(|other| other == id)
    }

    /// Returns the data directories that vote before or after the change in progress.
    pub fn voting_ids(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().flat_map(|member| {
            let old = (member.role == Some(Role::Voter)).then(|| member.member_id());
            let new = (member.next_role == Some(Role::Voter)).then(|| member.next_member_id());
            old.into_iter().chain(new.filter(|new| Some(*new) != old))
        })
    }

    /// Returns whether this data directory votes before or after the change in progress.
    pub fn votes(&self, id: MemberId) -> bool {
        self.voting_ids().any(|voter| voter == id)
    }

    /// Returns whether `id` is eligible to lead: it is a voter in its current or next role, and not
    /// a witness.
    pub fn may_lead(&self, id: MemberId) -> bool {
        self.votes(id) && !self.is_witness(id.replica)
    }

    /// Returns whether `id` is a witness.
    pub fn is_witness(&self, id: ReplicaId) -> bool {
        self.member(id).is_some_and(|member| member.witness)
    }

    /// Returns whether this is a joint configuration, in which decisions need majorities of both
    /// the old and the new voters.
    pub fn is_joint(&self) -> bool {
        self.members.iter().any(|member| {
            member.role != member.next_role || member.member_id() != member.next_member_id()
        })
    }

    /// Returns the membership that results from `changes`. It is a joint configuration if the set
    /// of voters changes.
    ///
    /// # Errors
    ///
    /// Fails if a change is invalid, or if no voter that is eligible to lead would remain.
    pub fn with_changes(&self, changes: &[Change]) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::InProgress);
        }
        let mut joint = self.next_version();
        for change in changes {
            joint.change(change)?;
        }
        joint.check_addresses(changes)?;
        joint.members.sort_by_key(|member| member.id);
        let stable = joint.clone().with_next_roles();
        if !stable.voting_ids().any(|id| stable.may_lead(id)) {
            return Err(ChangeError::NoVoters);
        }
        let mut witnesses = joint.members.iter().filter(|member| member.witness);
        if let Some(witness) = witnesses.find(|witness| witness.priority > 0) {
            return Err(ChangeError::Witness(witness.id));
        }
        Ok(self.step_toward(joint))
    }

    /// Returns `joint`, or its result if the voters do not change.
    pub(crate) fn step_toward(&self, joint: Self) -> Self {
        let stable = joint.clone().with_next_roles();
        let has_same_voters = stable.voting_ids().eq(self.voting_ids());
        if has_same_voters { stable } else { joint }
    }

    fn change(&mut self, change: &Change) -> Result<(), ChangeError> {
        match change {
            Change::Add(member) => self.add(member)?,
            Change::Remove(id) => self.member_mut(*id)?.next_role = None,
            Change::SetRole(id, role) => {
                let member = self.member_mut(*id)?;
                member.next_role = Some(*role);
                member.promote_when_caught_up = false;
                member.replaces = None;
            }
            Change::SetAddress(id, address) => {
                self.member_mut(*id)?.address.clone_from(address);
            }
            Change::SetPriority(id, priority) => self.member_mut(*id)?.priority = *priority,
            Change::SetMetadata(id, data) => self.member_mut(*id)?.metadata.clone_from(data),
            Change::SetAdminPort(id, port) => self.member_mut(*id)?.admin_port = Some(*port),
            Change::Claim(id) => self.member_mut(id.replica)?.claim(id.directory_id),
            Change::SetTiming(timing) => {
                timing.check().map_err(|_| ChangeError::Timing(*timing))?;
                self.timing = Some(*timing);
            }
            Change::SetSettings(id, address, token_hash, settings_hash) => {
                self.member_mut(*id)?.address.clone_from(address);
                (self.token_hash, self.settings_hash) = (*token_hash, *settings_hash);
            }
            Change::RaiseMinRelease(release) => {
                self.min_release = self.min_release.max(Some(*release));
            }
            Change::RaiseVersion(version) => {
                self.state_machine_version = self.state_machine_version.max(Some(*version));
            }
            Change::Delete => self.is_deleted = Some(true),
        }
        Ok(())
    }

    /// Adds the member as a learner, so that it can catch up before it votes (thesis §4.2.1).
    fn add(&mut self, member: &Member) -> Result<(), ChangeError> {
        if self.member(member.id).is_some() {
            return Err(ChangeError::AlreadyMember(member.id));
        }
        if let Some(replaced) = member.replaces {
            // Fail if the replaced member does not exist.
            self.member_mut(replaced)?;
        }
        self.members.push(Member {
            role: None,
            next_role: Some(Role::Learner),
            promote_when_caught_up: member.role == Some(Role::Voter),
            ..member.clone()
        });
        Ok(())
    }

    /// Checks for duplicate and wildcard addresses. This runs after all changes are applied, so
    /// that two members can swap addresses. A replacement may use the replaced member's address.
    fn check_addresses(&self, changes: &[Change]) -> Result<(), ChangeError> {
        for change in changes {
            let (id, replaced, address) = match change {
                Change::Add(member) => (member.id, member.replaces, &member.address),
                Change::SetAddress(id, address) => (*id, None, address),
                _ => continue,
            };
            let mut others = self.members.iter().filter(|other| {
                other.id != id && Some(other.id) != replaced && other.next_role.is_some()
            });
            if let Some(other) = others.find(|other| other.address == *address) {
                return Err(ChangeError::AddressInUse(address.clone(), other.id));
            }
            if let Some(other) = self.members.iter().find(|other| is_wildcard(&other.address))
                && self.members.len() > 1
            {
                return Err(ChangeError::WildcardAddress(other.id));
            }
        }
        Ok(())
    }

    fn member_mut(&mut self, id: ReplicaId) -> Result<&mut Member, ChangeError> {
        let member = self.members.iter_mut().find(|member| member.id == id);
        member.ok_or(ChangeError::MemberNotFound(id))
    }

    /// Returns the changes that promote `learner` and remove the member that it replaces. If other
    /// learners were added to replace the same member, they are not promoted.
    pub fn promotion(&self, learner: ReplicaId) -> Vec<Change> {
        let replaced = self.member(learner).and_then(|member| member.replaces);
        let mut changes = alloc::vec![Change::SetRole(learner, Role::Voter)];
        if let Some(replaced) = replaced {
            for other in &self.members {
                if other.id != learner && other.replaces == Some(replaced) {
                    changes.push(Change::SetRole(other.id, Role::Learner));
                }
            }
            changes.push(Change::Remove(replaced));
        }
        changes
    }

    /// Returns the membership that follows a joint configuration (C_new in the paper).
    pub fn leave_joint(&self) -> Self {
        self.next_version().with_next_roles()
    }

    fn with_next_roles(mut self) -> Self {
        self.members.retain(|member| member.next_role.is_some());
        let ids: Vec<ReplicaId> = self.members.iter().map(|member| member.id).collect();
        for member in &mut self.members {
            member.role = member.next_role;
            if let Some(new) = member.replacement.take_if(|new| new.is_promoted) {
                member.directory_id = Some(new.directory_id);
            }
            // Clear references to removed members, because a new member may later reuse the same
            // id.
            member.replaces.take_if(|replaced| !ids.contains(replaced));
        }
        self
    }

    pub(crate) fn next_version(&self) -> Self {
        let mut next = self.clone();
        next.version += 1;
        next
    }

    /// Returns whether a correct leader could have created this membership.
    pub(crate) fn is_plausible(&self) -> bool {
        self.version < PLAUSIBLE_MAX
            && self.timing.is_none_or(|timing| timing.check_consistency().is_ok())
    }
}

impl Member {
    /// Gives this member's id to a data directory. An earlier replacement is dropped.
    fn claim(&mut self, directory_id: u64) {
        if *self.directory_id.get_or_insert(directory_id) != directory_id {
            self.replacement = Some(Replacement { directory_id, is_promoted: false });
        }
    }
}

impl Entry {
    /// Returns the membership in this entry, or `None` if the entry is of another kind or its
    /// payload is invalid.
    pub fn membership(&self) -> Option<Membership> {
        let (membership, _) = self.split_payload()?;
        Some(membership).filter(Membership::is_plausible)
    }

    /// Returns the state to which the log's commands apply. It follows the membership in the first
    /// entry, if the first leader [had one](crate::Config::initial_state).
    pub fn initial_state(&self) -> Option<Bytes> {
        let (_, state) = self.split_payload()?;
        (!state.is_empty()).then_some(state)
    }

    fn split_payload(&self) -> Option<(Membership, Bytes)> {
        if self.kind != EntryKind::Membership {
            return None;
        }
        let mut rest = self.payload.clone();
        let membership = Codec::decode(&mut rest).ok()?;
        (rest.is_empty() || self.position.index == 1).then_some((membership, rest))
    }
}
