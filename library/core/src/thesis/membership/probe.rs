//! The admission of a change of voters.
//!
//! A membership takes effect when it is appended, and cannot be undone without its own quorum. The
//! new voters must therefore first show that they can commit: the leader appends a no-op, the
//! *probe*, and rejects the change until a quorum of them has persisted it. Replies to heartbeats
//! are not enough, because a replica with a full or stalled disk still sends them.
//!
//! A member counts as caught up for up to an election timeout after it fails, so each member that
//! gains a vote must persist the probe too.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use core::time::Duration;

use crate::extensions::witness;
use crate::figure2::leader::{Leader, member_value};
use crate::figure2::server::Server;
use crate::thesis::catch_up::has_caught_up;
use crate::{ChangeError, Index, Instant, MemberId, Membership, Proposal, ProposalNumber};

/// The probes of requested changes, by their new voters.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Probes(pub(in crate::thesis) BTreeMap<Vec<MemberId>, Probe>);

/// The probe that all attempts at one change share.
///
/// It fails after an election timeout without progress. If its request is abandoned, it expires
/// after a second one, so that it cannot admit a later request.
#[derive(Clone, Copy, Debug, Hash)]
pub(in crate::thesis) struct Probe {
    index: Index,
    /// When the probe was appended, or when a voter that it waits for last made progress.
    pub(in crate::thesis) progress_at: Instant,
}

impl Leader {
    /// Checks that the voters of `next` can commit entries, and appends a probe if there is none.
    pub(crate) fn admit_voters(
        &mut self,
        server: &mut Server,
        next: &Membership,
    ) -> Result<(), ChangeError> {
        let now = server.now;
        let responsive = self.peers.values().filter(|peer| peer.link.is_in_contact(server));
        let timeout = responsive
            .map(|peer| peer.link.timeout(server))
            .fold(server.election_timeout(), Duration::max);
        self.probes.0.retain(|_, probe| now < probe.progress_at + 2 * timeout);
        let voters: Vec<MemberId> = next.voting_ids().collect();
        // A new voter must have replicated the entry that added it to the cluster. Without that
        // entry, the voter would never start an election, even if no other replica were eligible to
        // lead.
        self.check_new_voters(server, next, server.log.membership_index())?;

        // From here on, any result except `Unconfirmed` ends the request, and its probe with it.
        let probe = self.probes.0.remove(&voters);
        let is_in_contact = |id| id == server.config.id || self.lag(server, id).is_some();
        check_quorum(next, is_in_contact)?;
        witness::check_successor(server, &self.peers, next, Index::ZERO)?;
        let mut probe = probe.unwrap_or_else(|| self.append_probe(server));
        let Err(error) = self.check_probe(server, next, probe) else {
            return Ok(());
        };
        let peers = voters.iter().filter_map(|id| self.peers.get(id));
        let lagging = peers.filter(|peer| peer.match_index < probe.index);
        probe.progress_at = lagging
            .map(|peer| peer.link.progress_at().max(peer.link.assumed_progress_at()))
            .fold(probe.progress_at, Instant::max);
        if now >= probe.progress_at + timeout {
            return Err(error);
        }
        self.probes.0.insert(voters, probe);
        Err(ChangeError::Unconfirmed)
    }

    /// Retries automatic promotions as soon as a follower has persisted a probe, which leaves less
    /// time for a fault than waiting for the next heartbeat.
    pub(crate) fn continue_promotions(
        &mut self,
        server: &mut Server,
        matched: RangeInclusive<Index>,
    ) {
        let mut probes = self.probes.0.values();
        let has_probe = probes.any(|probe| matched.contains(&probe.index));
        if has_probe && !self.transfer.is_active() {
            self.promote_members(server);
        }
    }

    fn check_new_voters(
        &self,
        server: &Server,
        next: &Membership,
        required: Index,
    ) -> Result<(), ChangeError> {
        let mut new_voters = next.voting_ids().filter(|id| !server.membership().votes(*id));
        match new_voters.find(|id| !has_caught_up(server, &self.peers, *id, required)) {
            Some(id) => Err(ChangeError::Lagging(id.replica, self.lag(server, id))),
            None => Ok(()),
        }
    }

    fn append_probe(&mut self, server: &mut Server) -> Probe {
        self.append(server, ProposalNumber::NONE, Proposal::noop());
        Probe { index: server.log.last_index(), progress_at: server.now }
    }

    fn check_probe(
        &self,
        server: &Server,
        next: &Membership,
        probe: Probe,
    ) -> Result<(), ChangeError> {
        let durable =
            member_value(server, &self.peers, server.log.durable_index(), |peer| peer.match_index);
        check_quorum(next, |id| durable(id) >= probe.index)?;
        self.check_new_voters(server, next, probe.index)?;
        witness::check_successor(server, &self.peers, next, probe.index)
    }

    /// Returns the number of entries that a member lacks, or `None` if it is not in contact.
    fn lag(&self, server: &Server, id: MemberId) -> Option<u64> {
        let peer = self.peers.get(&id);
        let peer = peer.filter(|peer| peer.link.is_in_contact(server))?;
        Some(server.log.last_index() - peer.match_index)
    }
}

fn check_quorum(next: &Membership, holds: impl Fn(MemberId) -> bool) -> Result<(), ChangeError> {
    if next.has_quorum_of(&holds) {
        return Ok(());
    }
    let absent = next.voting_ids().filter(|id| !holds(*id));
    Err(ChangeError::NoQuorum(absent.map(|id| id.replica).collect()))
}
