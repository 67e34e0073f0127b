//! The Raft thread, which steps the nodes of all groups.

use std::mem;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use littleraft_peers::Outcome;

use crate::log::Write;
use crate::network::Outbox;
use crate::node::Node;
use crate::{Event, Handle};

const TICK: Duration = Duration::from_millis(100);

pub struct Nodes {
    nodes: Vec<Node>,
    /// The groups that have had an input since their last `Ready`.
    dirty: Vec<usize>,
    is_dirty: Vec<bool>,
    log: Sender<Vec<Write>>,
    outbox: Outbox,
}

impl Nodes {
    pub fn new(
        id: u64,
        handles: &[Handle],
        log: Sender<Vec<Write>>,
        outbox: Outbox,
    ) -> Outcome<Self> {
        let nodes = handles.iter().map(|handle| Node::new(id, handle)).collect::<Outcome<_>>()?;
        Ok(Self { nodes, dirty: Vec::new(), is_dirty: vec![false; handles.len()], log, outbox })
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
                (0..self.nodes.len()).try_for_each(|group| self.touch(group).tick())?;
            }
            self.advance()?;
        }
    }

    fn handle(&mut self, event: Event) -> raft::Result<()> {
        match event {
            Event::Messages(messages) => {
                for (group, message) in messages {
                    self.touch(group).step(message)?;
                }
            }
            Event::Propose(group, command, caller) => self.touch(group).queue(command, caller),
            Event::Persisted(numbers) => {
                for (group, number) in numbers {
                    self.touch(group).record_persisted(number);
                }
            }
        }
        Ok(())
    }

    fn touch(&mut self, group: usize) -> &mut Node {
        if !mem::replace(&mut self.is_dirty[group], true) {
            self.dirty.push(group);
        }
        &mut self.nodes[group]
    }

    fn advance(&mut self) -> Outcome {
        let mut writes = Vec::new();
        for group in self.dirty.drain(..) {
            self.is_dirty[group] = false;
            writes.extend(self.nodes[group].advance(&mut self.outbox)?);
        }
        self.outbox.flush();
        if !writes.is_empty() {
            self.log.send(writes)?;
        }
        Ok(())
    }
}
