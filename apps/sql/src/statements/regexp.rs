//! The `REGEXP` operator, which SQLite parses but does not implement.

use std::borrow::Cow;

use regex_lite::{Regex, RegexBuilder};
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::ValueRef;
use thiserror::Error;

/// The maximum length of a `LIKE`, `GLOB` or `REGEXP` pattern in bytes. SQLite recurses for each
/// wildcard, and its default limit can overflow the stack.
pub const PATTERN_BYTES_MAX: i32 = 5_000;
/// The maximum size of a compiled pattern, in which repetitions are expanded.
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// The maximum number of capture groups. A search allocates memory for each combination of a group
/// and a state of the compiled pattern.
const GROUPS_MAX: usize = 100;

#[derive(Debug, Error)]
enum PatternError {
    #[error("REGEXP pattern is too long (limit: {PATTERN_BYTES_MAX} bytes)")]
    TooLong,
    #[error("REGEXP pattern has too many capture groups (limit: {GROUPS_MAX})")]
    TooManyGroups,
    #[error("invalid REGEXP pattern: {0}")]
    Invalid(#[from] regex_lite::Error),
}

/// Registers `regexp(pattern, text)`, which may also be used in constraints and indexes.
///
/// # Errors
/// Returns an error if SQLite cannot register the function.
pub fn register(connection: &Connection) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8
        | FunctionFlags::SQLITE_DETERMINISTIC
        | FunctionFlags::SQLITE_INNOCUOUS;
    connection.create_scalar_function("regexp", 2, flags, is_match)
}

fn is_match(context: &mut Context<'_>) -> rusqlite::Result<Option<bool>> {
    let [Some(pattern), Some(text)] = [0, 1].map(|at| to_text(context.get_raw(at))) else {
        return Ok(None);
    };
    // SQLite caches a constant pattern until the statement ends.
    let regex = context.get_or_create_aux(0, |_| compile(&pattern))?;
    Ok(Some(regex.is_match(&text)))
}

fn compile(pattern: &str) -> Result<Regex, PatternError> {
    if pattern.len() > PATTERN_BYTES_MAX as usize {
        return Err(PatternError::TooLong);
    }
    let regex = RegexBuilder::new(pattern)
        .dot_matches_new_line(true)
        .size_limit(COMPILED_BYTES_MAX)
        .build()?;
    // The first group is the whole match.
    if regex.captures_len() - 1 > GROUPS_MAX {
        return Err(PatternError::TooManyGroups);
    }
    Ok(regex)
}

fn to_text(value: ValueRef<'_>) -> Option<Cow<'_, str>> {
    match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string().into()),
        // Like SQLite, `Debug` keeps the fraction of 1.0.
        ValueRef::Real(number) => Some(format!("{number:?}").into()),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(String::from_utf8_lossy(bytes)),
    }
}
