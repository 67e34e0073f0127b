//! The clients that are connected to this replica, and the tubes that they use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::job::Client;

const DEFAULT: &str = "default";

/// The tubes of a connection, and whether its client puts or takes jobs.
#[derive(Clone, Debug)]
pub struct Tubes {
    /// Where it puts jobs.
    pub used: String,
    /// Where it takes jobs from.
    pub watched: Vec<String>,
    /// It has put in a job.
    pub is_producer: bool,
    /// It has asked for a job.
    pub is_worker: bool,
}

/// All connections.
#[derive(Debug)]
pub struct Clients {
    /// The first client. Those of earlier lives of this replica had smaller numbers.
    pub first: Client,
    came: AtomicU64,
    connected: Mutex<BTreeMap<Client, Tubes>>,
}

impl Clients {
    /// Begins with the number `first`.
    pub fn new(first: Client) -> Self {
        Self {
            first,
            came: AtomicU64::new(0),
            connected: Mutex::default(),
        }
    }

    /// Returns all, to look at or to change.
    pub fn all(&self) -> MutexGuard<'_, BTreeMap<Client, Tubes>> {
        self.connected
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a client.
    pub fn come(&self) -> Client {
        let connection = self.first.connection + self.came.fetch_add(1, Ordering::Relaxed);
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
        self.all().insert(client, tubes);
        client
    }

    /// Returns how many have come.
    pub fn total(&self) -> u64 {
        self.came.load(Ordering::Relaxed)
    }

    /// Returns the names of all tubes that somebody uses or watches, and that of the first.
    pub fn tubes(&self) -> BTreeSet<String> {
        let connected = self.all();
        let names = connected
            .values()
            .flat_map(|tubes| tubes.watched.iter().chain([&tubes.used]));
        names.cloned().chain([DEFAULT.to_owned()]).collect()
    }
}
