//! When the leader has the replicas compare digests of their state machines.

use bytes::Bytes;
use little_raft_core::{Codec, EntryKind, Now};

use super::{Engine, after};
use crate::engine::machine::digests::DigestCommand;
use crate::state_machine::StateMachine;

/// How long after a member has come back its state is compared, in nanoseconds. So one comparison serves several members.
const COMPARE_AFTER: u64 = 500_000_000;

impl<M: StateMachine> Engine<M> {
    pub(super) fn schedule_digest(&mut self, now: Now) {
        let leads = self.leader == Some(self.raft.config().id);
        self.digest_at = match leads && self.has_digests {
            true => after(now, self.config.digest_interval),
            false => u64::MAX,
        };
    }

    /// A member may come back with another state than it had, from a copy of its data directory.
    pub(super) fn compare_soon(&mut self, now: Now) {
        if self.has_digests {
            self.has_member_back = true;
            let soon = now.monotonic.saturating_add(COMPARE_AFTER);
            self.digest_at = self.digest_at.min(soon);
        }
    }

    /// Proposes it, and waits for nothing: a lost one is replaced by the next, about another index.
    pub(super) fn propose_digest(&mut self, now: Now, command: DigestCommand) {
        self.propose_unheard(now, EntryKind::Digest, command.to_bytes());
    }

    /// Proposes an entry of the library's own. Nobody waits for its outcome.
    pub(super) fn propose_unheard(&mut self, now: Now, kind: EntryKind, payload: Bytes) {
        let sum = crc32c::crc32c(&payload);
        let proposal = little_raft_core::Proposal::new(kind, sum, payload);
        let ticket = self.proposals.next_ticket();
        let input = little_raft_core::Input::Propose { ticket, proposal };
        self.raft.step(now, input);
    }
}
