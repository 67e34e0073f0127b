//! The public API: a [`Listener`], which becomes a [`Tcp`] endpoint when it is started.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread::{self, JoinHandle};

use little_raft_core::message::{Body, Class};
use little_raft_core::{Message, ReplicaId};

use crate::acceptor;
use crate::inbound::Inbound;
use crate::link::{Frame, Link};
use crate::shared::{Shared, lock};
use crate::wake::Waker;
use crate::{BindError, Counts, Handler, Hello, Options, Tls, frame};

/// The listen backlog. A dialer that finds the backlog full retries only after a second.
const BACKLOG: i32 = 4096;

/// A bound address that is not accepting connections yet. Incoming connections wait until
/// [`Listener::start`] is called.
#[derive(Debug)]
pub struct Listener {
    sockets: Vec<TcpListener>,
    address: SocketAddr,
    options: Options,
    own_address: String,
    tls: Option<Tls>,
}

impl Listener {
    /// Listens on an additional address.
    ///
    /// # Errors
    /// See [`Tcp::bind`].
    pub fn and_on(mut self, address: &str) -> Result<Self, BindError> {
        self.sockets.push(listen(address)?.0);
        Ok(self)
    }

    /// Uses TLS for all connections if `tls` is `Some`. Either all peers use TLS or none does.
    #[must_use]
    pub fn secured_by(self, tls: Option<Tls>) -> Self {
        Self { tls, ..self }
    }

    /// Like [`Tcp::set_own_address`], but takes effect before the first peer is dialed.
    #[must_use]
    pub fn reached_at(self, own_address: &str) -> Self {
        let own_address = own_address.into();
        Self {
            own_address,
            ..self
        }
    }

    /// Returns the first local address. If port 0 was requested, the address contains the port that
    /// the operating system assigned.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Starts the endpoint, which dials `peers` and accepts their connections. An entry for this
    /// replica is ignored.
    ///
    /// Addresses have the form `host:port`, and host names are resolved on every dial. A handler
    /// that owns the endpoint creates a reference cycle, so either give it a [`std::sync::Weak`],
    /// or call [`Tcp::stop`] and drop it.
    ///
    /// # Errors
    /// Fails if the system is out of threads or file descriptors, or if the certificates are
    /// unusable.
    pub fn start(
        self,
        hello: Hello,
        peers: BTreeMap<ReplicaId, String>,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Tcp> {
        if let Some(tls) = &self.tls {
            tls.check()?;
        }
        for socket in &self.sockets {
            socket.set_nonblocking(true)?;
        }
        let shared = Arc::new(Shared {
            me: hello,
            options: self.options,
            tls: self.tls,
            handler,
            peers: RwLock::default(),
            addresses: Mutex::default(),
            guests: Mutex::default(),
            own_address: self.own_address.into(),
            inbound: Inbound::default(),
            acceptor: Waker::new()?,
            stopping: false.into(),
            accepting: Mutex::default(),
            threads: Mutex::default(),
            dropped: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            faults: AtomicU64::new(0),
            reported: Mutex::default(),
        });
        let tcp = Tcp {
            endpoint: Arc::new(Endpoint {
                shared: Arc::clone(&shared),
                address: self.address,
            }),
        };
        for (id, address) in peers {
            tcp.set_peer(id, &address)?;
        }
        let sockets = self.sockets;
        let acceptor = thread::Builder::new()
            .name("little-raft-accept".into())
            .spawn({
                let shared = Arc::clone(&shared);
                move || acceptor::run(&sockets, &shared)
            })?;
        *lock(&shared.accepting) = Some(acceptor);
        Ok(tcp)
    }
}

/// An endpoint that exchanges messages with peers. It is cheap to clone, and stops when the last
/// clone is dropped.
#[derive(Clone)]
pub struct Tcp {
    endpoint: Arc<Endpoint>,
}

struct Endpoint {
    shared: Arc<Shared>,
    address: SocketAddr,
}

impl Tcp {
    /// Listens on `address` (`host:port`). If the port is 0, the operating system assigns one.
    ///
    /// # Errors
    /// Fails if the port is in use or the address does not belong to this host.
    pub fn bind(address: &str, options: Options) -> Result<Listener, BindError> {
        let (socket, address) = listen(address)?;
        Ok(Listener {
            sockets: vec![socket],
            address,
            options,
            own_address: String::new(),
            tls: None,
        })
    }

    /// Returns the first local address.
    pub fn local_addr(&self) -> SocketAddr {
        self.endpoint.address
    }

