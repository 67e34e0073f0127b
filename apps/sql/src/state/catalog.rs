//! The names of all databases, with the state and the settings that each has.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::files::pages::{PAGE_BYTES, Stamp};

/// The database of a call that names none.
pub const DEFAULT: &str = "default";
/// The longest name. It is that of a label in a host's name.
const NAME_BYTES_MAX: usize = 63;
/// The longest time that a statement may take, if its database has no limit of its own.
const STATEMENT_MAX: Duration = Duration::from_secs(30);

/// The replicated state, without the pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The databases, by their names.
    pub databases: BTreeMap<String, Record>,
    /// The port at which each replica answers clients.
    pub ports: BTreeMap<u64, u16>,
    /// The time of the last entry with staged pages, in nanoseconds since 1970.
    pub staged_at: u64,
}

/// One database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The index of the entry that has created it.
    pub id: u64,
    /// Its last change. A fork begins with that of its source.
    pub stamp: Stamp,
    /// The number of its pages.
    pub count: u32,
    /// Its limits and its token.
    pub settings: Settings,
}

/// The settings of one database. `None` stands for the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Its largest size, in bytes.
    pub bytes_max: Option<u64>,
    /// The longest time that a statement may take, in milliseconds.
    pub statement_ms_max: Option<u32>,
    /// The SHA-256 of a token that opens only this database.
    pub token: Option<[u8; 32]>,
}

/// New values for some [`Settings`]. `None` leaves a setting as it is.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct NewSettings {
    pub bytes_max: Option<Option<u64>>,
    pub statement_ms_max: Option<Option<u32>>,
    pub token: Option<Option<[u8; 32]>>,
}

impl Default for Catalog {
    fn default() -> Self {
        Self {
            databases: BTreeMap::from([(DEFAULT.to_owned(), Record::empty(0))]),
            ports: BTreeMap::new(),
            staged_at: 0,
        }
    }
}

impl Catalog {
    /// Returns a database, unless it was deleted. Another one may have its name by now.
    pub fn get(&self, name: &str, id: u64) -> Option<Record> {
        self.databases.get(name).copied().filter(|record| record.id == id)
    }

    /// Returns a hash of the databases and their tokens, which decide who has access.
    pub fn access_digest(&self) -> u64 {
        let hash = |record: &Record| xxh3_64_with_seed(&record.settings.token.unwrap_or_default(), record.id);
        self.databases.values().map(hash).fold(0, u64::wrapping_add)
    }
}

impl Record {
    /// Creates the record of a database in which nothing was ever written.
    pub fn empty(id: u64) -> Self {
        Self {
            id,
            stamp: Stamp::of_empty_database(),
            count: 1,
            settings: Settings::default(),
        }
    }

    /// Returns the size of the database.
    pub fn bytes(&self) -> u64 {
        u64::from(self.count) * PAGE_BYTES as u64
    }
}

impl Settings {
    /// Returns these settings with some new values.
    pub fn with(self, new: NewSettings) -> Self {
        Self {
            bytes_max: new.bytes_max.unwrap_or(self.bytes_max),
            statement_ms_max: new.statement_ms_max.unwrap_or(self.statement_ms_max),
            token: new.token.unwrap_or(self.token),
        }
    }

    /// Returns the most pages that the database may have.
    pub fn count_max(&self) -> u32 {
        let count = self.bytes_max.unwrap_or(u64::MAX) / PAGE_BYTES as u64;
        count.clamp(1, (u32::MAX - 1).into()) as u32
    }

    /// Returns the longest time that a statement may take.
    pub fn statement_max(&self) -> Duration {
        let own = self.statement_ms_max.map(u64::from);
        own.map_or(STATEMENT_MAX, Duration::from_millis)
    }
}

/// Returns whether a database may have this name. It becomes a part of paths, hosts and the names of files.
pub fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}
