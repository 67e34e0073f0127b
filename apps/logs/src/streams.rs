//! Encodes query results in Loki's format, grouped by stream.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use serde::Serialize;

use crate::line::{Labels, Line};

/// The header with which Grafana requests metadata separately from labels.
const FLAGS: &str = "x-loki-response-encoding-flags";
const APART: &str = "categorize-labels";

/// Where a response puts the metadata of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// The metadata is merged into the stream labels, so that lines with different metadata form
    /// different streams.
    Together,
    /// The metadata is returned with each line, separately from the stream labels.
    Apart,
}

impl Encoding {
    /// Returns the encoding that the client requested.
    pub fn of(headers: &HeaderMap) -> Self {
        let flags = headers.get(FLAGS).and_then(|flags| flags.to_str().ok());
        let mut flags = flags.unwrap_or_default().split(',');
        if flags.any(|flag| flag.trim() == APART) {
            Self::Apart
        } else {
            Self::Together
        }
    }

    /// Returns the `encodingFlags` of the response.
    pub fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Together => &[],
            Self::Apart => &[APART],
        }
    }
}

/// A stream in a response.
#[derive(Debug, Serialize)]
pub struct Stream<'a> {
    stream: BTreeMap<&'a str, &'a str>,
    values: Vec<Value<'a>>,
}

/// The timestamp, the text, and optional metadata.
#[derive(Debug, Serialize)]
struct Value<'a>(
    String,
    &'a str,
    #[serde(skip_serializing_if = "Option::is_none")] Option<More<'a>>,
);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct More<'a> {
    #[serde(skip_serializing_if = "Labels::is_empty")]
    structured_metadata: &'a Labels,
}

/// Groups lines by stream.
pub fn streams(lines: &[Line], encoding: Encoding) -> Vec<Stream<'_>> {
    let mut streams: BTreeMap<(&Labels, Option<&Labels>), Vec<Value<'_>>> = BTreeMap::new();
    for line in lines {
        let structured_metadata = &line.record.metadata;
        let (more, label) = match encoding {
            Encoding::Together => (None, Some(structured_metadata)),
            Encoding::Apart => (
                Some(More {
                    structured_metadata,
                }),
                None,
            ),
        };
        let time = line.record.time.to_string();
        let values = streams.entry((&line.labels, label)).or_default();
        values.push(Value(time, &line.record.text, more));
    }
    let streams = streams.into_iter().map(|((labels, more), values)| {
        let more = more.into_iter().flat_map(Labels::iter);
        let stream = labels.iter().chain(more).collect();
        Stream { stream, values }
    });
    streams.collect()
}
