//! Cluster membership changes by joint consensus (Raft §6; thesis, chapter 4).
//!
//! ```text
//!   stable --- change of the voters ---> joint --- joint entry is committed ---> stable
//!      ^                                 (decisions need a majority of the old and of the new voters)
//!      +--- any other change
//! ```
//!
//! A new member starts as a learner, and the leader promotes it once it has caught up. If the
//! learner replaces an existing member, the existing member is removed in the same joint change.
//!
//! A membership takes effect as soon as it is appended to the log, and only one change can be in
//! progress at a time.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::leader::Leader;
use crate::progress::Progress;
use crate::raft::{Common, Raft, ServerState};
use crate::types::PLAUSIBLE_MAX;
use crate::{
    Change, ChangeError, Codec, Entry, EntryKind, Member, MemberId, Membership, Now, Proposal,
    Rejection, ReplicaId, Role,
};

impl Membership {
    /// Returns the membership of a new cluster with the given initial members.
    pub fn initial(members: impl IntoIterator<Item = Member>) -> Self {
        let mut members: Vec<Member> = members.into_iter().collect();
        members.sort_by_key(|member| member.id);
        Self {
            version: 1,
            members,
            ..Self::default()
        }
    }

    /// Returns the member with this id.
    pub fn member(&self, id: ReplicaId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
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
    #[doc(hidden)]
    pub fn ids(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().flat_map(Member::directories)
    }

    /// Returns whether this data directory receives the log.
    pub fn contains(&self, id: MemberId) -> bool {
        self.ids().any(|other| other == id)
    }

    /// Returns the data directories that vote before or after the change in progress.
    #[doc(hidden)]
    pub fn voting_ids(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().flat_map(|member| {
            let old = (member.role == Some(Role::Voter)).then(|| member.member_id());
            let new = (member.next_role == Some(Role::Voter)).then(|| member.next_member_id());
            old.into_iter().chain(new.filter(|new| Some(*new) != old))
        })
    }

    /// Returns whether this data directory votes before or after the change in progress.
    #[doc(hidden)]
    pub fn votes(&self, id: MemberId) -> bool {
        self.voting_ids().any(|voter| voter == id)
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
    #[doc(hidden)]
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
            Change::Claim(id) => self.member_mut(id.replica)?.claim(id.directory_id),
            Change::SetTiming(timing) => {
                timing.check().map_err(|_| ChangeError::Timing(*timing))?;
                self.timing = Some(*timing);
            }
        }
        Ok(())
    }

    /// Adds the member as a learner, so that it can catch up before it votes (thesis §4.2.1).
    fn add(&mut self, member: &Member) -> Result<(), ChangeError> {
        if self.member(member.id).is_some() {
            return Err(ChangeError::AlreadyMember(member.id));
        }
        if let Some(replaced) = member.replaces {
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

    /// Checks for duplicate addresses. This runs after all changes are applied, so that two members
    /// can swap addresses. A new member may use the address of the member that it replaces.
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
        }
        Ok(())
    }

    fn member_mut(&mut self, id: ReplicaId) -> Result<&mut Member, ChangeError> {
        let member = self.members.iter_mut().find(|member| member.id == id);
        member.ok_or(ChangeError::MemberNotFound(id))
    }

    /// Returns the changes that promote `learner` and remove the member that it replaces. If other
    /// learners were added to replace the same member, they are not promoted.
    #[doc(hidden)]
    pub fn promotion(&self, learner: ReplicaId) -> Vec<Change> {
        let replaced = self.member(learner).and_then(|member| member.replaces);
        let waits = |other: &&Member| {
            other.id != learner && other.replaces.is_some_and(|_| other.replaces == replaced)
        };
        let others = self.members.iter().filter(waits);
        let others = others.map(|other| Change::SetRole(other.id, Role::Learner));
        let votes = Change::SetRole(learner, Role::Voter);
        let leaves = replaced.map(Change::Remove);
        [votes].into_iter().chain(others).chain(leaves).collect()
    }

    /// Returns the membership that follows a joint configuration (C_new in the paper).
    #[doc(hidden)]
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
            && self
                .timing
                .is_none_or(|timing| timing.check_consistency().is_ok())
    }
}

impl Raft {
    /// Starts a membership change whose outcome no caller waits for, such as the addition of a
    /// joining replica. Unlike a proposal, it is accepted by a leader that is not eligible to lead.
    ///
    /// # Errors
    ///
    /// Fails if this replica is not the leader, or if the change is invalid or must be retried.
    pub fn change_membership(&mut self, now: Now, change: Change) -> Result<(), Rejection> {
        self.observe_time(now);
        match &mut self.state {
            ServerState::Leader(leader) if leader.transfer.is_none() => {
                leader.change_membership(&mut self.common, 0, &[change])
            }
            ServerState::Leader(_) => Err(Rejection::Transferring),
            _ => Err(Rejection::NoLeader),
        }
    }
}

impl Leader {
    // ANCHOR: may_change_membership
    /// Returns whether the previous membership change and at least one entry from the leader's own
    /// term are committed. The reason for the second condition is explained in Ongaro, "bug in
    /// single-server membership changes", raft-dev, 2015.
    pub(crate) fn may_change_membership(&self, common: &Common) -> bool {
        common.committed >= self.term_start.max(common.log.membership_index())
    }
    // ANCHOR_END: may_change_membership

