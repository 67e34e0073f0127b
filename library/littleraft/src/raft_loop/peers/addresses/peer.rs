//! The candidate addresses of one replica.

use std::sync::Arc;
use std::time::Duration;

use littleraft_core::Instant;

/// An address at which a replica may listen.
#[derive(Debug)]
pub(super) struct CandidateAddress {
    pub(super) address: Arc<str>,
    state: State,
    /// The time of the first ping since the last reply.
    waiting_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Untested,
    Confirmed,
    Failed,
}

impl CandidateAddress {
    fn new(address: &str) -> Self {
        Self { address: address.into(), state: State::Untested, waiting_since: None }
    }

    fn is_confirmed(&self) -> bool {
        self.state == State::Confirmed
    }
}

/// The candidate addresses of a replica, in order of preference. They are distinct, and at least
/// one of them exists.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The address in the membership, if the replica is a member.
    recorded: Option<CandidateAddress>,
    /// An address that the replica or another member has reported.
    reported: Option<CandidateAddress>,
    /// The previously recorded address. The replica may not have moved yet, or the new address may
    /// be wrong, and correcting it requires a quorum.
    former: Option<CandidateAddress>,
    /// The address of the replica's last reply.
    last_confirmed: Option<Arc<str>>,
    /// The time of the replica's last ping.
    pub(super) last_contact: Option<Instant>,
    /// Whether it was caught up at that time.
    pub(super) is_caught_up: bool,
}

impl Peer {
    pub(super) fn recorded(&self) -> Option<&str> {
        Some(&self.recorded.as_ref()?.address)
    }

    /// Returns whether the recorded address has failed, or the replica may be at another one.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.candidates().count() > 1 || self.candidates().any(|only| only.state == State::Failed)
    }

    /// Returns the best address at which the replica responds.
    pub(super) fn confirmed(&self) -> Option<&Arc<str>> {
        self.candidates()
            .find(|candidate| candidate.is_confirmed())
            .map(|candidate| &candidate.address)
    }

    /// Returns the address to send messages to. If all have failed, that is the one that last
    /// worked, because a single lost ping or a full queue makes an address fail.
    pub(super) fn route(&self) -> Option<&Arc<str>> {
        let preferred = self.candidates().next()?;
        let last = self.last_confirmed.as_ref().filter(|_| preferred.state == State::Failed);
        self.confirmed().or(last).or(Some(&preferred.address))
    }

    /// Stores the address from the membership.
    pub(super) fn record(&mut self, address: &str) {
        if self.recorded() == Some(address) {
            return;
        }
        let is_same = |candidate: &mut CandidateAddress| *candidate.address == *address;
        let known = self.reported.take_if(is_same);
        let known = known.or(self.former.take_if(is_same));
        let candidate = known.unwrap_or_else(|| CandidateAddress::new(address));
        if let Some(former) = self.recorded.replace(candidate) {
            self.former = Some(former);
        }
    }

    /// Keeps only the current route, over which a removed member learns of its removal.
    pub(super) fn remove_from_members(&mut self) {
        self.reported = self.route().map(|address| CandidateAddress::new(address));
        self.recorded = None;
        self.former = None;
        self.last_confirmed = None;
    }

    /// Stores a reported address, unless the previous one still works. Returns whether it is new.
    pub(super) fn report(&mut self, address: &str) -> bool {
        let is_known = self.candidates().any(|candidate| *candidate.address == *address);
        let is_new =
            !is_known && !self.reported.as_ref().is_some_and(CandidateAddress::is_confirmed);
        if is_new {
            self.reported = Some(CandidateAddress::new(address));
        }
        is_new
    }

    /// Records that the replica has responded at `address`.
    pub(super) fn confirm(&mut self, address: &str) {
        if let Some(candidate) = self.candidate(address) {
            candidate.state = State::Confirmed;
            candidate.waiting_since = None;
            self.last_confirmed = Some(candidate.address.clone());
        }
        // The other candidates are no longer tested, so their state would become outdated.
        if self.recorded() == Some(address) {
            self.reported = None;
            self.former = None;
        }
    }

    /// Records that the replica is not at `address`. Returns whether the state has changed.
    pub(super) fn fail(&mut self, address: &str) -> bool {
        let Some(candidate) = self.candidate(address) else {
            return false;
        };
        let has_changed = candidate.state != State::Failed;
        candidate.state = State::Failed;
        has_changed
    }

    /// Returns the addresses to ping now. An address is tested only after all preferred ones have
    /// failed, so a copy of a data directory receives no messages while the original responds.
    pub(super) fn begin_round(&mut self, now: Instant, timeout: Duration) -> Vec<Arc<str>> {
        let mut targets = Vec::new();
        let mut needs_another = true;
        for candidate in self.candidates_mut() {
            if needs_another || candidate.is_confirmed() {
                if now - *candidate.waiting_since.get_or_insert(now) >= timeout {
                    candidate.state = State::Failed;
                }
                needs_another &= candidate.state == State::Failed;
                targets.push(candidate.address.clone());
            }
        }
        targets
    }

    fn candidate(&mut self, address: &str) -> Option<&mut CandidateAddress> {
        self.candidates_mut().find(|candidate| *candidate.address == *address)
    }

    fn candidates(&self) -> impl Iterator<Item = &CandidateAddress> {
        let all = [&self.recorded, &self.reported, &self.former];
        all.into_iter().flatten()
    }

    fn candidates_mut(&mut self) -> impl Iterator<Item = &mut CandidateAddress> {
        let all = [&mut self.recorded, &mut self.reported, &mut self.former];
        all.into_iter().flatten()
    }
}
