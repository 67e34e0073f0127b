//! The catalog, which holds the name, state and settings of each database.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::files::pages::{PAGE_BYTES, Stamp};

/// The database for requests that do not name one.
pub const DEFAULT: &str = "default";
/// The maximum length of a database name, which equals the maximum length of a DNS label.
const NAME_BYTES_MAX: usize = 63;
/// The default statement timeout.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The replicated state, excluding page contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The databases, by name.
    pub databases: BTreeMap<String, Record>,
    /// The time of the last entry that staged pages, in nanoseconds since the Unix epoch.
    pub staged_at: u64,
    /// Whether every replica must have an operator token. The first replica that starts sets it.
    pub requires_token: Option<bool>,
}

/// The catalog entry of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The index of the log entry that created the database.
    pub id: u64,
    /// The stamp of the last change. A fork starts with its source's stamp.
    pub stamp: Stamp,
    /// The page count.
    pub count: u32,
    /// The limits and the token.
    pub settings: Settings,
}

/// The settings of a database. `None` means the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The maximum size in bytes.
    pub max_bytes: Option<u64>,
    /// The statement timeout in milliseconds.
    pub statement_timeout_ms: Option<u32>,
    /// The SHA-256 hash of the token that grants access to this database only.
    pub token: Option<[u8; 32]>,
    /// The hash of a second token, which is accepted while clients switch to a new one.
    pub previous_token: Option<[u8; 32]>,
}

/// A partial update of [`Settings`]. `None` leaves a setting unchanged.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct NewSettings {
    pub max_bytes: Option<Option<u64>>,
    pub statement_timeout_ms: Option<Option<u32>>,
    pub token: Option<Option<[u8; 32]>>,
    pub previous_token: Option<Option<[u8; 32]>>,
}

impl Default for Catalog {
    fn default() -> Self {
        Self {
            databases: BTreeMap::from([(DEFAULT.to_owned(), Record::empty(0))]),
            staged_at: 0,
            requires_token: None,
        }
    }
}

impl Catalog {
    /// Returns a database's record, or `None` if the database was deleted. The ID distinguishes the
    /// database from a newer database with the same name.
    pub fn get(&self, name: &str, id: u64) -> Option<Record> {
        self.databases
            .get(name)
            .copied()
            .filter(|record| record.id == id)
    }

    /// Returns a hash of the data that access control depends on: the set of databases and their
    /// tokens.
    pub fn access_digest(&self) -> u64 {
        let hash = |record: &Record| {
            let tokens = [record.settings.token, record.settings.previous_token];
            xxh3_64_with_seed(
                tokens.map(Option::unwrap_or_default).as_flattened(),
                record.id,
            )
        };
        self.databases.values().map(hash).fold(0, u64::wrapping_add)
    }
}

impl Record {
    /// Creates the record of a new database.
    pub fn empty(id: u64) -> Self {
        Self {
            id,
            stamp: Stamp::of_empty_database(),
            count: 1,
            settings: Settings::default(),
        }
    }

    /// Returns the size of the database in bytes.
    pub fn bytes(&self) -> u64 {
        u64::from(self.count) * PAGE_BYTES as u64
    }
}

impl Settings {
    /// Returns these settings with an update applied.
    pub fn with(self, new: NewSettings) -> Self {
        Self {
            max_bytes: new.max_bytes.unwrap_or(self.max_bytes),
            statement_timeout_ms: new
                .statement_timeout_ms
                .unwrap_or(self.statement_timeout_ms),
            token: new.token.unwrap_or(self.token),
            // Replacing a token revokes both, unless the same update names the previous one.
            previous_token: (new.previous_token)
                .unwrap_or(self.previous_token.filter(|_| new.token.is_none())),
        }
    }

    /// Returns the maximum page count.
    pub fn max_count(&self) -> u32 {
        let count = self.max_bytes.unwrap_or(u64::MAX) / PAGE_BYTES as u64;
        count.clamp(1, (u32::MAX - 1).into()) as u32
    }

    /// Returns the statement timeout.
    pub fn statement_timeout(&self) -> Duration {
        let millis = self.statement_timeout_ms.map(u64::from);
        millis.map_or(STATEMENT_TIMEOUT, Duration::from_millis)
    }
}

/// Returns whether `name` is a valid database name. Names are used in URL paths, host names and
/// file names.
pub fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}
