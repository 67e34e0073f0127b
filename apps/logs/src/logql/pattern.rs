//! The `pattern` parser, with patterns such as `<ip> - <_> "<method> <path>"`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use super::QueryError;
use super::entry::{Extracted, StageError};

const UNNAMED: &str = "_";
static CAPTURE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("<([A-Za-z_][A-Za-z0-9_]*)>").expect("regex should be valid"));

/// A sequence of literals and captures.
#[derive(Clone, Debug)]
pub struct Pattern {
    prefix: String,
    /// The name of each capture and the literal that ends it. Only the last literal may be empty.
    captures: Vec<(String, String)>,
}

impl Pattern {
    /// Parses a pattern.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let mut literals = CAPTURE.split(text).map(str::to_owned);
        let prefix = literals.next().unwrap_or_default();
        let names = CAPTURE.captures_iter(text).map(|found| found[1].to_owned());
        let captures: Vec<_> = names.zip(literals).collect();
        let mut seen = BTreeSet::new();
        let reason = if captures
            .iter()
            .any(|(name, _)| name != UNNAMED && !seen.insert(name))
        {
            "a pattern must not repeat a capture name"
        } else if seen.is_empty() {
            "a pattern needs a named capture"
        } else if captures.iter().rev().skip(1).any(|(_, end)| end.is_empty()) {
            "a pattern needs text between its captures"
        } else {
            return Ok(Self { prefix, captures });
        };
        Err(QueryError::Invalid(reason))
    }

    /// Extracts the captures. If a literal is missing, the capture before it takes the rest of the
    /// line.
    pub fn extract(&self, text: &str, out: &mut Extracted) -> Result<(), StageError> {
        let mut rest = text.strip_prefix(&self.prefix).filter(|_| !text.is_empty());
        for (name, end) in &self.captures {
            let Some(text) = rest else { break };
            let (value, after) = text.split_once(end).filter(|_| !end.is_empty()).unzip();
            if name != UNNAMED {
                out.add(name, value.unwrap_or(text))?;
            }
            rest = after;
        }
        Ok(())
    }
}
