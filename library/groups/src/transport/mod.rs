//! The connections that all groups of a host share.
//!
//! Each group sends through its [`Link`] into the outbox (`outbox.rs`), whose frames (`frame.rs`)
//! go to the [`Network`] (`tcp.rs`). The [`Endpoint`] passes incoming messages to their groups, and
//! reports failed hosts to all of them (`peers.rs`).

mod frame;
mod outbox;
mod peers;
pub(crate) mod tcp;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use littleraft::Cluster;
use littleraft::internal::{Host, yield_now};
use littleraft::transport::{Inbox, Message, MessageClass};
use littleraft_core::message::Body;
use littleraft_core::{DecodeError, Instant};
use parking_lot::{Mutex, RwLock};

pub(crate) use self::frame::Report;
use self::frame::{Frame, HostHeartbeat};
use self::outbox::Outbox;
use self::peers::{Failure, Peers, Reason};
pub(crate) use self::peers::{PeerStatus, TICK};
use crate::error::Error;

/// How long a group counts as unknown after its last ping. A member that does not respond is pinged
/// about once per second.
const PING_LIFETIME: Duration = Duration::from_secs(3);
const UNKNOWN_GROUPS_MAX: usize = 100_000;

/// Carries frames to other hosts, and passes their frames to an [`Endpoint`].
pub trait Network: Send + Sync {
    /// Sends or drops a frame, without blocking. Frames of one class should stay in order.
    fn send(&self, address: &str, class: MessageClass, frame: &[u8]);
}

/// The end of all connections on one host.
pub struct Endpoint {
    id: u64,
    process: u64,
    host: Arc<dyn Host>,
    network: RwLock<Option<Box<dyn Network>>>,
    /// The groups that have a link. One that is being opened or removed has no inbox.
    inboxes: RwLock<BTreeMap<u64, Option<Inbox>>>,
    outbox: Outbox,
    peers: Mutex<Peers>,
    /// The groups without a link that list this host, each with the time of its last ping.
    unknown: Mutex<BTreeMap<u64, Instant>>,
}

littleraft_core::impl_debug!(Endpoint { id });

/// The methods that a [`Network`] calls.
impl Endpoint {
    /// Handles a frame from another host.
    ///
    /// # Errors
    ///
    /// Fails if the frame is malformed, in which case none of it is used.
    pub fn receive(&self, frame: &[u8]) -> Result<(), DecodeError> {
        match frame::decode(frame)? {
            Frame::HostHeartbeat(heartbeat) => {
                let failures = self.peers.lock().handle_heartbeat(self.host.monotonic(), heartbeat);
                self.report(failures);
            }
            Frame::Messages(messages) => {
                for (group, message) in messages {
                    self.deliver(group, message);
                }
            }
        }
        Ok(())
    }

    /// Reports that the process at `address` has probably ended.
    pub fn crashed(&self, address: &str) {
        let failure = self.peers.lock().handle_crash(address);
        self.report(failure);
    }

    fn connection_failed(&self, address: &str, reason: Reason) {
        self.peers.lock().handle_error(address, reason);
    }
}

