//! A line on its way through a query's pipeline.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt::Display;

use thiserror::Error;

use super::level::{self, DETECTED_LEVEL};
use crate::line::{Line, label_bytes, label_name};

/// The label with the kind of the first error in the pipeline.
pub const ERROR: &str = "__error__";
/// The label with the description of that error.
pub const ERROR_DETAILS: &str = "__error_details__";
/// The memory limit for the output of one stage for one line. The output can be far larger than
/// the line, because nested JSON keys repeat their prefix and a template can repeat a label.
pub const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// The reason why a stage failed for a line.
#[derive(Debug, Error)]
pub enum StageError {
    /// The line is not valid JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The line is not valid logfmt.
    #[error("invalid logfmt field")]
    Logfmt,
    /// The line has too many levels of nesting.
    #[error("JSON is nested too deeply")]
    TooDeep,
    /// The extracted labels or the formatted line are too large.
    #[error("output is too large (limit: {OUTPUT_BYTES_MAX} bytes)")]
    TooLarge,
}

/// The labels that one parser extracts from one line.
#[derive(Debug, Default)]
pub struct Extracted {
    labels: BTreeMap<String, String>,
    bytes: usize,
}

impl Extracted {
    /// Adds a label under a sanitized name. If a name occurs twice, the first value wins.
    pub fn add(&mut self, name: &str, value: &str) -> Result<(), StageError> {
        self.bytes += label_bytes((name, value));
        if self.bytes > OUTPUT_BYTES_MAX {
            return Err(StageError::TooLarge);
        }
        let mut name = label_name(name);
        if name.starts_with(|c: char| c.is_ascii_digit()) {
            name.insert(0, '_');
        }
        if !name.is_empty() {
            self.labels.entry(name).or_insert_with(|| value.to_owned());
        }
        Ok(())
    }
}

/// A stored line and the changes that the pipeline has made to it.
#[derive(Debug)]
pub struct Entry<'a> {
    /// The stored line.
    pub line: &'a Line,
    /// The text, which `line_format` replaces.
    pub text: Cow<'a, str>,
    /// The extracted labels and the error labels.
    pub parsed: BTreeMap<String, String>,
    /// The value that `unwrap` selected.
    pub sample: Option<f64>,
    /// Detected on first use, because detection may parse the text.
    level: OnceCell<&'a str>,
}

impl<'a> Entry<'a> {
    /// Creates the input of a pipeline.
    pub fn new(line: &'a Line) -> Self {
        Self {
            line,
            text: Cow::Borrowed(&line.record.text),
            parsed: BTreeMap::new(),
            sample: None,
            level: OnceCell::new(),
        }
    }

    /// Returns the value of an extracted label, a stream label or metadata.
    pub fn get(&self, name: &str) -> Option<&str> {
        let parsed = self.parsed.get(name).map(String::as_str);
        let value = parsed.or_else(|| self.stored(name));
        value.or_else(|| (name == DETECTED_LEVEL).then(|| self.level()))
    }

    fn stored(&self, name: &str) -> Option<&'a str> {
        let Line { labels, record, .. } = self.line;
        labels.get(name).or_else(|| record.metadata.get(name))
    }

    fn level(&self) -> &'a str {
        self.level.get_or_init(|| level::detect(self.line))
    }

    /// Iterates over the structured metadata, including the detected level.
    pub fn metadata(&self) -> impl Iterator<Item = (&str, &str)> {
        let is_missing = self.stored(DETECTED_LEVEL).is_none();
        let level = is_missing.then(|| (DETECTED_LEVEL, self.level()));
        self.line.record.metadata.iter().chain(level)
    }

    /// Iterates over all kinds of labels. If a name occurs twice, the last value applies.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let parsed = self.parsed.iter();
        let parsed = parsed.map(|(name, value)| (&name[..], &value[..]));
        self.line.labels.iter().chain(self.metadata()).chain(parsed)
    }

    /// Returns the entry's size in a response.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.text.len() + self.labels().map(label_bytes).sum::<usize>()
    }

    /// Adds the output of a parser. The labels of earlier parsers take precedence.
    pub(super) fn extend(&mut self, extracted: Extracted) {
        for (mut name, value) in extracted.labels {
            if name == DETECTED_LEVEL || self.stored(&name).is_some() {
                name.push_str("_extracted");
            }
            self.parsed.entry(name).or_insert(value);
        }
    }

    /// Sets the error labels, unless an earlier stage has failed.
    pub(super) fn fail(&mut self, kind: &str, details: impl Display) {
        if self.error().is_none() {
            self.parsed.insert(ERROR.to_owned(), kind.to_owned());
            self.parsed
                .insert(ERROR_DETAILS.to_owned(), details.to_string());
        }
    }

    /// Returns the kind of error if a stage has failed.
    pub fn error(&self) -> Option<&str> {
        self.parsed
            .get(ERROR)
            .map(String::as_str)
            .filter(|kind| !kind.is_empty())
    }
}
