//! The conformance check for a transport.

use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use littleraft::internal::channel_inbox;
use littleraft::raw::Bytes;
use littleraft::{Cluster, transport};
use littleraft_core::message::{Body, Forward};
use littleraft_core::{EntryKind, MemberId, Message, Proposal, ReplicaId};

use super::{Violation, ensure, replicas, violation};

const START: &str = "`start` succeeds under normal conditions";
const DELIVERY: &str = "a message that is sent repeatedly is eventually delivered";
const UNALTERED: &str = "messages are delivered unaltered or not at all";
const LARGE: &str = "messages of up to `max_message_bytes` are delivered";
const NON_BLOCKING: &str = "`send` does not block, even if the recipient is unreachable";

/// The time within which a message must be delivered.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for 1,000 calls to `send`, which is generous to allow for a busy host.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks that a transport delivers messages intact and never blocks in `send`. A real cluster then
/// runs over the transport: a replica joins and receives a snapshot, and another one restarts
/// without its data.
///
/// `connect` returns a transport for replica 1, 2 or 3, which listen at `addresses`. It is called
/// again for a replica once its previous transport has been dropped. A transport that shares the
/// application's port may keep delivering after it is dropped, until the next one is started.
///
/// ```
/// use littleraft::transport::MemoryCluster;
///
/// let hub = MemoryCluster::new();
/// littleraft_testing::cluster(["one", "two", "three"], |id| hub.link(id)).unwrap();
/// ```
///
/// # Errors
/// Returns the first violated requirement.
pub fn cluster<C: Cluster>(
    addresses: [&str; 3],
    mut connect: impl FnMut(ReplicaId) -> C,
) -> Result<(), Violation> {
    check_delivery(addresses, connect(ReplicaId(1)), connect(ReplicaId(2)))?;
    replicas::check(addresses, connect)
}

fn check_delivery<C: Cluster>(
    addresses: [&str; 3],
    mut one: C,
    mut two: C,
) -> Result<(), Violation> {
    let inboxes = [start(&mut one, addresses[0])?, start(&mut two, addresses[1])?];
    check_arrival(&one, (2, addresses[1]), &inboxes[1], 100, DELIVERY)?;
    check_arrival(&two, (1, addresses[0]), &inboxes[0], 100, DELIVERY)?;
    let largest = one.max_message_bytes() - Message::OVERHEAD_BYTES;
    check_arrival(&one, (2, addresses[1]), &inboxes[1], largest, LARGE)?;
    let [unroutable, routable] = [3, 2].map(|to| transport::Message::from(message(to, 1, 10_000)));
    let started_at = Instant::now();
    for _ in 0..500 {
        one.send(addresses[2], unroutable.clone());
        one.send(addresses[1], routable.clone());
    }
    let elapsed = started_at.elapsed();
    let found = || format!("1,000 calls took {elapsed:?}");
    ensure(elapsed < SEND_TIMEOUT, NON_BLOCKING, found)
}

/// Starts a transport, and returns the messages that it delivers.
fn start(
    transport: &mut impl Cluster,
    address: &str,
) -> Result<Receiver<transport::Message>, Violation> {
    let (sender, delivered) = channel();
    transport.start(channel_inbox(address, sender)).map_err(|error| violation(START, error))?;
    Ok(delivered)
}

/// Sends messages until one arrives.
fn check_arrival(
    from: &impl Cluster,
    (to, address): (u64, &str),
    inbox: &Receiver<transport::Message>,
    bytes: usize,
    requirement: &'static str,
) -> Result<(), Violation> {
    let started_at = Instant::now();
    // Discard the messages of earlier steps.
    while inbox.try_recv().is_ok() {}
    for number in 1.. {
        from.send(address, message(to, number, bytes).into());
        thread::sleep(Duration::from_millis(10));
        for arrived in inbox.try_iter() {
            let arrived = arrived.contents();
            let length = payload(arrived).len();
            let found = || format!("a message of {length} bytes was altered");
            ensure(as_sent(arrived, to) == *arrived, UNALTERED, found)?;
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
    let from = if to == 1 { 2 } else { 1 };
    let pattern = number.to_le_bytes();
    let payload: Vec<u8> = pattern.iter().copied().cycle().take(bytes).collect();
    let proposal = Proposal::new(EntryKind::Command, 0, payload.into());
    Message {
        cluster: 1,
        from: MemberId::new(from, from),
        to: MemberId::new(to, to),
        process: 1,
        term: 1,
        body: Body::Forward(vec![Forward { number, proposal }]),
    }
}

fn payload(message: &Message) -> Bytes {
    forward(message).map(|forward| forward.proposal.payload.clone()).unwrap_or_default()
}

fn forward(message: &Message) -> Option<&Forward> {
    match &message.body {
        Body::Forward(forwards) => forwards.first(),
        _ => None,
    }
}

/// Reconstructs the message that was originally sent, using the number and length of the received
/// message.
fn as_sent(arrived: &Message, to: u64) -> Message {
    let number = forward(arrived).map_or(0, |forward| forward.number);
    message(to, number, payload(arrived).len())
}
