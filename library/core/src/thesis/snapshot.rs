//! Snapshot transfer, which brings a follower up to date when the entries that it needs have been
//! compacted (Raft §7 and Figure 13).
//!
//! The core does not store or send snapshot data. The leader reports which followers need a
//! snapshot ([`Raft::followers`]), and the caller sends the data. The follower checks that each
//! chunk belongs to an installable snapshot, and installs that snapshot atomically once the caller
//! has stored all chunks.

use alloc::boxed::Box;

use crate::figure2::leader::Leader;
use crate::figure2::server::Server;
use crate::message::{InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use crate::{Index, MemberId, Raft, SnapshotMeta};

impl Raft {
    /// Passes a snapshot chunk from the leader on to the caller, if the snapshot can be installed.
    pub(crate) fn handle_install_snapshot(&mut self, from: MemberId, chunk: Box<InstallSnapshot>) {
        let is_expected = self.server.leader == Some(from) && !self.server.config.witness;
        if is_expected && self.may_install(&chunk.base) {
            self.server.out.chunks.push((from, chunk));
        }
    }

    /// Installs snapshot metadata on a witness, which has no state machine and so needs no snapshot
    /// data.
    pub(crate) fn handle_begin_log_after(&mut self, from: MemberId, base: SnapshotMeta) {
        let is_expected = self.server.leader == Some(from) && self.server.config.witness;
        if !is_expected || !self.may_install(&base) {
            return;
        }
        if self.server.log.contains(base.position) {
            // A delayed message has already delivered the entries that the snapshot covers. Keep
            // these entries, because this replica may be part of the majority that committed them.
            let follower = &mut self.follower;
            let index = base.position.index();
            follower.verify(index);
            follower.update_commit_index(&mut self.server, index);
            follower.schedule_reply();
        } else {
            self.install_snapshot(base);
        }
    }

    /// Installs a stored snapshot, unless this replica has caught up by other means since the last
    /// chunk arrived.
    pub(crate) fn handle_snapshot_stored(&mut self, base: SnapshotMeta) {
        if !self.is_leader() && self.may_install(&base) {
            self.install_snapshot(base);
        }
    }

    /// Returns whether the snapshot is valid and ahead of the commit index.
    fn may_install(&mut self, base: &SnapshotMeta) -> bool {
        let server = &mut self.server;
        if !base.is_plausible() || base.position.term() > server.current_term {
            return false;
        }
        if !self.lost_data.accept_snapshot(server, base) {
            self.become_follower(self.server.current_term, None);
            return false;
        }
        // Accepting a newer snapshot would overwrite the file of a snapshot that is still being
        // installed.
        let is_installing = server.last_applied < server.log.base_index();
        base.position.index() > server.commit_index && !is_installing
    }

    /// Installs a durable snapshot. The log, the membership and the commit index advance together.
    ///
    /// The state machine then loads the snapshot; see [`Outputs::install`](crate::Outputs).
    fn install_snapshot(&mut self, base: SnapshotMeta) {
        let server = &mut self.server;
        let index = base.position.index();
        server.commit_index = index;
        // The leader has all committed entries, so the logs match up to the snapshot index.
        // `acknowledge` sends the reply once the snapshot metadata is synced.
        self.follower.verify(index);
        begin_log_after(server, base.clone());
        self.follower.record_truncation(server.log.last_index());
        server.disk.save_hard_state();
        if !server.config.witness {
            server.applying.push_back(index);
            server.out.install = Some(base);
        }
    }
}

impl Leader {
    /// Counts a stored chunk as progress, and passes the reply on to the caller.
    pub(crate) fn handle_snapshot_reply(
        &mut self,
        server: &mut Server,
        from: MemberId,
        reply: InstallSnapshotReply,
    ) {
        if let Some(peer) = self.peers.get_mut(&from)
            && peer.pipeline.needs_snapshot(server).is_some()
            && let SnapshotOutcome::NextOffset(bytes) = reply.outcome
            && peer.pipeline.record_snapshot_bytes(bytes)
        {
            let next_bytes = InstallSnapshot::DATA_BYTES_MAX;
            peer.link.continue_transfer(server, next_bytes);
        }
        server.out.snapshot_replies.push((from, reply));
    }
}

/// Discards the entries up to `index`, which a local snapshot covers. Replies do not wait for this
/// write, because applied entries are already durable.
pub(crate) fn compact(server: &mut Server, index: Index) {
    if index > server.log.base_index() && index <= server.last_applied {
        begin_log_after(server, server.log.base_at(index));
    }
}

/// Moves the start of the log to the entry after the snapshot `base`. The next write persists the
/// change.
fn begin_log_after(server: &mut Server, base: SnapshotMeta) {
    server.log.begin_after(&base);
    server.disk.save_base(base);
}
