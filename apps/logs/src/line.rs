//! Log lines and their labels.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use sha2::{Digest, Sha256};

/// Nanoseconds since the Unix epoch.
pub type Time = u64;

/// A second in nanoseconds.
pub const SECOND: Time = 1_000_000_000;

/// The latest time that can be queried, which is in the year 2262. Adding two times up to this
/// limit does not overflow.
pub const TIME_MAX: Time = i64::MAX as Time;

/// The timestamp of a line that could not be parsed, which validation rejects.
pub const MALFORMED_TIME: Time = Time::MAX;

/// The memory limit for the labels of one stream. The size is limited because chunk files store the
/// labels with each line.
pub const LABELS_BYTES_MAX: usize = 16 << 10;
/// The reserved label that holds a stream's tenant. Streams of the default tenant do not have this
/// label.
pub const TENANT_LABEL: &str = "__tenant_id__";
/// The memory overhead of a label, in addition to its name and value.
const LABEL_BYTES: usize = 80;
/// The memory overhead of a line, in addition to its text and metadata.
const LINE_BYTES: usize = 128;

/// A set of name-value pairs with unique names. The representation is compact because each line may
/// have its own set.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(from = "BTreeMap<String, String>")]
pub struct Labels(
    /// Invariant: sorted by name.
    Vec<(String, String)>,
);

impl From<BTreeMap<String, String>> for Labels {
    fn from(labels: BTreeMap<String, String>) -> Self {
        Self(labels.into_iter().collect())
    }
}

/// If a name occurs twice, the last value wins.
impl FromIterator<(String, String)> for Labels {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(labels: I) -> Self {
        labels.into_iter().collect::<BTreeMap<_, _>>().into()
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.iter())
    }
}

/// Uses Loki's format: `{app="mail", host="one"}`.
impl fmt::Display for Labels {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = self.iter().map(|(name, value)| format!("{name}={value:?}"));
        write!(out, "{{{}}}", labels.collect::<Vec<_>>().join(", "))
    }
}

impl Labels {
    /// Returns the value of a label.
    pub fn get(&self, name: &str) -> Option<&str> {
        let index = self
            .0
            .binary_search_by(|(key, _)| key.as_str().cmp(name))
            .ok()?;
        let (_, value) = &self.0[index];
        Some(value)
    }

    /// Iterates over the labels, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone {
        self.0.iter().map(|(name, value)| (&name[..], &value[..]))
    }

    /// Returns the labels whose names match `predicate`.
    pub fn filter(&self, predicate: impl Fn(&str) -> bool) -> Self {
        let labels = self.0.iter().filter(|(name, _)| predicate(name));
        Self(labels.cloned().collect())
    }

    /// Merges two label sets, which must have no name in common.
    pub fn with(mut self, others: Self) -> Self {
        self.0.extend(others.0);
        self.0.sort_unstable();
        self
    }

    /// Builds the metadata for a line of this stream. Names are sanitized for use in queries, and
    /// get the suffix `_extracted` if they collide with a stream label. If different values have
    /// the same name, the last one keeps it, as in Loki, and the others get a suffix such as `_2`.
    pub fn metadata(&self, pairs: impl DoubleEndedIterator<Item = (String, String)>) -> Self {
        let mut metadata = BTreeMap::new();
        let mut suffixes = BTreeMap::new();
        for (name, value) in pairs.rev() {
            let mut name = metadata_name(&name);
            if self.get(&name).is_some() {
                name += "_extracted";
            }
            let is_taken = |name: &str| {
                self.get(name).is_some() || metadata.get(name).is_some_and(|other| *other != value)
            };
            if is_taken(&name) {
                let suffixes = suffixes.entry(name.clone()).or_insert(2_u64..);
                let mut names = suffixes.map(|suffix| format!("{name}_{suffix}"));
                let free = names.find(|name| !is_taken(name));
                name = free.expect("some suffix should be free");
            }
            metadata.insert(name, value);
        }
        metadata.into()
    }

    /// Returns whether there are no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the in-memory size in bytes.
    pub fn bytes(&self) -> usize {
        self.iter().map(label_bytes).sum()
    }
}

/// Returns the in-memory size of a label in bytes.
pub fn label_bytes((name, value): (&str, &str)) -> usize {
    name.len() + value.len() + LABEL_BYTES
}

/// Replaces the characters that are not valid in a label name with underscores.
pub fn label_name(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "_")
}

/// Converts the name of metadata or of an OTLP attribute to a label name, as Loki does.
pub fn metadata_name(name: &str) -> String {
    let name = label_name(name);
    if is_label_name(&name) {
        name
    } else {
        format!("key_{name}")
    }
}

/// Returns whether Loki accepts `name` as a label name.
pub fn is_label_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// A line as received from its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The timestamp.
    pub time: Time,
    /// The text.
    pub text: String,
    /// Loki's *structured metadata*, such as a request ID. Unlike labels, metadata does not create
    /// a new stream. Metadata names never collide with the names of the stream's labels.
    pub metadata: Labels,
}

impl Record {
    /// Returns the in-memory size in bytes.
    pub fn bytes(&self) -> usize {
        LINE_BYTES + self.text.len() + self.metadata.bytes()
    }
}

/// The lines of each stream, in request order.
pub type Streams = Vec<(Labels, Vec<Record>)>;

/// The lines of one request or syslog message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The idempotency key. A later batch with the same key is treated as a retry.
    pub idempotency_key: Option<[u8; 16]>,
    /// Whether to drop each line that has the same timestamp, labels, text and metadata as a line
    /// of an earlier batch.
    pub deduplicate: bool,
    /// The lines of each stream, in order.
    pub streams: Streams,
}

/// A stored line, as returned to queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The line's position in the total order that all readers see.
    pub number: u64,
    /// The labels of its stream.
    pub labels: Arc<Labels>,
    /// The timestamp, text and metadata.
    pub record: Arc<Record>,
}

impl Line {
    /// Returns the line's size in a response. The size includes the labels, because a response may
    /// repeat them for each line.
    pub fn bytes(&self) -> usize {
        self.labels.bytes() + self.record.bytes()
    }

    /// Returns a placeholder line that has only stream labels.
    pub fn without_text(labels: Arc<Labels>) -> Self {
        Self {
            number: 0,
            labels,
            record: Arc::default(),
        }
    }
}

/// Derives an idempotency key from `content`.
pub fn idempotency_key(content: &[u8]) -> [u8; 16] {
    let hash = Sha256::digest(content);
    hash[..16]
        .try_into()
        .expect("SHA-256 should have at least 16 bytes")
}
