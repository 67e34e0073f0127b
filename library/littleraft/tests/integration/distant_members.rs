//! Under steady writes, a distant member always lacks the latest entries, but must get its vote.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use littleraft::Replica;
use littleraft::membership::MemberChange;
use littleraft::transport::{Cluster, Inbox, Message};

use crate::common::hosts::{Hosts, await_status, await_voters, commands};
use crate::common::{Journal, outcome, stop, test_config, until};

const ROUND_TRIP: Duration = Duration::from_millis(250);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// A transport that delays each outgoing message by [`ROUND_TRIP`].
struct Distant<C> {
    inner: Arc<C>,
    queue: Option<Sender<(Instant, String, Box<Message>)>>,
}

impl<C: Cluster> Cluster for Distant<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        Arc::get_mut(&mut self.inner).unwrap().start(inbox)?;
        let (queue, messages) = channel();
        self.queue = Some(queue);
        let inner = self.inner.clone();
        thread::spawn(move || {
            for (sent_at, address, message) in messages {
                thread::sleep(ROUND_TRIP.saturating_sub(sent_at.elapsed()));
                inner.send(&address, message);
            }
        });
        Ok(())
    }

    fn send(&self, address: &str, message: Box<Message>) {
        let queue = self.queue.as_ref().unwrap();
        queue
            .send((Instant::now(), address.into(), message))
            .unwrap();
    }

    fn max_message_bytes(&self) -> usize {
        self.inner.max_message_bytes()
    }
}

fn join_from_afar(hosts: &Hosts, id: u64) -> Replica<Journal> {
    hosts.start(hosts.joining(id, 1).cluster(Distant {
        inner: Arc::new(hosts.hub().link(id)),
        queue: None,
    }))
}

/// Proposes commands until the returned value is dropped.
fn write_steadily(replica: &Replica<Journal>) -> Sender<()> {
    let (running, stopped) = channel();
    let replica = replica.clone();
    thread::spawn(move || {
        while stopped.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            drop(replica.propose("steady".into()));
        }
    });
    running
}

/// Repeats a change that may fail during an election.
fn change(replica: &Replica<Journal>, change: MemberChange) {
    until("the change", || {
        outcome(replica.change_members(change.clone())).ok()
    });
}

#[test]
fn distant_member_regains_its_vote_after_a_wipe() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.three();
    let _writes = write_steadily(&first);
    stop([third]);
    hosts.wipe(3);
    await_voters(&join_from_afar(&hosts, 3));
}

#[test]
fn distant_learner_is_promoted_and_leads_with_a_priority() {
    let hosts = Hosts::new();
    let [first, _second, _third] = hosts.three();
    let _writes = write_steadily(&first);
    change(&first, MemberChange::new().add_learner(4, hosts.address(4)));
    let fourth = join_from_afar(&hosts, 4);
    assert!(!commands(&fourth).is_empty());
    change(&first, MemberChange::new().promote(4));
    change(&first, MemberChange::new().set_priority(4, 1));
    await_status(&fourth, |status| status.leader == Some(4.into()));
}

#[test]
fn distant_member_replaces_a_full_replica_next_to_a_witness() {
    let hosts = Hosts::new();
    let config = || test_config(|config| config.witnesses = vec![3.into()]);
    let _witness = hosts.start_witness(hosts.initial(3, 3).config(config()));
    let [first, _second] = [1, 2].map(|id| hosts.start(hosts.initial(id, 3).config(config())));
    let _writes = write_steadily(&first);
    let replace = MemberChange::new().replace(2, 4, hosts.address(4));
    change(&first, replace.no_wait_for_promotion());
    await_voters(&join_from_afar(&hosts, 4));
}
