//! The conformance check for a transport.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::message::{Body, Forward};
use little_raft_core::{EntryKind, Member, Message, Proposal, ReplicaId};

use super::requests::{self, Responder};
use super::{Violation, ensure, violation};
use crate::transport::{Cluster, Deliver, Inbox};
use little_raft_engine::error::Rejected;
use little_raft_engine::event::Event;

const STARTS: &str = "`start` succeeds under normal conditions";
const ARRIVES: &str = "a message that is sent repeatedly is eventually delivered";
const UNALTERED: &str = "messages are delivered unaltered or not at all";
const LARGE: &str = "messages of up to `max_message_bytes` are delivered";
const QUICK: &str = "`send` does not block, even if the recipient is unreachable";
const ENDS: &str = "nothing is delivered after the transport is dropped";

/// The time within which a message must be delivered.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The time limit for 1,000 calls to `send`, which is generous to allow for a busy host.
const SENT_WITHIN: Duration = Duration::from_secs(5);
/// The time to wait for late deliveries after the transport is dropped.
const AFTERWARDS: Duration = Duration::from_millis(300);

/// Checks that a transport delivers messages intact, never blocks in `send`, and stops delivering
/// when it is dropped. [Requests](Cluster::request) are checked too, if the transport supports
/// them.
///
/// `connect` returns the transport of replica 1 or 2, which are reachable at `addresses`. Both
/// belong to cluster 1, and each replica's directory id equals its replica id.
///
/// ```
/// use little_raft::cluster::MemoryCluster;
///
/// let hub = MemoryCluster::new();
/// little_raft::testing::cluster(["one", "two"], |id| hub.link(id)).unwrap();
/// ```
///
/// # Errors
/// Returns the first violated requirement.
pub fn cluster<C: Cluster>(
    addresses: [&str; 2],
    mut connect: impl FnMut(ReplicaId) -> C,
) -> Result<(), Violation> {
    let inboxes = [1, 2].map(|_| Arc::new(TestInbox::default()));
    let members = [
        Member::voter(1, addresses[0]),
        Member::voter(2, addresses[1]),
    ];
    let start = |end: &mut C, inbox: &Arc<TestInbox>| {
        let started = end.start(Inbox::new(inbox.clone()));
        started.map_err(|error| violation(STARTS, error))?;
        end.members_changed(&members);
        Ok(())
    };
    let (mut one, mut two) = (connect(ReplicaId(1)), connect(ReplicaId(2)));
    start(&mut one, &inboxes[0])?;
    requests::check(&two, addresses[0], &inboxes[0].responder)?;
    start(&mut two, &inboxes[1])?;
    requests::check(&one, addresses[1], &inboxes[1].responder)?;
    arrives(&one, 2, &inboxes[1], 100, ARRIVES)?;
    arrives(&two, 1, &inboxes[0], 100, ARRIVES)?;
    let largest = one.max_message_bytes() - Message::OVERHEAD_BYTES;
    arrives(&one, 2, &inboxes[1], largest, LARGE)?;
    let started_at = Instant::now();
    for number in 0..500 {
        one.send(ReplicaId(3), message(3, number, 10_000).into());
        one.send(ReplicaId(2), message(2, number, 10_000).into());
    }
    let took = started_at.elapsed();
    let found = || format!("1,000 calls took {took:?}");
    ensure(took < SENT_WITHIN, QUICK, found)?;
    drop(two);
    inboxes[1].lock().clear();
    for number in 0..100 {
        one.send(ReplicaId(2), message(2, number, 100).into());
    }
    thread::sleep(AFTERWARDS);
    let late = inboxes[1].lock().len();
    ensure(late == 0, ENDS, || {
        format!("{late} messages were delivered")
    })
}

/// Sends messages until one arrives.
fn arrives(
    from: &impl Cluster,
    to: u64,
    inbox: &TestInbox,
    bytes: usize,
    requirement: &'static str,
) -> Result<(), Violation> {
    let started_at = Instant::now();
    inbox.lock().clear();
    for number in 1.. {
        from.send(ReplicaId(to), message(to, number, bytes).into());
        thread::sleep(Duration::from_millis(10));
        for arrived in inbox.lock().drain(..) {
            let length = payload(&arrived).len();
            let found = || format!("a message of {length} bytes was altered");
            ensure(as_sent(&arrived, to) == arrived, UNALTERED, found)?;
            // Ignore messages of other sizes, which may still be in transit from an earlier step.
            if length == bytes {
                return Ok(());
            }
        }
        let found = || format!("none of {number} messages of {bytes} bytes was delivered");
        ensure(started_at.elapsed() < DELIVERY_TIMEOUT, requirement, found)?;
    }
    Ok(())
}

/// Returns a message whose payload has the given size and is derived from `number`.
fn message(to: u64, number: u64, bytes: usize) -> Message {
    let from = 3 - to.min(2);
    let pattern = number.to_le_bytes();
    let payload: Vec<u8> = pattern.iter().copied().cycle().take(bytes).collect();
    let proposal = Proposal::new(EntryKind::Command, 0, payload.into());
    Message {
        cluster: 1,
        instance: None,
        from: ReplicaId(from),
        to: ReplicaId(to),
        from_directory_id: from,
        bound_in: 1,
        to_directory_id: Some(to),
        incarnation: 1,
        term: 1,
        body: Body::Forward(Forward {
            process: 1,
            number,
            proposal,
        }),
    }
}

fn payload(message: &Message) -> Bytes {
    match &message.body {
        Body::Forward(forward) => forward.proposal.payload.clone(),
        _ => Bytes::new(),
    }
}

/// Reconstructs the message that was originally sent, using the number and length of the received
/// message.
fn as_sent(arrived: &Message, to: u64) -> Message {
    let number = match &arrived.body {
        Body::Forward(forward) => forward.number,
        _ => 0,
    };
    message(to, number, payload(arrived).len())
}

#[derive(Default)]
struct TestInbox {
    messages: Mutex<Vec<Message>>,
    responder: Responder,
}

impl TestInbox {
    fn lock(&self) -> MutexGuard<'_, Vec<Message>> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Deliver for TestInbox {
    fn message(&self, message: Box<Message>) {
        self.lock().push(*message);
    }
    fn unreachable(&self, _: ReplicaId) {}
    fn rejected(&self, _: Rejected) {}
    fn call(&self, request: Bytes) -> Option<Bytes> {
        Some(self.responder.respond(&request))
    }
    fn emit(&self, _: &Event) {}
}
