//! Encodes query results in Loki's format, grouped by stream.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use serde::{Serialize, Serializer};

use crate::logql::Entry;

/// The header with which Grafana requests metadata separately from labels.
const FLAGS: &str = "x-loki-response-encoding-flags";
const CATEGORIZE_LABELS: &str = "categorize-labels";

/// Where a response puts the metadata and the extracted labels of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// The metadata is merged into the stream labels, so that lines with different metadata form
    /// different streams.
    Merged,
    /// The metadata is returned with each line, separately from the stream labels.
    Categorized,
}

impl Encoding {
    /// Returns the encoding that the client requested.
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let flags = headers.get(FLAGS).and_then(|flags| flags.to_str().ok());
        let mut flags = flags.unwrap_or_default().split(',');
        if flags.any(|flag| flag.trim() == CATEGORIZE_LABELS) {
            Self::Categorized
        } else {
            Self::Merged
        }
    }

    /// Returns the `encodingFlags` of the response.
    pub fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Merged => &[],
            Self::Categorized => &[CATEGORIZE_LABELS],
        }
    }
}

/// A stream in a response.
#[derive(Debug, Serialize)]
pub struct Stream<'a> {
    stream: Pairs<'a>,
    values: Vec<Value<'a>>,
}

/// The timestamp, the text, and optional metadata.
#[derive(Debug, Serialize)]
struct Value<'a>(
    String,
    &'a str,
    #[serde(skip_serializing_if = "Option::is_none")] Option<LineLabels<'a>>,
);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct LineLabels<'a> {
    structured_metadata: Pairs<'a>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    parsed: &'a BTreeMap<String, String>,
}

/// Labels sorted by name. A response may hold one of these per line, so a map would be too large.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Pairs<'a>(Box<[(&'a str, &'a str)]>);

impl<'a> Pairs<'a> {
    fn new(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let sorted: BTreeMap<_, _> = labels.collect();
        Self(sorted.into_iter().collect())
    }
}

impl Serialize for Pairs<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.0.iter().copied())
    }
}

/// Groups entries by stream.
pub fn streams<'a>(entries: &'a [Entry<'_>], encoding: Encoding) -> Vec<Stream<'a>> {
    let mut streams: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in entries {
        let (stream, line_labels) = match encoding {
            Encoding::Merged => (Pairs::new(entry.labels()), None),
            Encoding::Categorized => {
                let line_labels = LineLabels {
                    structured_metadata: Pairs::new(entry.metadata()),
                    parsed: &entry.parsed,
                };
                (Pairs::new(entry.line.labels.iter()), Some(line_labels))
            }
        };
        let value = Value(entry.line.record.time.to_string(), &entry.text, line_labels);
        streams.entry(stream).or_default().push(value);
    }
    streams
        .into_iter()
        .map(|(stream, values)| Stream { stream, values })
        .collect()
}
