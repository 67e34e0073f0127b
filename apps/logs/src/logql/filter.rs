//! Label filters, such as `status >= 500 or (method="GET" and latency > 1.5s)`.

use super::QueryError;
use super::cursor::Cursor;
use super::entry::Entry;
use super::matcher::Matcher;
use super::number::{Comparison, Conversion, signed_seconds, take_comparison};

/// A condition on the labels of an entry.
#[derive(Clone, Debug)]
pub enum Filter {
    /// Matches a label as a string. A missing label is treated as an empty string.
    Text(String, Matcher),
    /// Compares a label with a number. A missing label never matches.
    Number(String, Conversion, Comparison, f64),
    /// `and`
    All(Vec<Self>),
    /// `or`
    Any(Vec<Self>),
}

impl Filter {
    /// Parses a filter.
    pub fn take(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        let mut any = Vec::new();
        let mut all = vec![Self::take_operand(rest)?];
        loop {
            if rest.skip_word("or") {
                any.push(Self::All(all));
                all = vec![Self::take_operand(rest)?];
            } else if rest.skip_word("and") {
                all.push(Self::take_operand(rest)?);
            } else if rest.skip(",") || rest.is_at("(") || rest.peek_name().is_some() {
                // In Loki, a comma or a space applies to everything on its right, so `a, b or c`
                // means `a and (b or c)`.
                all.push(rest.nested(Self::take)?);
            } else {
                any.push(Self::All(all));
                return Ok(Self::Any(any));
            }
        }
    }

    fn take_operand(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        if rest.is_at("(") {
            return rest.parenthesized(Self::take);
        }
        let name = rest.name()?;
        let before = *rest;
        let comparison = take_comparison(rest).or_else(|| rest.skip("=").then_some(f64::eq));
        let Some((comparison, literal)) = comparison.zip(rest.literal()) else {
            *rest = before;
            return Ok(Self::Text(name, Matcher::take_label(rest)?));
        };
        let (conversion, number) = if let Ok(number) = literal.parse::<f64>() {
            (Conversion::Number, number)
        } else if let Some(seconds) = signed_seconds(literal) {
            (Conversion::Duration, seconds)
        } else {
            return Err(before.expected("a number or a duration"));
        };
        Ok(Self::Number(name, conversion, comparison, number))
    }

    /// Returns whether the filter reads a label.
    pub fn needs(&self, label: &str) -> bool {
        match self {
            Self::Text(name, _) | Self::Number(name, ..) => name == label,
            Self::All(filters) | Self::Any(filters) => {
                filters.iter().any(|filter| filter.needs(label))
            }
        }
    }

    /// Returns whether to keep an entry. If a label cannot be converted, the entry is kept and gets
    /// the error labels.
    pub fn apply(&self, entry: &mut Entry<'_>) -> bool {
        match self {
            Self::Text(name, matcher) => matcher.matches(entry.get(name).unwrap_or_default()),
            Self::Number(name, conversion, compare, right) => {
                match entry.get(name).map(|value| conversion.apply(value)) {
                    None => false,
                    Some(Some(left)) => compare(&left, right),
                    Some(None) => {
                        entry.fail("LabelFilterErr", conversion.failure(name));
                        true
                    }
                }
            }
            // As in Loki, `and` does not short-circuit, so every operand can report an error.
            Self::All(filters) => filters
                .iter()
                .fold(true, |all, filter| all & filter.apply(entry)),
            Self::Any(filters) => filters.iter().any(|filter| filter.apply(entry)),
        }
    }
}
