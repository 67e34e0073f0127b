//! Proposals. The leader appends them to the log, and followers forward them to the leader (thesis
//! §6.2).
//!
//! Each proposal has a number that is stored in its entry, so the proposing replica can determine
//! the outcome from the log even if the leader fails. This relies on three rules:
//!
//! - A proposal can only be appended by the leader of the term in which it was made. A [`Forward`]
//!   from an earlier term is dropped like any other stale message.
//! - The leader accepts only increasing numbers from each process, so it never appends a proposal
//!   twice or after rejecting it.
//! - The leader appends a proposal only after its predecessor, so a lost message cannot reorder
//!   proposals.

use alloc::vec::Vec;

use crate::leader::Leader;
use crate::message::{Body, Forward};
use crate::raft::{Common, Raft, ServerState};
use crate::{Change, ChangeError, Codec, EntryKind, MemberId, Proposal, Rejection};

/// Returns the prefix of a proposal number, which is its upper 32 bits. Each process picks a random
/// prefix and uses the lower 32 bits as a counter.
pub fn prefix_of(number: u64) -> u32 {
    (number >> 32) as u32
}

/// The leader's state for one proposal number prefix in the current term.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Prefix {
    /// The replica and process that used the prefix first.
    owner: (MemberId, u64),
    /// The highest number that was appended or rejected.
    seen: u64,
    /// The highest number that was appended.
    appended: u64,
}

impl Raft {
    /// Appends a proposal to the log if this replica is the leader, and forwards it to the leader
    /// otherwise.
    pub(crate) fn propose(&mut self, number: u64, proposal: Proposal) {
        let common = &mut self.common;
        // A witness has no state machine, so it cannot return the result of a command.
        let outcome = if common.config.witness && proposal.kind != EntryKind::Membership {
            Err(Rejection::Witness)
        } else if let ServerState::Leader(leader) = &mut self.state {
            let owner = (common.config.id, common.config.process);
            leader.accept_proposal(common, owner, number, proposal)
        } else if let Some(leader) = common.leader {
            let forward = Forward { number, proposal };
            return common.send(leader, Body::Forward(forward));
        } else {
            Err(Rejection::NoLeader)
        };
        if let Err(rejection) = outcome {
            common.out.rejected.push((number, rejection));
        }
    }
}

impl Leader {
    /// Appends a forwarded proposal. The leader replies only on rejection, because the follower
    /// finds an accepted proposal in its own log.
    pub(crate) fn handle_forward(
        &mut self,
        common: &mut Common,
        from: MemberId,
        process: u64,
        Forward { number, proposal }: Forward,
    ) {
        if !self.progress.contains_key(&from) {
            return;
        }
        if let Err(rejection) = self.accept_proposal(common, (from, process), number, proposal) {
            common.send(from, Body::ForwardRejected(number, rejection));
        } else if let Some(progress) = self.progress.get_mut(&from) {
            progress.awaited_commit = common.log.last().index;
        }
    }

    /// Appends a proposal if it is next in order. Late and duplicate proposals are dropped.
    fn accept_proposal(
        &mut self,
        common: &mut Common,
        owner: (MemberId, u64),
        number: u64,
        proposal: Proposal,
    ) -> Result<(), Rejection> {
        let prefix = self.prefixes.entry(prefix_of(number));
        let prefix = prefix.or_insert(Prefix {
            owner,
            seen: 0,
            appended: 0,
        });
        if prefix.owner != owner {
            return Err(Rejection::PrefixInUse);
        }
        if number <= prefix.seen {
            return Ok(());
        }
        prefix.seen = number;
        if prefix.appended < proposal.after {
            return Err(Rejection::Gap(prefix.appended));
        }
        self.append_proposal(common, number, proposal)?;
        let prefix = self.prefixes.entry(prefix_of(number));
        prefix.and_modify(|prefix| prefix.appended = number);
        Ok(())
    }

    /// Appends a proposal to the log, or returns the reason for rejecting it.
    fn append_proposal(
        &mut self,
        common: &mut Common,
        number: u64,
        proposal: Proposal,
    ) -> Result<(), Rejection> {
        if !common.has_disk_space && !self.has_eligible_voter(common) {
            return Err(Rejection::DiskFull);
        }
        if common.is_apply_paused && !self.has_eligible_voter(common) {
            return Err(Rejection::ApplyPaused);
        }
        // If a witness, a learner or a replica with a full disk is elected, it transfers leadership
        // as soon as it can, so it does not accept proposals.
        if self.transfer.is_some() || !common.is_eligible_to_lead() {
            return Err(Rejection::Transferring);
        }
        if self.uncommitted_bytes >= common.config.max_uncommitted_bytes {
            return Err(Rejection::Busy);
        }
        let version = common.log.membership().version;
        if proposal
            .members_version
            .is_some_and(|required| required != version)
        {
            return Err(Rejection::VersionMismatch(version));
        }
        if proposal.kind != EntryKind::Membership {
            self.append(common, number, proposal);
            return Ok(());
        }
        let changes = Vec::<Change>::from_bytes(proposal.payload);
        let changes = changes.or(Err(Rejection::Change(ChangeError::Unreadable)))?;
        self.change_membership(common, number, &changes)
    }
}
