//! Lets `Replica::stop` end a repair that is waiting.

use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Message, ReplicaId};

use crate::transport::{Cluster, Inbox};

/// How often a request in progress checks for an interrupt.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A flag that is set once. All clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupt(Arc<(Mutex<bool>, Condvar)>);

impl Interrupt {
    pub(crate) fn set(&self) {
        *self.lock() = true;
        self.0.1.notify_all();
    }

    pub(crate) fn is_set(&self) -> bool {
        self.wait(Duration::ZERO)
    }

    /// Waits at most `timeout` for the flag, and returns whether it is set.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let waited = self.0.1.wait_timeout_while(self.lock(), timeout, |it| !*it);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }

    /// Returns a transport for requests only, which fail permanently once the flag is set.
    pub(crate) fn wrap(&self, cluster: Arc<dyn Cluster>) -> Arc<dyn Cluster> {
        let interrupt = self.clone();
        Arc::new(Interruptible { cluster, interrupt })
    }

    fn lock(&self) -> MutexGuard<'_, bool> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Interruptible {
    cluster: Arc<dyn Cluster>,
    interrupt: Interrupt,
}

impl Cluster for Interruptible {
    fn start(&mut self, _: Inbox) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn send(&self, _: ReplicaId, _: Box<Message>) {}

    fn max_message_bytes(&self) -> usize {
        self.cluster.max_message_bytes()
    }

    /// Sends the request on another thread, which an interrupt leaves to time out.
    fn request(&self, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
        // This is the only kind of error that callers do not retry.
        let stopping = || io::Error::new(ErrorKind::Unsupported, "the replica is stopping");
        if self.interrupt.is_set() {
            return Err(stopping());
        }
        let (cluster, address) = (self.cluster.clone(), address.to_owned());
        let (sender, receiver) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("raft-request".into());
        thread.spawn(move || sender.send(cluster.request(&address, request, timeout)))?;
        loop {
            match receiver.recv_timeout(POLL_INTERVAL) {
                Ok(response) => return response,
                Err(RecvTimeoutError::Timeout) if self.interrupt.is_set() => return Err(stopping()),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(io::Error::other("the transport panicked"));
                }
            }
        }
    }
}
