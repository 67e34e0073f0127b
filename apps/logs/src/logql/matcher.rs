//! Conditions on strings: label matchers and line filters.

use ::regex::{Regex, RegexBuilder};

use super::QueryError;
use super::cursor::Cursor;
use super::regex::translate;

/// The size limit of a compiled regular expression. Repetitions let a short expression reach it.
const REGEX_BYTES_MAX: usize = 1 << 20;
/// The additional size per byte of the expression, which allows long lists of alternatives.
const REGEX_BYTES_PER_BYTE: usize = 128;

/// A condition on a label value or on the text of a line.
#[derive(Clone, Debug)]
pub struct Matcher {
    is_negated: bool,
    test: Test,
}

#[derive(Clone, Debug)]
enum Test {
    Equals(String),
    ContainsAny(Vec<String>),
    Regex(Regex),
}

impl Matcher {
    /// Parses the operator and the value that follow a label name.
    pub fn take_label(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        let operator = ["=~", "!~", "!=", "="]
            .into_iter()
            .find(|text| rest.skip(text));
        let operator = operator.ok_or_else(|| rest.expected("=, !=, =~ or !~"))?;
        let value = rest.string()?;
        let test = if operator.ends_with('~') {
            // The whole value must match, and an extracted value may have several lines.
            Test::regex(&format!("^(?s:{value})$"))?
        } else {
            Test::Equals(value)
        };
        let is_negated = operator.starts_with('!');
        Ok(Self { is_negated, test })
    }

    /// Parses a line filter such as `|= "a" or "b"`, if one comes next.
    pub fn take_line(rest: &mut Cursor<'_>) -> Result<Option<Self>, QueryError> {
        let Some(operator) = ["|=", "!=", "|~", "!~"]
            .into_iter()
            .find(|text| rest.skip(text))
        else {
            return Ok(None);
        };
        let mut values = vec![rest.string()?];
        while rest.skip_word("or") {
            values.push(rest.string()?);
        }
        let test = if operator.ends_with('~') {
            // The limit on regular expressions counts operators, so compile one per operator.
            Test::regex(&format!("(?:{})", values.join(")|(?:")))?
        } else {
            Test::ContainsAny(values)
        };
        let is_negated = operator.starts_with('!');
        Ok(Some(Self { is_negated, test }))
    }

    /// Returns whether `text` satisfies the condition.
    pub fn matches(&self, text: &str) -> bool {
        let is_match = match &self.test {
            Test::Equals(value) => value == text,
            Test::ContainsAny(values) => values.iter().any(|value| text.contains(value)),
            Test::Regex(regex) => regex.is_match(text),
        };
        is_match != self.is_negated
    }

    /// Returns the non-empty value that the operator `=` requires.
    pub fn required_value(&self) -> Option<&str> {
        match &self.test {
            Test::Equals(value) if !self.is_negated && !value.is_empty() => Some(value),
            _ => None,
        }
    }
}

impl Test {
    fn regex(text: &str) -> Result<Self, QueryError> {
        let regex = RegexBuilder::new(&translate(text))
            .size_limit(REGEX_BYTES_MAX + REGEX_BYTES_PER_BYTE * text.len())
            .build()
            .map_err(|error| QueryError::Regex(error.to_string()))?;
        Ok(Self::Regex(regex))
    }
}
