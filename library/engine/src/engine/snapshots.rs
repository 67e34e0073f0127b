//! The engine's handling of saved, sent and received snapshots, and of log compaction.

use std::sync::Arc;
use std::time::Duration;

use littleraft_core::message::{Body, InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use littleraft_core::{Input, MemberId, Now, SnapshotMeta};

use super::Engine;
use crate::event::Event;
use crate::file_worker::FileWork;
use crate::inputs::StoredChunk;
use crate::machine::applier::ApplyWork;
use crate::raw::RawStateMachine;
use crate::snapshots::compaction::ActiveFollower;
use crate::snapshots::snapshot_sender::{SenderAction, SnapshotRead};
use crate::time::{after, is_due};

/// How long log entries are retained for a follower that makes no progress, in nanoseconds.
const PROGRESS_TIMEOUT: u64 = 60_000_000_000;
/// The time after which an incoming snapshot is considered abandoned if no chunk arrives. The
/// sender's own timeout is shorter.
const ABANDONED: Duration = Duration::from_secs(120);

impl<M: RawStateMachine> Engine<M> {
    pub(super) fn snapshot_saved(&mut self, now: Now, base: Result<SnapshotMeta, Arc<str>>) {
        self.outputs.apply.push(ApplyWork::Saved(base.clone()));
        if let Ok(base) = base {
            self.events.add(Event::SnapshotTaken(base.position));
            self.compaction.saved(base.position.index);
            self.compact(now);
        }
    }

    /// Compacts the log as far as the state machine and the followers allow.
    pub(super) fn compact(&mut self, now: Now) {
        let followers = self.raft.followers().filter_map(|follower| {
            let stored = self.snapshot_sender.stored(follower.id);
            let moved_at = follower.progress_at.max(stored.since);
            let moves = now.monotonic.saturating_sub(moved_at) < PROGRESS_TIMEOUT;
            moves.then_some(ActiveFollower {
                match_index: follower.match_index,
                snapshot_bytes: stored.bytes,
            })
        });
        if let Some(index) = self.compaction.due(followers) {
            self.raft.step(now, Input::Compact(index));
        }
    }

    /// Passes the received chunks to the file worker, and pauses a snapshot whose sender is silent.
    pub(super) fn receive_snapshot(
        &mut self,
        now: Now,
        chunks: Vec<(MemberId, Box<InstallSnapshot>)>,
    ) {
        for (from, chunk) in chunks {
            self.outputs.files.push(FileWork::Chunk(from, chunk));
            self.snapshot_abandoned_at = Some(after(now, ABANDONED));
        }
        if is_due(self.snapshot_abandoned_at, now) {
            self.outputs.files.push(FileWork::PauseSnapshot);
            self.snapshot_abandoned_at = None;
        }
    }

    /// Acknowledges a stored chunk, and installs the snapshot if that was the last chunk.
    pub(super) fn chunk_stored(&mut self, now: Now, chunk: StoredChunk) {
        let StoredChunk { from, base, reply } = chunk;
        let is_intact = reply.outcome == SnapshotOutcome::Received;
        let reply = Body::InstallSnapshotReply(reply);
        self.outputs.messages.push(self.raft.message(from, reply));
        if is_intact {
            self.events
                .add(Event::SnapshotReceived(from.replica, base.position));
            let input = Input::SnapshotStored(base);
            self.raft.step(now, input);
        }
    }

    pub(super) fn handle_snapshot_read(&mut self, now: Now, to: MemberId, reading: SnapshotRead) {
        if let SnapshotRead::Found(reader) = &reading {
            self.events.add(Event::SendingSnapshot(
                to.replica,
                reader.label.base().position,
            ));
        }
        let election = self.effective_timeout_nanos();
        let sender = &mut self.snapshot_sender;
        if !sender.handle_snapshot_read(now.monotonic, election, to, reading) {
            return;
        }
        // Only a leader sends snapshots. Rotate by id, so that an intact voter is eventually tried.
        let (raft, own) = (&self.raft, self.raft.config().id);
        let successor = raft
            .followers()
            .filter(|it| {
                raft.membership().may_lead(it.id) && it.needs_snapshot.is_none() && !it.is_stalled
            })
            .map(|it| it.id.replica)
            .min_by_key(|id| (*id < own.replica, *id));
        if successor.is_some() {
            self.raft.step(now, Input::TransferLeadership(successor));
        }
    }

    /// Advances the snapshot transfers to followers.
    pub(super) fn send_snapshots(
        &mut self,
        now: Now,
        replies: Vec<(MemberId, InstallSnapshotReply)>,
    ) {
        let (now, election) = (now.monotonic, self.effective_timeout_nanos());
        let sender = &mut self.snapshot_sender;
        for (from, reply) in replies {
            if sender.handle_reply(now, election, from, reply) {
                self.events.add(Event::SnapshotSent(from.replica));
            }
        }
        for sending in sender.run(now, election, self.raft.followers()) {
            match sending {
                SenderAction::Find(wanted) => self.outputs.apply.push(ApplyWork::Source(wanted)),
                SenderAction::Send(to, chunk) => {
                    let message = self.raft.message(to, Body::InstallSnapshot(chunk));
                    self.outputs.messages.push(message);
                }
            }
        }
    }

    pub(super) fn install(&mut self, base: SnapshotMeta) {
        self.proposals
            .covered_by_snapshot(base.position, &mut self.outputs.ended);
        self.applying = self.applying.max(base.position.index);
        self.compaction.installed(base.position.index);
        self.outputs.apply.push(ApplyWork::Install(base));
    }

    pub(super) fn effective_timeout_nanos(&self) -> u64 {
        self.raft.election_timeout().as_nanos() as u64
    }
}
