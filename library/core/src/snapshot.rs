//! Snapshot transfer, which brings a follower up to date when the entries that it needs have been
//! compacted (Raft §7 and Figure 13).
//!
//! The core does not store or send snapshot data. The leader reports which followers need a
//! snapshot ([`Raft::followers`]), and the caller sends the data. The follower checks that each
//! chunk belongs to an installable snapshot, and installs that snapshot atomically once the caller
//! has stored all chunks.

use alloc::boxed::Box;
use core::iter;

use crate::leader::Leader;
use crate::message::{Body, InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use crate::progress::{Progress, ProgressState};
use crate::raft::{Common, Raft, ServerState};
use crate::{LogId, MemberId, SnapshotMeta};

impl Raft {
    /// Passes a snapshot chunk from the leader on to the caller, if the snapshot can be installed.
    pub(crate) fn handle_install_snapshot(&mut self, from: MemberId, chunk: Box<InstallSnapshot>) {
        let is_wanted = self.common.leader == Some(from) && !self.common.config.witness;
        if is_wanted && self.may_install(&chunk.base) {
            self.common.out.chunks.push((from, chunk));
        }
    }

    /// Installs snapshot metadata on a witness, which has no state machine and so needs no snapshot
    /// data.
    pub(crate) fn handle_begin_log_after(&mut self, from: MemberId, base: SnapshotMeta) {
        let is_wanted = self.common.leader == Some(from) && self.common.config.witness;
        if !is_wanted || !self.may_install(&base) {
            return;
        }
        if self.common.log.contains(base.position) {
            // A delayed message has already delivered the entries that the snapshot covers. Keep
            // these entries, because this replica may be part of the majority that committed them.
            self.common.verify(base.position.index);
        } else {
            self.common.install_snapshot(base);
        }
    }

    /// Installs a stored snapshot, unless this replica has caught up by other means since the last
    /// chunk arrived.
    pub(crate) fn snapshot_stored(&mut self, base: SnapshotMeta) {
        let leads = matches!(self.state, ServerState::Leader(_));
        if !leads && self.may_install(&base) {
            self.common.install_snapshot(base);
        }
    }

    /// Returns whether the snapshot is valid and ahead of the commit index.
    fn may_install(&mut self, base: &SnapshotMeta) -> bool {
        let (LogId { index, term }, common) = (base.position, &self.common);
        if !base.is_plausible() || term > common.term {
            return false;
        }
        // If the last committed entry matches, so do all earlier entries (Log Matching, Raft §5.3).
        let at_committed = base.position_at(common.committed);
        let mut covered = iter::once(base.position).chain(at_committed);
        if let Some(at) = covered.find(|at| common.contradicts(*at)) {
            self.diverge(at);
            return false;
        }
        // Accepting a newer snapshot would overwrite the file of a snapshot that is still being
        // installed.
        let is_installing = common.log.applied < common.log.base().index;
        index > common.committed && !is_installing
    }
}

impl Common {
    /// Installs a durable snapshot. The log, the membership and the commit index advance together.
    ///
    /// The state machine then loads the snapshot; see [`Outputs::install`](crate::Outputs).
    fn install_snapshot(&mut self, base: SnapshotMeta) {
        let index = base.position.index;
        self.committed = index;
        // The leader has all committed entries, so the logs match up to the snapshot index.
        // `acknowledge` sends the reply once the snapshot metadata is synced.
        self.follower.verified = self.follower.verified.max(index);
        self.begin_log_after(base.clone());
        self.disk.save_hard_state();
        if !self.config.witness {
            self.applying.push_back(index);
            self.out.install = Some(base);
        }
    }

    /// Discards the entries up to `index`, which a local snapshot covers. Replies do not wait for
    /// this write, because applied entries are already durable.
    pub(crate) fn compact(&mut self, index: u64) {
        if index > self.log.base().index && index <= self.log.applied {
            self.begin_log_after(self.log.base_at(index));
        }
    }
}

impl Leader {
    /// Counts a stored chunk as progress, and passes the reply on to the caller.
    pub(crate) fn handle_snapshot_reply(
        &mut self,
        common: &mut Common,
        from: MemberId,
        reply: InstallSnapshotReply,
    ) {
        let peer = self
            .progress
            .get_mut(&from)
            .filter(|peer| peer.needs_snapshot(common).is_some());
        if let (Some(peer), SnapshotOutcome::Stored(bytes)) = (peer, reply.outcome) {
            if peer.snapshot_bytes.replace(bytes) < Some(bytes) {
                peer.update_transfer(common.now.monotonic, InstallSnapshot::DATA_BYTES_MAX);
            }
        }
        common.out.snapshot_replies.push((from, reply));
    }
}

impl Progress {
    /// Falls back to a snapshot, because the entries up to `index` are compacted or unreadable.
    pub(crate) fn skip_entries(&mut self, common: &mut Common, to: MemberId, index: u64) {
        if !common.log.membership().is_witness(to.replica) {
            return self.become_snapshot(index);
        }
        if index <= common.log.applied {
            let base = common.log.base_at(index);
            common.send(to, Body::BeginLogAfter(base.into()));
        }
        // If the message is lost, the reply to the next heartbeat triggers a retry.
        self.become_paused();
    }

    /// Returns the minimum index of the snapshot that this follower needs, if it needs one and the
    /// leader can provide it.
    pub(crate) fn needs_snapshot(&self, common: &Common) -> Option<u64> {
        let ProgressState::Snapshot(index) = self.state else {
            return None;
        };
        let index = index.max(common.log.base().index);
        (index <= common.log.applied && !common.config.witness).then_some(index)
    }
}
