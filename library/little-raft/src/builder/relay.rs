//! Keeps a custom [`Cluster`] running while a repair replaces the runtime.
//!
//! The transport is started once, with an inbox that forwards to the current runtime. Between two
//! runtimes, messages are dropped and requests are not executed, as if the replica were down.

use std::io::{self, ErrorKind};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Member, Message, ReplicaId};
use little_raft_engine::error::Rejected;
use little_raft_engine::event::Event;

use crate::transport::{self, Cluster, Deliver, Inbox};

/// The owner of a custom transport. Dropping it drops the transport, even if links remain.
pub(super) struct Relay(Arc<Shared>);

struct Shared {
    transport: RwLock<Option<Transport>>,
    current: Arc<CurrentInbox>,
    max_message_bytes: usize,
}

struct Transport {
    cluster: Arc<dyn Cluster>,
    is_started: bool,
}

/// The inbox of the current runtime, if any.
#[derive(Default)]
struct CurrentInbox(RwLock<Option<Inbox>>);

/// A handle to the transport. From the time the handle is started until it is dropped, it receives
/// all incoming traffic.
struct Link {
    shared: Arc<Shared>,
    is_started: bool,
}

impl Relay {
    pub(super) fn new(cluster: Arc<dyn Cluster>) -> Self {
        Self(Arc::new(Shared {
            max_message_bytes: cluster.max_message_bytes(),
            current: Arc::default(),
            transport: RwLock::new(Some(Transport {
                cluster,
                is_started: false,
            })),
        }))
    }

    pub(super) fn link(&self) -> Arc<dyn Cluster> {
        Arc::new(Link {
            shared: self.0.clone(),
            is_started: false,
        })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // Acquiring the lock blocks until any in-flight request from an interrupted repair has
        // completed.
        let transport = write(&self.0.transport).take();
        drop(transport);
    }
}

impl Link {
    fn with<T>(&self, call: impl FnOnce(&dyn Cluster) -> T) -> Option<T> {
        let transport = read(&self.shared.transport);
        transport
            .as_ref()
            .map(|transport| call(&*transport.cluster))
    }
}

impl Cluster for Link {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.is_started = true;
        *write(&self.shared.current.0) = Some(inbox);
        let mut transport = write(&self.shared.transport);
        if let Some(transport) = transport.as_mut().filter(|transport| !transport.is_started) {
            let inbox = Inbox::new(self.shared.current.clone());
            transport::start(&mut transport.cluster, inbox)?;
            transport.is_started = true;
        }
        Ok(())
    }

    fn send(&self, to: ReplicaId, message: Box<Message>) {
        self.with(|cluster| cluster.send(to, message));
    }

    fn members_changed(&self, members: &[Member]) {
        self.with(|cluster| cluster.members_changed(members));
    }

    fn max_message_bytes(&self) -> usize {
        self.shared.max_message_bytes
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
        let response = self.with(|cluster| cluster.request(address, request, timeout));
        response.unwrap_or_else(|| Err(ErrorKind::ConnectionRefused.into()))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if self.is_started {
            *write(&self.shared.current.0) = None;
        }
    }
}

impl CurrentInbox {
    fn get(&self) -> Option<Inbox> {
        read(&self.0).clone()
    }
}

impl Deliver for CurrentInbox {
    fn message(&self, message: Box<Message>) {
        if let Some(inbox) = &*read(&self.0) {
            inbox.deliver(message);
        }
    }

    fn unreachable(&self, peer: ReplicaId) {
        if let Some(inbox) = self.get() {
            inbox.unreachable(peer);
        }
    }

    fn crashed(&self, peer: ReplicaId) {
        if let Some(inbox) = self.get() {
            inbox.crashed(peer);
        }
    }

    fn rejected(&self, rejected: Rejected) {
        if let Some(inbox) = self.get() {
            inbox.rejected(rejected.by, rejected.reason);
        }
    }

    #[cfg(feature = "net")]
    fn found(&self, id: ReplicaId, address: &str) {
        if let Some(inbox) = self.get() {
            inbox.found(id, address);
        }
    }

    fn call(&self, request: Bytes) -> Option<Bytes> {
        Some(self.get()?.respond(request))
    }

    fn emit(&self, event: &Event) {
        if let Some(inbox) = self.get() {
            inbox.emit(event);
        }
    }
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}
