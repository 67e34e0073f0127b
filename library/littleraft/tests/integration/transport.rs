//! Custom transports, which only send and receive messages.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use littleraft::error::{MembersError, StopReason, TransferError};
use littleraft::membership::MemberChange;
use littleraft::transport::{Inbox, Message};
use littleraft::{Cluster, Replica};
use littleraft_core::MemberId;
use littleraft_core::message::Body;
use parking_lot::Mutex;

use crate::common::filter::Filter;
use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_stop, await_voters, commands, compact, propose, read,
};
use crate::common::{Journal, Journals, until_some, wait};

/// A transport on the application's port. The application routes incoming messages itself.
#[derive(Clone, Default)]
struct SharedPort(Arc<Mutex<BTreeMap<String, Inbox>>>);

impl SharedPort {
    fn serve(&self, replica: &Replica<Journal>) {
        let inbox = replica.inbox();
        self.0.lock().insert(inbox.address().into(), inbox);
    }
}

impl Cluster for SharedPort {
    fn start(&mut self, _: Inbox) -> io::Result<()> {
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        let inbox = self.0.lock().get(address).cloned();
        if let Some(inbox) = inbox {
            inbox.deliver(message);
        }
    }

    fn max_message_bytes(&self) -> usize {
        1 << 20
    }
}

#[test]
fn application_delivers_to_the_inbox_even_after_a_stop() {
    let hosts = Hosts::new();
    let port = SharedPort::default();
    let start = |id| {
        let replica = hosts.start(hosts.initial(id, 3).cluster(port.clone()));
        port.serve(&replica);
        replica
    };
    let [first, second, third] = [1, 2, 3].map(start);
    propose(&first, FIRST);
    [&second, &third].into_iter().for_each(await_healthy);
    assert_eq!(wait(third.stop()), Ok(()));

    let inbox = third.inbox();
    let peer = hosts.address(1);
    let message = littleraft_core::Message {
        cluster: third.status().cluster_id.unwrap(),
        from: MemberId::new(1, 1),
        to: MemberId::new(3, 3),
        process: 1,
        term: 1,
        body: Body::TimeoutNow,
    };
    inbox.deliver(message.into());
    inbox.unreachable(peer, "a test");
    inbox.crashed(peer);
    inbox.rejected(peer, "a test");
    propose(&first, "without the third");
    assert_eq!(await_stop(&third), StopReason::Requested);

    // The old inbox does not hold the data directory.
    await_healthy(&start(3));
    drop(inbox);
}

#[test]
fn inbox_does_not_keep_the_replica_running() {
    let mut cluster = Journals::new(1);
    let inbox = cluster.at(1).inbox();
    let stopped = cluster.at(1).status_when(|status| status.stopped.is_some());
    cluster.replicas.clear();
    wait(stopped).unwrap();
    assert_eq!(inbox.address(), "1");
}

#[test]
fn any_replica_transfers_leadership() {
    Hosts::on_each_transport(|hosts| {
        let replicas = hosts.start_three();
        let follows = |replica: &&Replica<Journal>| {
            replica.status().leader.is_some_and(|id| id != replica.id())
        };
        until_some("a forwarded transfer", || {
            let follower = replicas.iter().find(follows)?;
            let leader = wait(follower.transfer_leadership(Some(follower.id())));
            (leader == Ok(follower.id())).then_some(())
        });
    });
}

#[test]
fn lost_transfer_request_times_out() {
    let hosts = Hosts::new();
    let _first = hosts.start(hosts.initial(1, 1));
    let link = Filter::new(hosts.hub().transport(2), |body| !matches!(body, Body::Transfer(_)));
    let second = hosts.start(hosts.joining(2, 1).cluster(link));
    await_voters(&second);
    let transferred = wait(second.transfer_leadership(Some(2.into())));
    assert_eq!(transferred, Err(TransferError::TimedOut));
}

const SMALL_MESSAGE_BYTES: usize = 16 << 10;

/// A transport with a low size limit, which records the size of the largest message.
struct SmallMessages<C>(C, Arc<AtomicUsize>);

impl<C: Cluster> Cluster for SmallMessages<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.0.start(inbox)
    }

    fn send(&self, address: &str, message: Message) {
        self.1.fetch_max(message.size(), Ordering::SeqCst);
        self.0.send(address, message);
    }

    fn max_message_bytes(&self) -> usize {
        SMALL_MESSAGE_BYTES
    }
}

#[test]
fn entries_and_snapshots_fit_into_the_messages_of_the_transport() {
    let hosts = Hosts::new();
    let largest = Arc::new(AtomicUsize::new(0));
    let link = |id| SmallMessages(hosts.hub().transport(id), largest.clone());
    let first = hosts.start(hosts.initial(1, 1).cluster(link(1)));
    for _ in 0..40 {
        wait(first.propose(vec![b'x'; 1 << 10].into())).unwrap();
    }
    for (id, needs_snapshot) in [(2, false), (3, true)] {
        if needs_snapshot {
            compact(&first);
        }
        let joiner = hosts.start(hosts.joining(id, 1).cluster(link(id)));
        assert_eq!(commands(&joiner), commands(&first));
        assert_eq!(read(&joiner, |journal| journal.restored > 0), needs_snapshot);
    }
    assert!(largest.load(Ordering::SeqCst) <= SMALL_MESSAGE_BYTES, "{largest:?}");
}

#[test]
fn membership_cannot_outgrow_the_messages_of_the_transport() {
    let hosts = Hosts::new();
    let link = SmallMessages(hosts.hub().transport(1), Arc::default());
    let first = hosts.start(hosts.initial(1, 1).cluster(link));
    let add = |id: u64| {
        let change = MemberChange::new().add_learner(id, id).set_metadata(id, "x".repeat(1 << 10));
        wait(first.change_members(change))
    };
    let error = (2..20).find_map(|id| add(id).err()).expect("a change should be rejected");
    assert!(matches!(&error, MembersError::Invalid(text) if text.contains("too large")), "{error}");

    wait(first.change_members(MemberChange::new().remove(2))).unwrap();
    add(20).unwrap();
}
