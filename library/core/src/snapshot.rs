//! Snapshots: how a follower catches up when the log no longer has the entries that it lacks (Raft, section 7 and
//! figure 13).
//!
//! The bytes of a snapshot don't come here. A leader knows which followers need one ([`Raft::followers`]), and the library
//! sends it. The receiver accepts a piece if its log may begin after that snapshot, and begins there once the library has
//! stored all pieces. Upholds rule 10: a snapshot is installed as a whole or not at all.

use alloc::boxed::Box;
use core::iter;

use crate::message::{Body, InstallSnapshot};
use crate::progress::{Progress, ProgressState};
use crate::raft::{Common, Raft, ServerState};
use crate::{Base, Message, Position, ReplicaId};

impl Raft {
    /// Returns a message with a piece of a snapshot, or with the reply to one.
    pub fn snapshot_message(&self, to: ReplicaId, body: Body) -> Box<Message> {
        self.common.message(self.common.term, to, body)
    }

    /// Passes on a piece of a snapshot from the leader, if that may be installed.
    pub(crate) fn handle_install_snapshot(&mut self, from: ReplicaId, piece: Box<InstallSnapshot>) {
        let is_wanted = self.common.leader == Some(from) && !self.common.config.witness;
        if is_wanted && self.may_install(&piece.base) {
            self.common.out.pieces.push((from, piece));
        }
    }

    /// A witness has no state, so it needs no snapshot to let its log begin where the leader's does.
    pub(crate) fn handle_begin_log_after(&mut self, from: ReplicaId, base: Base) {
        let is_wanted = self.common.leader == Some(from) && self.common.config.witness;
        if !is_wanted || !self.may_install(&base) {
            return;
        }
        if self.common.log.contains(base.position) {
            // A late message has brought the entries meanwhile. They may be the second copy that a majority needs.
            self.common.verify(base.position.index);
        } else {
            self.common.install_snapshot(base);
        }
    }

    /// The snapshot with this base is stored. Since its last piece came in, this replica may have got the entries another way.
    pub(crate) fn snapshot_stored(&mut self, base: Base) {
        let leads = matches!(self.state, ServerState::Leader(_));
        if !leads && self.may_install(&base) {
            self.common.install_snapshot(base);
        }
    }

    /// Whether a snapshot with this base is possible, and newer than what is committed here.
    fn may_install(&mut self, base: &Base) -> bool {
        let (Position { index, term }, common) = (base.position, &self.common);
        if !base.is_plausible() || term > common.term {
            return false;
        }
        // If the newest committed entry is the same, all before it are (Raft, section 5.3: log matching).
        let at_committed = base.position_at(common.committed);
        let mut covered = iter::once(base.position).chain(at_committed);
        if let Some(at) = covered.find(|at| common.contradicts(*at)) {
            self.diverge(at);
            return false;
        }
        // While the previous snapshot is being installed, a newer one would take its place on the disk.
        let is_installing = common.log.applied < common.log.base().index;
        index > common.committed && !is_installing
    }
}

impl Common {
    /// Lets the log begin after `base`, the last position and the membership of a durable snapshot. Log, membership and
    /// committed index change together, and never go back.
    ///
    /// The state machine then loads the snapshot, as [`Outputs::install`](crate::Outputs) says.
    fn install_snapshot(&mut self, base: Base) {
        let index = base.position.index;
        self.committed = index;
        // The leader has all committed entries. So `acknowledge` replies once the new base is flushed.
        self.follower.verified = self.follower.verified.max(index);
        // A member may have been removed meanwhile, and added again with another data directory.
        let is_bound = |id: &ReplicaId| {
            let member = base.membership.member(*id);
            member.is_some_and(|member| member.directory_id.is_some())
        };
        self.peers.retain(|id, _| is_bound(id));
        self.enter_membership(&base.membership);
        self.begin_log_after(base.clone());
        if !self.config.witness {
            self.applying.push_back(index);
            self.out.install = Some(base);
        }
    }

    /// Drops the entries up to `index`, which a snapshot of this replica covers.
    pub(crate) fn compact(&mut self, index: u64) {
        let first = self.log.members_known_from().max(self.log.base().index + 1);
        if index >= first && index <= self.log.applied {
            self.begin_log_after(self.log.base_at(index));
        }
    }
}

impl Progress {
    /// The entries up to `index` are gone, or can't be read. A snapshot takes their place.
    pub(crate) fn skip_entries(&mut self, common: &mut Common, to: ReplicaId, index: u64) {
        let index = index.max(common.log.members_known_from());
        if !common.log.membership().is_witness(to) {
            return self.become_snapshot(index);
        }
        if index <= common.log.applied {
            let base = common.log.base_at(index);
            common.send(to, Body::BeginLogAfter(base.into()));
        }
        // If the message is lost, the next heartbeat's reply starts another attempt.
        self.become_paused();
    }

    /// Returns the least index of a snapshot that serves this follower, if it needs one and this leader can have it.
    pub(crate) fn needs_snapshot(&self, common: &Common) -> Option<u64> {
        let ProgressState::Snapshot(index) = self.state else {
            return None;
        };
        let index = index.max(common.log.base().index);
        (index <= common.log.applied && !common.config.witness).then_some(index)
    }
}
