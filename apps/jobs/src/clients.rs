//! The clients that are connected to this replica, and their tubes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::job::Client;

const DEFAULT: &str = "default";

/// The tubes and roles of a connection.
#[derive(Clone, Debug)]
pub struct Tubes {
    /// The tube that receives this client's jobs.
    pub used: String,
    /// The tubes from which this client reserves jobs.
    pub watched: Vec<String>,
    /// Whether the client has put a job.
    pub is_producer: bool,
    /// Whether the client has tried to reserve a job.
    pub is_worker: bool,
}

/// The registry of this replica's connections.
#[derive(Debug)]
pub struct Clients {
    /// The ID of the first client since startup. Clients of earlier runs of this replica have lower
    /// connection numbers.
    pub first: Client,
    total_connections: AtomicU64,
    connected: Mutex<BTreeMap<Client, Tubes>>,
}

impl Clients {
    /// Creates an empty registry that assigns IDs starting at `first`.
    pub fn new(first: Client) -> Self {
        Self {
            first,
            total_connections: AtomicU64::new(0),
            connected: Mutex::default(),
        }
    }

    /// Locks and returns the map of connected clients.
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<Client, Tubes>> {
        self.connected.lock()
    }

    /// Registers a new client and returns its ID.
    pub fn register(&self) -> Client {
        let connection =
            self.first.connection + self.total_connections.fetch_add(1, Ordering::Relaxed);
        let client = Client {
            connection,
            ..self.first
        };
        let tubes = Tubes {
            used: DEFAULT.to_owned(),
            watched: vec![DEFAULT.to_owned()],
            is_producer: false,
            is_worker: false,
        };
        self.lock().insert(client, tubes);
        client
    }

    /// Returns the number of connections since startup.
    pub fn total(&self) -> u64 {
        self.total_connections.load(Ordering::Relaxed)
    }

    /// Returns the names of all used or watched tubes, including the default tube.
    pub fn tubes(&self) -> BTreeSet<String> {
        let connected = self.lock();
        let names = connected
            .values()
            .flat_map(|tubes| tubes.watched.iter().chain([&tubes.used]));
        names.cloned().chain([DEFAULT.to_owned()]).collect()
    }
}