    /// Validates `changes` and appends the resulting membership to the log.
    pub(crate) fn change_membership(
        &mut self,
        common: &mut Common,
        number: u64,
        changes: &[Change],
    ) -> Result<(), Rejection> {
        if !self.may_change_membership(common) {
            return Err(Rejection::Change(ChangeError::InProgress));
        }
        let next = common.log.membership().with_changes(changes);
        let next = next.map_err(Rejection::Change)?;
        let checked = self.check_claims(common, changes);
        checked
            .and_then(|()| self.begin_change(common, number, &next))
            .map_err(Rejection::Change)
    }

    /// Appends `next`, provided that its voters can commit.
    pub(crate) fn begin_change(
        &mut self,
        common: &mut Common,
        number: u64,
        next: &Membership,
    ) -> Result<(), ChangeError> {
        if next.is_joint() {
            self.admit_voters(common, &next.leave_joint())?;
        }
        self.append_membership(common, number, next);
        Ok(())
    }

    /// Returns whether the member is in contact and has persisted all entries up to `index`.
    pub(crate) fn has_caught_up(&self, common: &Common, id: MemberId, index: u64) -> bool {
        let peer = self.progress.get(&id);
        id == common.config.id || peer.is_some_and(|peer| peer.has_caught_up(common, index))
    }

    /// Appends a membership to the log, where it takes effect immediately.
    pub(crate) fn append_membership(
        &mut self,
        common: &mut Common,
        number: u64,
        next: &Membership,
    ) {
        let (last, now) = (common.log.last().index, common.now.monotonic);
        let payload = next.to_bytes();
        let proposal = Proposal::new(EntryKind::Membership, crc32c(&payload), payload);
        self.append(common, number, proposal);
        for id in next.ids().filter(|id| *id != common.config.id) {
            let progress = self.progress.entry(id);
            progress.or_insert_with(|| Progress::new(last, now));
        }
        self.progress.retain(|id, _| next.contains(*id));
        // With fewer voters, more entries and reads may now have a quorum.
        self.commit(common);
        self.confirm_reads(common);
    }

    // ANCHOR: continue_change
    /// Leaves the joint configuration once it is committed. This step is postponed during a
    /// leadership transfer, because the transfer target would lack the new membership entry, and
    /// replicas that have the entry would not vote for the target.
    pub(crate) fn continue_change(&mut self, common: &mut Common) {
        if self.transfer.is_some() || !self.may_change_membership(common) {
            return;
        }
        let membership = common.log.membership();
        if membership.is_joint() {
            let next = membership.leave_joint();
            self.append_membership(common, 0, &next);
        }
    }
    // ANCHOR_END: continue_change

    /// Promotes a learner or a replacement that has caught up. This method runs at every heartbeat,
    /// so a rejected change is retried at the next one. It must not block the other changes.
    pub(crate) fn promote_members(&mut self, common: &mut Common) {
        self.end_replacement(common);
        let mut promotions = self.promotions(common).into_iter();
        promotions.any(|changes| self.change_membership(common, 0, &changes).is_ok());
    }

    /// Returns the promotion changes for each learner that is awaiting promotion and has replicated
    /// all entries that the leader had at the last heartbeat.
    fn promotions(&self, common: &Common) -> Vec<Vec<Change>> {
        let membership = common.log.membership();
        let waiting = membership.members.iter().filter(|member| {
            member.promote_when_caught_up
                && self.has_caught_up(common, member.member_id(), self.last_at_heartbeat)
        });
        waiting
            .map(|learner| membership.promotion(learner.id))
            .collect()
    }
}

impl Common {
    pub(crate) fn append_entry(&mut self, entry: Entry) {
        self.append_if_membership(&entry);
        self.log.append(entry);
    }

    pub(crate) fn append_entries(&mut self, entries: Arc<[Entry]>) {
        for entry in entries.iter() {
            self.append_if_membership(entry);
        }
        self.log.append_all(entries);
    }

    // ANCHOR: append_if_membership
    /// Activates the membership in `entry`, if any. A membership takes effect when it is appended,
    /// not when it is committed (Raft §6).
    pub(crate) fn append_if_membership(&mut self, entry: &Entry) {
        if let Some(membership) = entry.membership() {
            self.log.append_membership(entry.position.index, membership);
        }
    }
    // ANCHOR_END: append_if_membership
}

impl Entry {
    /// Returns the membership in this entry, or `None` if the entry is of another kind or its
    /// payload is invalid.
    pub fn membership(&self) -> Option<Membership> {
        if self.kind != EntryKind::Membership {
            return None;
        }
        let membership = Membership::from_bytes(self.payload.clone()).ok();
        membership.filter(Membership::is_plausible)
    }
}

/// Computes a CRC-32C bit by bit, which is fast enough because memberships are rare and short.
fn crc32c(payload: &[u8]) -> u32 {
    let shift = |crc: u32| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    let step = |crc, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), |crc, _| shift(crc));
    !payload.iter().fold(!0, step)
}
