//! The `REGEXP` operator, which SQLite parses but does not implement.

use std::borrow::Cow;
use std::sync::Arc;

use regex_lite::{Regex, RegexBuilder};
use rusqlite::Connection;
use rusqlite::Error::UserFunctionError;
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
/// The maximum number of compiled patterns per connection. The memory limit of a statement does not
/// cover them, because SQLite does not allocate them.
const CACHED_MAX: usize = 8;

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
    register_with(connection, Arc::default())
}

/// Each cached pattern holds a reference to `cached`, which therefore counts them.
fn register_with(connection: &Connection, cached: Arc<()>) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8
        | FunctionFlags::SQLITE_DETERMINISTIC
        | FunctionFlags::SQLITE_INNOCUOUS;
    connection.create_scalar_function("regexp", 2, flags, move |context| {
        is_match(context, &cached)
    })
}

fn is_match(context: &mut Context<'_>, cached: &Arc<()>) -> rusqlite::Result<Option<bool>> {
    let [Some(pattern), Some(text)] = [0, 1].map(|index| to_text(context.get_raw(index))) else {
        return Ok(None);
    };
    if let Some(entry) = context.get_aux::<(Regex, Arc<()>)>(0)? {
        return Ok(Some(entry.0.is_match(&text)));
    }
    let regex = compile(&pattern).map_err(|error| UserFunctionError(error.into()))?;
    let is_match = regex.is_match(&text);
    if Arc::strong_count(cached) <= CACHED_MAX {
        // SQLite caches a constant pattern until the statement ends.
        context.set_aux(0, (regex, Arc::clone(cached)))?;
    }
    Ok(Some(is_match))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_patterns_are_limited() {
        let connection = Connection::open_in_memory().unwrap();
        let cached = Arc::new(());
        let counter = Arc::downgrade(&cached);
        register_with(&connection, cached).unwrap();
        let sql = format!("SELECT 0{}", " + ('a' REGEXP 'a')".repeat(50));
        let inspect = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, counter.strong_count() - 1));
        assert_eq!(
            connection.query_row(&sql, [], inspect),
            Ok((50, CACHED_MAX))
        );
        assert_eq!(counter.strong_count(), 1);
    }
}
