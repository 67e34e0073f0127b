//! Lines, and the labels that tell where they come from.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

/// Nanoseconds since 1970.
pub type Time = u64;

/// The last moment that anybody can ask for. It is in 2262, and sums of two such times fit into a number.
pub const TIME_MAX: Time = i64::MAX as Time;

/// The most memory that the labels of one stream may take. A file has them beside each line.
pub const LABELS_BYTES_MAX: usize = 16 << 10;
/// The reserved label that holds a stream's tenant. Streams of the default tenant do not have it.
pub const TENANT_LABEL: &str = "__tenant_id__";
/// Memory that each label takes besides its name and its value.
const LABEL_BYTES: usize = 80;
/// Memory that a line takes besides its text and its metadata.
const LINE_BYTES: usize = 128;

/// Names and their values, each name once. A line may have some of its own, so this is small.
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

/// Of two equal names, the last one counts.
impl FromIterator<(String, String)> for Labels {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(labels: I) -> Self {
        BTreeMap::from_iter(labels).into()
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.iter())
    }
}

/// As Loki writes them: `{app="mail", host="one"}`.
impl fmt::Display for Labels {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = self.iter().map(|(name, value)| format!("{name}={value:?}"));
        write!(out, "{{{}}}", labels.collect::<Vec<_>>().join(", "))
    }
}

impl Labels {
    /// Returns the value of a name.
    pub fn get(&self, name: &str) -> Option<&str> {
        let at = self.0.binary_search_by(|(key, _)| key.as_str().cmp(name));
        at.ok().map(|at| self.0[at].1.as_str())
    }

    /// Returns all of them, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone {
        self.0.iter().map(|(name, value)| (&name[..], &value[..]))
    }

    /// Returns those with these names.
    pub fn filter(&self, wants: impl Fn(&str) -> bool) -> Self {
        let labels = self.0.iter().filter(|(name, _)| wants(name));
        Self(labels.cloned().collect())
    }

    /// Returns these together with others that have other names.
    pub fn with(mut self, others: Self) -> Self {
        self.0.extend(others.0);
        self.0.sort_unstable();
        self
    }

    /// Returns the metadata of a line of this stream, under names that a query can have, and that the stream doesn't have.
    pub fn metadata(&self, metadata: impl IntoIterator<Item = (String, String)>) -> Self {
        let rename = |(name, value): (String, String)| {
            let name = label_name(&name);
            match self.get(&name) {
                Some(_) => (name + "_extracted", value),
                None => (name, value),
            }
        };
        metadata.into_iter().map(rename).collect()
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns their memory.
    pub fn bytes(&self) -> usize {
        let bytes = |(name, value): (&str, &str)| name.len() + value.len() + LABEL_BYTES;
        self.iter().map(bytes).sum()
    }
}

/// Replaces the characters of a name that a query can't have.
pub fn label_name(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "_")
}

/// A line as its source wrote it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When it was written.
    pub time: Time,
    /// The text.
    pub text: String,
    /// More about this line, such as the number of a request. Loki calls it *structured metadata*. It makes no stream, and has
    /// no name that the stream has.
    pub metadata: Labels,
}

impl Record {
    /// Returns its memory.
    pub fn bytes(&self) -> usize {
        LINE_BYTES + self.text.len() + self.metadata.bytes()
    }
}

/// The lines of each stream, in the order of the request.
pub type Streams = Vec<(Labels, Vec<Record>)>;

/// Lines that a client sends together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Names the content, if a batch with the same content is the same one sent again.
    pub name: Option<[u8; 16]>,
    /// Whether a line is left out if an earlier batch had it, with the same time, labels, text and metadata.
    pub drops_repeated: bool,
    /// The lines of each stream, in order.
    pub streams: Streams,
}

/// A line as readers get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The place of the line in the one order that all readers see.
    pub number: u64,
    /// Where it comes from.
    pub labels: Arc<Labels>,
    /// The text that its source wrote.
    pub record: Arc<Record>,
}

impl Line {
    /// Returns its size in an answer, which may repeat the labels for each line.
    pub fn bytes(&self) -> usize {
        self.labels.bytes() + self.record.bytes()
    }

    /// Returns a line of which only the stream is known.
    pub fn without_text(labels: Arc<Labels>) -> Self {
        Self {
            number: 0,
            labels,
            record: Arc::default(),
        }
    }
}
