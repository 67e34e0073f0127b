//! How commands get into the log. A follower forwards them to the leader (thesis, section 6.2).
//!
//! Each proposal has a number, and its entry carries that number. So the replica that has proposed finds the outcome in the log,
//! whatever becomes of the leader (safety rule 9 in `ARCHITECTURE.md`). It relies on this:
//!
//! - Only the leader of the term in which a proposal was made appends it. A [`Forward`] of an earlier term is dropped, like any
//!   other message.
//! - The leader takes only rising numbers from each process. So it appends no proposal twice, and none that it has refused.
//! - The leader appends a proposal only after the one that it is to follow. So a lost message doesn't change the order.

use alloc::vec::Vec;

use crate::leader::Leader;
use crate::message::{Body, Forward};
use crate::raft::{Common, Raft, ServerState};
use crate::{Change, ChangeError, Codec, EntryKind, Proposal, Refusal, ReplicaId, codec_struct};

/// Returns the prefix of a proposal's number: its upper half. Each process draws a prefix at random, and counts in the lower half.
pub fn prefix_of(number: u64) -> u32 {
    (number >> 32) as u32
}

/// A leader's knowledge of the numbers with one prefix, in its own term.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Prefix {
    /// The replica and the process that has used the prefix first.
    owner: (ReplicaId, u64),
    /// The greatest number that was appended or refused.
    seen: u64,
    /// The greatest number that was appended.
    appended: u64,
}

codec_struct! {
    Prefix { owner, seen, appended }
}

impl Raft {
    /// Appends a proposal to the log if this replica leads, or forwards it to the leader.
    pub(crate) fn propose(&mut self, number: u64, proposal: Proposal) {
        let common = &mut self.common;
        // A witness is a voter without a state machine, so it could not answer a command.
        let outcome = if common.config.witness && proposal.kind != EntryKind::Membership {
            Err(Refusal::Witness)
        } else if let ServerState::Leader(leader) = &mut self.state {
            let owner = (common.config.id, common.process);
            leader.take_proposal(common, owner, number, proposal)
        } else if let Some(leader) = common.leader {
            let forward = Forward {
                process: common.process,
                number,
                proposal,
            };
            return common.send(leader, Body::Forward(forward));
        } else {
            Err(Refusal::NoLeader)
        };
        if let Err(refusal) = outcome {
            common.out.refused.push((number, refusal));
        }
    }
}

impl Leader {
    /// Appends a forwarded proposal. Only a refusal gets a reply: the follower finds the entry in its own log.
    pub(crate) fn handle_forward(
        &mut self,
        common: &mut Common,
        from: ReplicaId,
        forward: Forward,
    ) {
        if !self.progress.contains_key(&from) {
            return;
        }
        let Forward {
            process,
            number,
            proposal,
        } = forward;
        if let Err(refusal) = self.take_proposal(common, (from, process), number, proposal) {
            common.send(from, Body::ForwardRefused(number, refusal));
        } else if let Some(progress) = self.progress.get_mut(&from) {
            progress.awaited_commit = common.log.last().index;
        }
    }

    /// Appends a proposal if it is its turn. A proposal that comes late or for the second time is dropped.
    fn take_proposal(
        &mut self,
        common: &mut Common,
        owner: (ReplicaId, u64),
        number: u64,
        proposal: Proposal,
    ) -> Result<(), Refusal> {
        let prefix = self.prefixes.entry(prefix_of(number));
        let prefix = prefix.or_insert(Prefix {
            owner,
            seen: 0,
            appended: 0,
        });
        if prefix.owner != owner {
            return Err(Refusal::PrefixInUse);
        }
        if number <= prefix.seen {
            return Ok(());
        }
        prefix.seen = number;
        if prefix.appended < proposal.after {
            return Err(Refusal::Gap(prefix.appended));
        }
        self.append_proposal(common, number, proposal)?;
        let prefix = self.prefixes.entry(prefix_of(number));
        prefix.and_modify(|prefix| prefix.appended = number);
        Ok(())
    }

    /// Appends a proposal to the log, or returns why it can't.
    fn append_proposal(
        &mut self,
        common: &mut Common,
        number: u64,
        proposal: Proposal,
    ) -> Result<(), Refusal> {
        if !common.has_disk_space && !self.has_voter_able_to_lead(common) {
            return Err(Refusal::DiskFull);
        }
        // A witness, a learner or a replica with a full disk leads only to hand over.
        if self.transfer.is_some() || !common.is_able_to_lead() {
            return Err(Refusal::Transferring);
        }
        if self.uncommitted_bytes >= common.config.uncommitted_bytes_max {
            return Err(Refusal::Busy);
        }
        let version = common.log.membership().version;
        if proposal.members_version.is_some_and(|required| required != version) {
            return Err(Refusal::OtherVersion(version));
        }
        if proposal.kind != EntryKind::Membership {
            self.append(common, number, proposal);
            return Ok(());
        }
        let changes = Vec::<Change>::from_bytes(proposal.payload);
        let changes = changes.or(Err(Refusal::Change(ChangeError::Unreadable)))?;
        self.change_membership(common, number, &changes)
    }
}