impl Endpoint {
    pub(crate) fn new(id: u64, host: Arc<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            id,
            process: host.random(),
            host,
            network: RwLock::default(),
            inboxes: RwLock::default(),
            outbox: Outbox::default(),
            peers: Mutex::default(),
            unknown: Mutex::default(),
        })
    }

    pub(crate) fn connect(&self, network: Box<dyn Network>) {
        *self.network.write() = Some(network);
    }

    /// Releases the port, and ends [`send_frames`](Self::send_frames).
    pub(crate) fn close(&self) {
        self.outbox.close();
        let network = self.network.write().take();
        drop(network);
    }

    /// Returns the transport of a group. Until its last clone is dropped, the group cannot have
    /// another.
    pub(crate) fn link(self: &Arc<Self>, group: u64) -> Result<Link, Error> {
        let mut inboxes = self.inboxes.write();
        if inboxes.contains_key(&group) {
            return Err(Error::InUse(group));
        }
        inboxes.insert(group, None);
        self.unknown.lock().remove(&group);
        Ok(Link(Arc::new(Registration { endpoint: self.clone(), group })))
    }

    pub(crate) fn link_count(&self) -> usize {
        self.inboxes.read().len()
    }

    /// Returns the groups that list this host as a member, but have no link.
    pub(crate) fn unknown_groups(&self) -> Vec<u64> {
        self.unknown.lock().keys().copied().collect()
    }

    pub(crate) fn peers(&self) -> BTreeMap<u64, PeerStatus> {
        self.peers.lock().statuses()
    }

    /// Sends the groups' messages until the endpoint is closed.
    pub(crate) async fn send_frames(self: Arc<Self>) {
        while self.outbox.ready().await {
            self.flush();
            yield_now().await;
        }
    }

    pub(crate) fn flush(&self) {
        for (address, classes) in self.outbox.take_frames() {
            for (class, frames) in classes {
                frames.iter().for_each(|frame| self.send(&address, class, frame));
            }
        }
    }

    /// Sends heartbeats with this host's `report`, and reports failed hosts. Call it every
    /// [`TICK`].
    pub(crate) fn tick(&self, report: Report) {
        let now = self.host.monotonic();
        let own =
            HostHeartbeat { host: self.id, process: self.process, sent: now, echo: None, report };
        let mut peers = self.peers.lock();
        let failures = peers.tick(self.outbox.take_recipients());
        let heartbeats = peers.heartbeats(own);
        drop(peers);
        for (address, heartbeat) in heartbeats {
            self.send(&address, MessageClass::Urgent, &heartbeat.to_frame());
        }
        self.report(failures);
        self.unknown.lock().retain(|_, pinged_at| now < *pinged_at + PING_LIFETIME);
    }

    fn send(&self, address: &str, class: MessageClass, frame: &[u8]) {
        if let Some(network) = &*self.network.read() {
            network.send(address, class, frame);
        }
    }

    fn deliver(&self, group: u64, message: Bytes) {
        let message = match Message::from_bytes(message) {
            Ok(message) => message,
            // Closing the connection would make all other groups lose messages.
            Err(error) => return tracing::debug!(group, %error, "cannot decode a message"),
        };
        match self.inboxes.read().get(&group) {
            Some(Some(inbox)) => inbox.deliver(message),
            Some(None) => {}
            None => self.record_unknown(group, message.contents()),
        }
    }

    /// A replica pings only the members of its cluster, but a lagging one may have old members.
    fn record_unknown(&self, group: u64, message: &littleraft_core::Message) {
        let mut unknown = self.unknown.lock();
        if matches!(&message.body, Body::Ping(ping) if ping.is_caught_up)
            && message.to.replica.0 == self.id
            && unknown.len() < UNKNOWN_GROUPS_MAX
        {
            unknown.insert(group, self.host.monotonic());
        }
    }

    fn report(&self, failures: impl IntoIterator<Item = Failure>) {
        for Failure { address, has_crashed, reason } in failures {
            for inbox in self.inboxes.read().values().flatten() {
                if has_crashed {
                    inbox.crashed(&address);
                }
                let (Reason::Unreachable(text) | Reason::Rejected(text)) = &reason;
                inbox.unreachable(&address, text);
                if let Reason::Rejected(text) = &reason {
                    inbox.rejected(&address, text);
                }
            }
        }
    }
}

/// The transport of one group.
#[derive(Clone)]
pub(crate) struct Link(Arc<Registration>);

struct Registration {
    endpoint: Arc<Endpoint>,
    group: u64,
}

impl Cluster for Link {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.0.endpoint.inboxes.write().insert(self.0.group, Some(inbox));
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        self.0.endpoint.outbox.push(address, self.0.group, message.contents());
    }

    fn max_message_bytes(&self) -> usize {
        littleraft_core::Message::DEFAULT_BYTES_MAX
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.endpoint.inboxes.write().remove(&self.group);
    }
}
