//! The types that users of this crate hold: first a [`Listener`], then a [`Tcp`].

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread::{self, JoinHandle};

use little_raft_core::message::Body;
use little_raft_core::{Message, ReplicaId};

use crate::acceptor;
use crate::inbound::Inbound;
use crate::link::{Frame, Link};
use crate::shared::{Shared, lock};
use crate::wake::Waker;
use crate::{BindError, Counts, Handler, Hello, Options, Tls, frame};

/// The connections that may wait in the system's queue. A dialer that finds the queue full tries again only after a second.
const BACKLOG: i32 = 4096;

/// A bound address that does not accept connections yet. Peers that dial it wait until [`Listener::start`].
#[derive(Debug)]
pub struct Listener {
    sockets: Vec<TcpListener>,
    address: SocketAddr,
    options: Options,
    own_address: String,
    tls: Option<Tls>,
}

impl Listener {
    /// Listens on another address, too.
    ///
    /// # Errors
    /// The same as those of [`Tcp::bind`].
    pub fn and_on(mut self, address: &str) -> Result<Self, BindError> {
        self.sockets.push(listen(address)?.0);
        Ok(self)
    }

    /// Speaks TLS with all peers if there are certificates. All peers must do the same.
    #[must_use]
    pub fn secured_by(self, tls: Option<Tls>) -> Self {
        Self { tls, ..self }
    }

    /// Does the same as [`Tcp::set_own_address`], before the first peer is dialed.
    #[must_use]
    pub fn reached_at(self, own_address: &str) -> Self {
        let own_address = own_address.into();
        Self {
            own_address,
            ..self
        }
    }

    /// Returns the first address that it listens on. If port 0 was asked for, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Starts the endpoint: it dials `peers` and accepts their connections. An entry for this replica itself is
    /// ignored.
    ///
    /// Addresses are `host:port`. Names are resolved at each dial. The handler must not keep the endpoint alive, or
    /// neither is ever dropped: give it a [`std::sync::Weak`], or call [`Tcp::stop`] and drop it.
    ///
    /// # Errors
    /// If the system has no threads or file descriptors left, or the certificates can't be used.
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
            refused: AtomicU64::new(0),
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

/// The endpoint through which a process talks to its peers. It is cheap to clone, and stops when the last clone is
/// dropped.
#[derive(Clone)]
pub struct Tcp {
    endpoint: Arc<Endpoint>,
}

struct Endpoint {
    shared: Arc<Shared>,
    address: SocketAddr,
}

impl Tcp {
    /// Listens on `address`, a `host:port`. With port 0 the system chooses the port.
    ///
    /// # Errors
    /// If the port is in use, or the address does not belong to this machine.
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

    /// Returns the first address that it listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.endpoint.address
    }

    /// Sends, queues or drops a message. Never blocks. Messages that one thread sends to one peer in one
    /// [class](Message::class) keep their order, unless the connection is replaced.
    pub fn send(&self, to: ReplicaId, message: Message) {
        let shared = &self.endpoint.shared;
        let Some(peer) = shared.peer(to) else {
            return shared.count_dropped(1);
        };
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
            begun: false,
        };
        shared.count_dropped(link.send(frame));
    }

    /// Adds a peer, or changes its address. A changed address replaces the peer's connections. This replica itself is
    /// ignored.
    ///
    /// # Errors
    /// If the system has no threads or file descriptors left. The peer is then not added.
    pub fn set_peer(&self, id: ReplicaId, address: &str) -> io::Result<()> {
        self.endpoint.shared.set_member(id, address)
    }

    /// Notes that a peer is no member any more. The peer may still have to learn that, so its connections stay until it
    /// is gone.
    pub fn remove_peer(&self, id: ReplicaId) {
        self.endpoint.shared.remove_member(id);
    }

    /// Returns the peers that it sends to: the members, the former members, and the guests, which only say that they
    /// are members.
    pub fn peers(&self) -> Vec<ReplicaId> {
        self.endpoint.shared.peers().keys().copied().collect()
    }

    /// Sets the address that peers reach this replica at. Each peer learns it in the handshake, and needs it if it does
    /// not know this member yet. An empty address means that this replica is no member.
    pub fn set_own_address(&self, address: &str) {
        address.clone_into(&mut lock(&self.endpoint.shared.own_address));
    }

    /// Returns how often something went wrong so far.
    pub fn counts(&self) -> Counts {
        let shared = &self.endpoint.shared;
        Counts {
            dropped: shared.dropped.load(Ordering::Relaxed),
            refused: shared.refused.load(Ordering::Relaxed),
            faults: shared.faults.load(Ordering::Relaxed),
        }
    }

    /// Closes all connections, waits until all threads have ended, and drops all queued messages. The handler is not
    /// called afterwards. A handler may call this itself, and only that call of the handler then goes on. The caller
    /// must not hold a lock that the handler takes. A second call does nothing.
    pub fn stop(&self) {
        self.endpoint.stop();
    }
}

impl Endpoint {
    fn stop(&self) {
        let shared = &self.shared;
        {
            // The lock of `peers` is held here, so that no peer is added any more.
            let peers = shared.peers.write().unwrap_or_else(PoisonError::into_inner);
            shared.stopping.store(true, Ordering::Release);
            for peer in peers.values() {
                peer.each(Link::stop);
            }
        }
        shared.acceptor.wake();
        // The acceptor ends first, so that no connection arrives after the others are closed.
        let acceptor = lock(&shared.accepting).take();
        acceptor.into_iter().for_each(join);
        shared.inbound.close_all();
        let threads = std::mem::take(&mut *lock(&shared.threads));
        threads.into_iter().for_each(join);
    }
}

fn listen(address: &str) -> Result<(TcpListener, SocketAddr), BindError> {
    let bound = TcpListener::bind(address).and_then(|socket| {
        rustix::net::listen(&socket, BACKLOG)?;
        let local = socket.local_addr()?;
        Ok((socket, local))
    });
    let address = address.into();
    bound.map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => BindError::InUse { address },
        _ => BindError::Address { address, source },
    })
}

/// Waits for a thread to end, unless it is the current one.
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
