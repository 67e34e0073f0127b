//! The Raft thread, which also answers the callers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use littleraft_peers::Outcome;
use raft::StateRole;
use raft::prelude::{Config, Entry, Message, MessageType, RawNode};
use raft::storage::MemStorage;
use tokio::sync::oneshot;

use crate::Event;
use crate::log::Write;
use crate::network::Outbox;

const TICK: Duration = Duration::from_millis(100);

pub struct Node {
    node: RawNode<MemStorage>,
    proposed: Vec<(Vec<u8>, oneshot::Sender<()>)>,
    /// The callers of the appended commands, with their indexes.
    callers: VecDeque<(u64, oneshot::Sender<()>)>,
    log: Sender<Write>,
    outbox: Outbox,
    is_leader: Arc<AtomicBool>,
}

impl Node {
    pub fn new(
        id: u64,
        log: Sender<Write>,
        outbox: Outbox,
        is_leader: Arc<AtomicBool>,
    ) -> Outcome<Self> {
        let config = Config {
            id,
            election_tick: 10,
            heartbeat_tick: 2,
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
        Ok(Self { node, proposed: Vec::new(), callers: VecDeque::new(), log, outbox, is_leader })
    }

    pub fn run(mut self, events: Receiver<Event>) -> Outcome {
        let mut next_tick = Instant::now();
        loop {
            let first = events.recv_timeout(next_tick.saturating_duration_since(Instant::now()));
            for event in first.into_iter().chain(events.try_iter().take(4096)) {
                self.handle(event)?;
            }
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + TICK;
                self.tick()?;
            }
            self.propose()?;
            if self.node.has_ready() {
                self.handle_ready()?;
            }
        }
    }

    fn handle(&mut self, event: Event) -> raft::Result<()> {
        match event {
            Event::Messages(all) => all.into_iter().try_for_each(|one| self.node.step(one))?,
            Event::Propose(command, caller) => self.proposed.push((command, caller)),
            Event::Persisted(number) => self.node.on_persist_ready(number),
        }
        Ok(())
    }

    /// Also frees the entries that no replica needs.
    fn tick(&mut self) -> raft::Result<()> {
        self.node.tick();
        let raft = &self.node.raft;
        let mut needed = raft.raft_log.applied.min(raft.raft_log.persisted);
        if raft.state == StateRole::Leader {
            needed = raft.prs().iter().map(|(_, peer)| peer.matched).fold(needed, u64::min);
        }
        self.is_leader.store(raft.state == StateRole::Leader, Relaxed);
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

    fn handle_ready(&mut self) -> Outcome {
        let mut ready = self.node.ready();
        self.outbox.push(ready.take_messages())?;
        let applied = ready.take_committed_entries().last().map(|entry| entry.index);
        let count = self.callers.partition_point(|(index, _)| Some(*index) <= applied);
        for (_, caller) in self.callers.drain(..count) {
            caller.send(()).map_err(|()| "a client has disappeared")?;
        }
        let entries = ready.take_entries();
        self.node.store().wl().append(&entries)?;
        self.outbox.flush();
        // A change of the commit index alone need not be written.
        let state = if ready.must_sync() { ready.hs().cloned() } else { None };
        let replies = ready.take_persisted_messages();
        if ready.must_sync() || !replies.is_empty() {
            self.log.send(Write { number: ready.number(), entries, state, replies })?;
        }
        self.node.advance_append_async(ready);
        if let Some(applied) = applied {
            self.node.advance_apply_to(applied);
        }
        Ok(())
    }
}
