//! The input cursor of the query parser.

use super::QueryError;
use crate::line::{TIME_MAX, Time};

/// The unparsed remainder of a query, without leading whitespace.
#[derive(Clone, Copy, Debug)]
pub struct Cursor<'a>(&'a str);

impl<'a> Cursor<'a> {
    /// Creates a cursor at the start of `query`.
    pub fn new(query: &'a str) -> Self {
        Self(query.trim())
    }

    /// Finishes parsing.
    ///
    /// # Errors
    /// Returns an error if input remains.
    pub fn end(self) -> Result<(), QueryError> {
        match self.0 {
            "" => Ok(()),
            _ => Err(self.unsupported()),
        }
    }

    /// Returns a syntax error at the current position.
    pub fn expected(&self, expected: &'static str) -> QueryError {
        QueryError::Expected {
            expected,
            rest: self.0.to_owned(),
        }
    }

    /// Returns an error for an unsupported feature at the current position.
    pub fn unsupported(&self) -> QueryError {
        QueryError::Unsupported(self.0.to_owned())
    }

    /// Consumes `text` if it comes next.
    pub fn skip(&mut self, text: &str) -> bool {
        let rest = self.0.strip_prefix(text);
        self.0 = rest.map_or(self.0, str::trim_start);
        rest.is_some()
    }

    /// Consumes `text`.
    ///
    /// # Errors
    /// Returns an error if it does not come next.
    pub fn expect(&mut self, text: &'static str) -> Result<(), QueryError> {
        if self.skip(text) {
            Ok(())
        } else {
            Err(self.expected(text))
        }
    }

    /// Parses a range such as `[5m]`.
    pub fn range(&mut self) -> Result<Time, QueryError> {
        let range = self
            .0
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'));
        let range = range.and_then(|(range, rest)| Some((duration(range)?, rest)));
        let (range, rest) = range.ok_or_else(|| self.expected("a range such as [5m]"))?;
        self.0 = rest.trim_start();
        Ok(range)
    }

    /// Consumes the first of `texts` that comes next, if any.
    pub fn skip_any<const N: usize>(&mut self, texts: [&str; N]) -> bool {
        texts.into_iter().any(|text| self.skip(text))
    }

    /// Consumes `word` if it comes next as a whole word.
    pub fn skip_word(&mut self, word: &str) -> bool {
        let mut rest = *self;
        let is_next = rest.name().is_ok_and(|name| name == word);
        if is_next {
            *self = rest;
        }
        is_next
    }

    /// Consumes the first matching operator, and returns its `(is_negated, is_regex)` flags.
    pub fn operator(&mut self, operators: [(&str, bool, bool); 4]) -> Option<(bool, bool)> {
        let mut operators = operators.into_iter();
        let operator = operators.find(|(operator, ..)| self.skip(operator));
        operator.map(|(_, is_negated, is_regex)| (is_negated, is_regex))
    }

    /// Parses an identifier.
    pub fn name(&mut self) -> Result<String, QueryError> {
        let end = self.0.find(|c: char| !c.is_alphanumeric() && c != '_');
        let (name, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        if name.is_empty() {
            return Err(self.expected("a label name"));
        }
        self.0 = rest.trim_start();
        Ok(name.to_owned())
    }

    /// Parses a double-quoted string with escapes, or a raw string in backticks.
    pub fn string(&mut self) -> Result<String, QueryError> {
        if let Some(rest) = self.0.strip_prefix('`') {
            let (text, rest) = rest
                .split_once('`')
                .ok_or_else(|| self.expected("a closing backtick"))?;
            self.0 = rest.trim_start();
            return Ok(text.to_owned());
        }
        let text = self.0.strip_prefix('"');
        let (text, rest) = text
            .and_then(unquote)
            .ok_or_else(|| self.expected("a quoted string"))?;
        self.0 = rest.trim_start();
        Ok(text)
    }
}

/// Parses a non-zero duration such as `1m30s`.
pub fn duration(text: &str) -> Option<Time> {
    let nanoseconds = humantime::parse_duration(text).ok()?.as_nanos();
    let nanoseconds = nanoseconds.try_into().unwrap_or(TIME_MAX);
    (nanoseconds > 0).then_some(nanoseconds.min(TIME_MAX))
}

/// Unescapes a Go string literal up to its closing quote. Log collectors format labels as Go
/// strings, which have more escape sequences than JSON strings.
fn unquote(text: &str) -> Option<(String, &str)> {
    let (mut bytes, mut rest) = (Vec::new(), text);
    loop {
        let end = rest.find(['"', '\\'])?;
        bytes.extend_from_slice(&rest.as_bytes()[..end]);
        let is_end = rest[end..].starts_with('"');
        rest = &rest[end + 1..];
        if is_end {
            return Some((String::from_utf8_lossy(&bytes).into_owned(), rest));
        }
        let escape = rest.chars().next()?;
        rest = &rest[escape.len_utf8()..];
        let digits = match escape {
            'x' => 2,
            'u' => 4,
            'U' => 8,
            _ => 0,
        };
        let number = u32::from_str_radix(rest.get(..digits)?, 16);
        rest = &rest[digits..];
        let character = match escape {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            '"' | '\'' | '\\' | '/' => escape,
            'x' => {
                // A raw byte, which may be part of a multi-byte character.
                bytes.push(number.ok()?.try_into().ok()?);
                continue;
            }
            'u' | 'U' => char::from_u32(number.ok()?)?,
            _ => return None,
        };
        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_support_go_escapes() {
        for (text, expected) in [
            (r#""" rest"#, ""),
            (
                r#""\x1b[31m\t\"a\\b\" \xc3\xa9 \u00e9 \U0001f600é" rest"#,
                "\x1b[31m\t\"a\\b\" é é 😀é",
            ),
            (r"`\d+` rest", r"\d+"),
        ] {
            let mut rest = Cursor::new(text);
            assert_eq!(rest.string().as_deref(), Ok(expected));
            assert!(rest.skip_word("rest"), "{text}");
        }
        for text in [
            "",
            "x",
            r#"""#,
            r#""\"#,
            r#""\x"#,
            r#""\xé""#,
            r#""\u12"#,
            r#""\q""#,
            "`x",
        ] {
            assert!(Cursor::new(text).string().is_err(), "{text}");
        }
    }
}
