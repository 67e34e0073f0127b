//! The input cursor of the query parser.

use std::str::FromStr;

use super::QueryError;
use super::number::signed_seconds;
use crate::line::{TIME_MAX, Time};

/// The maximum depth of recursion, so that deeply nested input cannot overflow the stack.
const DEPTH_MAX: usize = 64;
/// The maximum number of parameters of a parser, which compares each of them with every key.
const PARAMETERS_MAX: usize = 64;

/// The unparsed remainder of a query, without leading whitespace and comments.
#[derive(Clone, Copy, Debug)]
pub struct Cursor<'a> {
    text: &'a str,
    depth: usize,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at the start of `query`.
    pub fn new(query: &'a str) -> Self {
        Self {
            text: skip_blank(query.trim_end()),
            depth: 0,
        }
    }

    /// Runs a parser that may recurse.
    pub fn nested<T>(
        &mut self,
        take: impl FnOnce(&mut Self) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        if self.depth == DEPTH_MAX {
            return Err(QueryError::TooMany("nested expressions", DEPTH_MAX));
        }
        self.depth += 1;
        let parsed = take(self);
        self.depth -= 1;
        parsed
    }

    /// Runs a parser between parentheses.
    pub fn parenthesized<T>(
        &mut self,
        take: impl FnOnce(&mut Self) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        self.expect("(")?;
        let parsed = self.nested(take)?;
        self.expect(")")?;
        Ok(parsed)
    }

    /// Finishes parsing.
    ///
    /// # Errors
    /// Returns an error if input remains.
    pub fn expect_end(self) -> Result<(), QueryError> {
        match self.text {
            "" => Ok(()),
            _ => Err(self.unsupported()),
        }
    }

    /// Returns a syntax error at the current position.
    pub fn expected(&self, expected: &'static str) -> QueryError {
        QueryError::Expected {
            expected,
            rest: self.text.to_owned(),
        }
    }

    /// Returns an error for an unsupported feature at the current position.
    pub fn unsupported(&self) -> QueryError {
        QueryError::Unsupported(self.text.to_owned())
    }

    /// Consumes `text` if it comes next.
    pub fn skip(&mut self, text: &str) -> bool {
        let rest = self.text.strip_prefix(text);
        self.text = rest.map_or(self.text, skip_blank);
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
            .text
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'));
        let range = range.and_then(|(range, rest)| Some((duration(range)?, rest)));
        let (range, rest) = range.ok_or_else(|| self.expected("a range such as [5m]"))?;
        self.text = skip_blank(rest);
        Ok(range)
    }

    /// Returns whether `text` comes next.
    pub fn is_at(&self, text: &str) -> bool {
        self.text.starts_with(text)
    }

    /// Consumes `word` if it comes next as a whole word.
    pub fn skip_word(&mut self, word: &str) -> bool {
        self.peek_name() == Some(word) && self.skip(word)
    }

    /// Consumes the first of `choices` that comes next, and returns its value.
    pub fn one_of<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        let choice = choices.iter().find(|(text, _)| self.skip(text));
        choice.map(|(_, value)| *value)
    }

    /// Returns the identifier that comes next, without consuming it.
    pub fn peek_name(&self) -> Option<&'a str> {
        let mut words = self.text.split(|c: char| !c.is_alphanumeric() && c != '_');
        words.next().filter(|name| !name.is_empty())
    }

    /// Parses an identifier.
    pub fn name(&mut self) -> Result<String, QueryError> {
        let name = self
            .peek_name()
            .ok_or_else(|| self.expected("a label name"))?;
        self.skip(name);
        Ok(name.to_owned())
    }

    /// Consumes a number with optional units, such as `-1e-3` or `1m30s`, if one comes next.
    pub fn literal(&mut self) -> Option<&'a str> {
        let mut allows_sign = true;
        let is_end = |c: char| {
            let is_sign = allows_sign && matches!(c, '+' | '-');
            allows_sign = matches!(c, 'e' | 'E');
            !is_sign && !c.is_alphanumeric() && c != '.'
        };
        let literal = self.text.split(is_end).next()?;
        let digits = literal.trim_start_matches(['+', '-', '.']);
        (digits.starts_with(|c: char| c.is_ascii_digit()) && self.skip(literal)).then_some(literal)
    }

    /// Parses a number, which the error describes as `expected`.
    pub fn number<T: FromStr>(&mut self, expected: &'static str) -> Result<T, QueryError> {
        let before = *self;
        let number = self.literal().and_then(|text| text.parse().ok());
        number.ok_or_else(|| before.expected(expected))
    }

    /// Parses the optional parameters of a parser, such as `a, b="c"`, where `a` means `a="a"`.
    pub fn parameters(&mut self) -> Result<Vec<(String, String)>, QueryError> {
        let mut parameters = Vec::new();
        let mut has_more = self.peek_name().is_some();
        while has_more {
            if parameters.len() == PARAMETERS_MAX {
                return Err(QueryError::TooMany("parser parameters", PARAMETERS_MAX));
            }
            let name = self.name()?;
            let value = if self.skip("=") {
                self.string()?
            } else {
                name.clone()
            };
            parameters.push((name, value));
            has_more = self.skip(",");
        }
        Ok(parameters)
    }

    /// Consumes any token. Returns its source text, and whether whitespace or a comment follows.
    pub fn token(&mut self) -> Option<(&'a str, bool)> {
        let text = self.text;
        let length = match text.as_bytes() {
            [] => return None,
            [b'"', ..] => text.len() - unquote(&text[1..])?.1.len(),
            [b'`', ..] => text[1..].find('`')? + 2,
            [b'|' | b'!' | b'=' | b'<' | b'>', b'=' | b'~', ..] => 2,
            _ => self
                .peek_name()
                .map_or(text.ceil_char_boundary(1), str::len),
        };
        let (token, rest) = text.split_at(length);
        self.text = skip_blank(rest);
        Some((token, self.text.len() < rest.len()))
    }

    /// Parses a double-quoted string with escapes, or a raw string in backticks.
    pub fn string(&mut self) -> Result<String, QueryError> {
        if let Some(rest) = self.text.strip_prefix('`') {
            let (text, rest) = rest
                .split_once('`')
                .ok_or_else(|| self.expected("a closing backtick"))?;
            self.text = skip_blank(rest);
            return Ok(text.to_owned());
        }
        let text = self.text.strip_prefix('"');
        let (text, rest) = text
            .and_then(unquote)
            .ok_or_else(|| self.expected("a quoted string"))?;
        self.text = skip_blank(rest);
        Ok(text)
    }
}

/// Removes leading whitespace and comments.
fn skip_blank(mut text: &str) -> &str {
    while let Some(comment) = text.trim_start().strip_prefix('#') {
        text = comment.split_once('\n').map_or("", |(_, rest)| rest);
    }
    text.trim_start()
}

/// Parses a non-zero duration such as `1m30s`.
pub fn duration(text: &str) -> Option<Time> {
    // The cast saturates at both ends of the range.
    let nanoseconds = (signed_seconds(text.trim())? * 1e9).round() as Time;
    (nanoseconds > 0).then_some(nanoseconds.min(TIME_MAX))
}

/// Unescapes a Go string literal up to its closing quote. Log collectors format labels as Go
/// strings, which have more escape sequences than JSON strings.
pub fn unquote(text: &str) -> Option<(String, &str)> {
    let mut bytes = Vec::new();
    let mut rest = text;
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
