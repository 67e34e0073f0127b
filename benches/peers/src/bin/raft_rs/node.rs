//! The node of one group, which also answers the callers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use littleraft_peers::Outcome;
use raft::StateRole;
use raft::prelude::{Config, Entry, Message, MessageType, RawNode};
use raft::storage::MemStorage;
use tokio::sync::oneshot;

use crate::Handle;
use crate::log::Write;
use crate::network::Outbox;

pub struct Node {
    group: usize,
    node: RawNode<MemStorage>,
    proposed: Vec<(Vec<u8>, oneshot::Sender<()>)>,
    /// The callers of the appended commands, with their indexes.
    callers: VecDeque<(u64, oneshot::Sender<()>)>,
    is_leader: Arc<AtomicBool>,
    /// The compaction that the next write includes.
    compact_to: Option<u64>,
}

impl Node {
    pub fn new(id: u64, handle: &Handle) -> Outcome<Self> {
        let config = Config {
            id,
            election_tick: 50,
            heartbeat_tick: 10,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 256,
            batch_append: true,
            pre_vote: true,
            check_quorum: true,
            skip_bcast_commit: true,
            ..Config::default()
        };
        let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
        let node = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?;
        let (group, is_leader) = (handle.group, handle.is_leader.clone());
        let (proposed, callers) = Default::default();
        Ok(Self { group, node, proposed, callers, is_leader, compact_to: None })
    }

    pub fn step(&mut self, message: Message) -> raft::Result<()> {
        self.node.step(message)
    }

    pub fn queue(&mut self, command: Vec<u8>, caller: oneshot::Sender<()>) {
        self.proposed.push((command, caller));
    }

    pub fn record_persisted(&mut self, number: u64) {
        self.node.on_persist_ready(number);
    }

    /// Also frees the entries that no replica needs.
    pub fn tick(&mut self) -> raft::Result<()> {
        self.node.tick();
        // The hosts take turns, so that the leaders are spread evenly.
        let raft = &self.node.raft;
        if raft.leader_id == 0 && raft.election_elapsed >= 5 && self.group as u64 % 3 + 1 == raft.id
        {
            self.node.raft.election_elapsed = 0;
            self.node.campaign()?;
        }
        let raft = &self.node.raft;
        let mut needed = raft.raft_log.applied.min(raft.raft_log.persisted);
        if raft.state == StateRole::Leader {
            needed = raft.prs().iter().map(|(_, peer)| peer.matched).fold(needed, u64::min);
        }
        self.is_leader.store(raft.state == StateRole::Leader, Relaxed);
        self.compact_to = Some(needed.saturating_sub(1));
        self.node.store().wl().compact(needed.saturating_sub(1))
    }

    /// Appends all new commands with one step.
    fn propose(&mut self) -> raft::Result<()> {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Leader {
            self.proposed.clear();
            self.callers.clear();
        }
        if self.proposed.is_empty() {
            return Ok(());
        }
        let mut message =
            Message { msg_type: MessageType::MsgPropose, from: raft.id, ..Message::default() };
        let indexes = raft.raft_log.last_index() + 1..;
        for (index, (command, caller)) in indexes.zip(self.proposed.drain(..)) {
            message.entries.push(Entry { data: command.into(), ..Entry::default() });
            self.callers.push_back((index, caller));
        }
        raft.step(message)
    }

    /// Sends the messages and answers the callers, and returns what must be persisted.
    pub fn advance(&mut self, outbox: &mut Outbox) -> Outcome<Option<Write>> {
        self.propose()?;
        if !self.node.has_ready() {
            return Ok(None);
        }
        let mut ready = self.node.ready();
        outbox.push(self.group, ready.take_messages())?;
        let applied = ready.take_committed_entries().last().map(|entry| entry.index);
        let count = self.callers.partition_point(|(index, _)| Some(*index) <= applied);
        for (_, caller) in self.callers.drain(..count) {
            caller.send(()).map_err(|()| "a client has disappeared")?;
        }
        let entries = ready.take_entries();
        self.node.store().wl().append(&entries)?;
        // A change of the commit index alone need not be written.
        let state = if ready.must_sync() { ready.hs().cloned() } else { None };
        let replies = ready.take_persisted_messages();
        let is_needed = ready.must_sync() || !replies.is_empty();
        let compact_to = self.compact_to.take_if(|_| ready.must_sync());
        let (group, number) = (self.group, ready.number());
        let write = Write { group, number, entries, state, compact_to, replies };
        self.node.advance_append_async(ready);
        if let Some(applied) = applied {
            self.node.advance_apply_to(applied);
        }
        Ok(is_needed.then_some(write))
    }
}
