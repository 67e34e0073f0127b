//! The `logfmt` parser, for lines such as `level=info msg="order received"`.

use std::borrow::Cow;
use std::iter;

use super::QueryError;
use super::cursor::{Cursor, unquote};
use super::entry::{Extracted, StageError};

type Field<'a> = (&'a str, Cow<'a, str>);

/// The options of a `logfmt` stage.
#[derive(Clone, Debug, Default)]
pub struct Logfmt {
    is_strict: bool,
    keeps_empty: bool,
    /// The label name and key of each field to extract. If empty, all fields are extracted.
    selected: Vec<(String, String)>,
}

impl Logfmt {
    /// Parses the flags and parameters of the stage.
    pub fn take(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        let mut parser = Self::default();
        loop {
            if rest.skip("--strict") {
                parser.is_strict = true;
            } else if rest.skip("--keep-empty") {
                parser.keeps_empty = true;
            } else {
                parser.selected = rest.parameters()?;
                return Ok(parser);
            }
        }
    }

    /// Extracts the fields of a line.
    pub fn extract(&self, text: &str, out: &mut Extracted) -> Result<(), StageError> {
        let extracted = self.extract_present(text, out);
        let mut selected = self.selected.iter();
        extracted.and(selected.try_for_each(|(name, _)| out.add(name, "")))
    }

    fn extract_present(&self, text: &str, out: &mut Extracted) -> Result<(), StageError> {
        for field in fields(text).filter(|field| field.is_ok() || self.is_strict) {
            let (key, value) = field?;
            if self.selected.is_empty() && (self.keeps_empty || !value.is_empty()) {
                out.add(key, &value)?;
            }
            for (name, _) in self.selected.iter().filter(|(_, wanted)| wanted == key) {
                out.add(name, &value)?;
            }
        }
        Ok(())
    }
}

/// Iterates over the fields of a line, continuing after invalid ones.
pub fn fields(mut rest: &str) -> impl Iterator<Item = Result<Field<'_>, StageError>> {
    iter::from_fn(move || {
        rest = rest.trim_start_matches(is_space);
        (!rest.is_empty()).then(|| take_field(&mut rest).ok_or(StageError::Logfmt))
    })
}

fn take_field<'a>(rest: &mut &'a str) -> Option<Field<'a>> {
    let key = take_until(rest, |c| is_space(c) || c == '=' || c == '"');
    if let Some(quoted) = rest.strip_prefix("=\"").filter(|_| !key.is_empty()) {
        *rest = quoted;
        // Find the end separately, so that an invalid escape does not affect the next field.
        let mut is_escaped = false;
        take_until(rest, |c| {
            let is_end = c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_end
        });
        *rest = rest.strip_prefix('"')?;
        return Some((key, unquote(quoted)?.0.into()));
    }
    let value = take_until(rest, is_space);
    let value = value.strip_prefix('=').unwrap_or(value);
    (!key.is_empty() && !value.contains(['=', '"'])).then_some((key, value.into()))
}

fn take_until<'a>(rest: &mut &'a str, is_end: impl FnMut(char) -> bool) -> &'a str {
    let (taken, after) = rest.split_at(rest.find(is_end).unwrap_or(rest.len()));
    *rest = after;
    taken
}

fn is_space(c: char) -> bool {
    c <= ' '
}