    /// Sends, queues or drops a message without blocking. Messages of the same
    /// [class](Message::class) that one thread sends to one peer are delivered in order, unless the
    /// connection is replaced.
    pub fn send(&self, to: ReplicaId, message: Message) {
        let shared = &self.endpoint.shared;
        let Some(peer) = shared.peer(to) else {
            return shared.count_dropped(1);
        };
        if message.class() == Class::Snapshot && shared.ensure_snapshot_writer(&peer).is_err() {
            return shared.count_dropped(1);
        }
        let link = peer.link(message.class());
        let bytes = frame::encode(&message);
        let payload_bytes = bytes.len() - frame::HEADER_BYTES;
        if payload_bytes > shared.options.max_frame_bytes {
            link.report_too_big(payload_bytes);
            return shared.count_dropped(1);
        }
        let pipelined = match &message.body {
            Body::AppendEntries(append) => !append.entries.is_empty(),
            Body::InstallSnapshot(_) => true,
            _ => false,
        };
        shared.handler.sent(to, bytes.len());
        let frame = Frame {
            bytes,
            pipelined,
            is_connection_bound: false,
        };
        shared.count_dropped(link.enter_term(message.term) + link.send(frame));
    }

    /// Adds a peer or updates its address. Changing the address replaces the peer's connections.
    /// This replica's own ID is ignored.
    ///
    /// # Errors
    /// Fails without adding the peer if the system is out of threads or file descriptors.
    pub fn set_peer(&self, id: ReplicaId, address: &str) -> io::Result<()> {
        self.endpoint.shared.set_member(id, address)
    }

    /// Marks a peer as no longer being a member. Its connections stay open until it becomes
    /// unreachable, because it may still need to learn of its removal.
    pub fn remove_peer(&self, id: ReplicaId) {
        self.endpoint.shared.remove_member(id);
    }

    /// Returns the peers that this endpoint sends to: members, former members and guests (replicas
    /// that claim to be members).
    pub fn peers(&self) -> Vec<ReplicaId> {
        self.endpoint.shared.peers().keys().copied().collect()
    }

    /// Sets the address that this replica advertises in the handshake. Peers need it if their
    /// membership does not include this replica yet. An empty address means that this replica is
    /// not a member.
    pub fn set_own_address(&self, address: &str) {
        address.clone_into(&mut lock(&self.endpoint.shared.own_address));
    }

    /// Returns the current failure counters.
    pub fn counts(&self) -> Counts {
        let shared = &self.endpoint.shared;
        Counts {
            dropped: shared.dropped.load(Ordering::Relaxed),
            rejected: shared.rejected.load(Ordering::Relaxed),
            faults: shared.faults.load(Ordering::Relaxed),
        }
    }

    /// Closes all connections, joins all threads and drops all queued messages.
    ///
    /// The handler is not invoked after this method returns. The handler may call this method
    /// itself, in which case only that invocation continues. The caller must not hold a lock that
    /// the handler acquires. Subsequent calls have no effect.
    pub fn stop(&self) {
        self.endpoint.stop();
    }
}

impl Endpoint {
    fn stop(&self) {
        let shared = &self.shared;
        {
            // Hold the `peers` lock so that no more peers can be added.
            let peers = shared.peers.write().unwrap_or_else(PoisonError::into_inner);
            shared.stopping.store(true, Ordering::Release);
            for peer in peers.values() {
                peer.each(Link::stop);
            }
        }
        shared.acceptor.wake();
        // Join the acceptor first, so that no connection is accepted after the others are closed.
        let acceptor = lock(&shared.accepting).take();
        acceptor.into_iter().for_each(join);
        shared.inbound.close_all();
        let threads = std::mem::take(&mut *lock(&shared.threads));
        threads.into_iter().for_each(join);
    }
}

fn listen(address: &str) -> Result<(TcpListener, SocketAddr), BindError> {
    let bound = TcpListener::bind(address).and_then(|socket| {
        socket2::SockRef::from(&socket).listen(BACKLOG)?;
        let local = socket.local_addr()?;
        Ok((socket, local))
    });
    let address = address.into();
    bound.map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => BindError::InUse { address },
        _ => BindError::Address { address, source },
    })
}

/// Joins `thread` unless it is the current thread.
fn join(thread: JoinHandle<()>) {
    if thread.thread().id() != thread::current().id() {
        let _ = thread.join();
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for Tcp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tcp")
            .field("me", &self.endpoint.shared.me)
            .field("address", &self.endpoint.address)
            .finish_non_exhaustive()
    }
}
