//! Converts values between Hrana and SQLite.

use std::sync::Arc;

use libsql_hrana::proto::{Stmt, Value};
use rusqlite::Statement;
use rusqlite::types::ValueRef;

use crate::failure::Failure;

/// Binds a request's arguments to a statement.
///
/// # Errors
/// Returns an error if there are too few or too many arguments. SQLite would bind NULL for a
/// missing argument, which would hide mistakes.
pub fn bind(statement: &mut Statement<'_>, request: &Stmt) -> Result<(), Failure> {
    let (places, given) = (statement.parameter_count(), request.args.len());
    if given > places {
        return Err(invalid(format!(
            "too many parameters, expected {places} found {given}"
        )));
    }
    for place in 1..=places {
        let name = statement.parameter_name(place).map(str::to_owned);
        let named = name.as_deref().and_then(|name| named(request, name));
        let value = named
            .or_else(|| request.args.get(place - 1))
            .ok_or_else(|| {
                let place = name.unwrap_or_else(|| place.to_string());
                invalid(format!("value for parameter {place} not found"))
            })?;
        statement.raw_bind_parameter(place, to_sqlite(value))?;
    }
    Ok(())
}

/// Clients may omit the name's prefix character.
fn named<'a>(request: &'a Stmt, name: &str) -> Option<&'a Value> {
    let mut named = request.named_args.iter();
    let argument = named.find(|argument| argument.name == name || argument.name == name[1..])?;
    Some(&argument.value)
}

fn invalid(what: String) -> Failure {
    let text = format!("Arguments do not match SQL parameters: {what}");
    Failure::new("ARGS_INVALID", text)
}

fn to_sqlite(value: &Value) -> ValueRef<'_> {
    match value {
        Value::None | Value::Null => ValueRef::Null,
        Value::Integer { value } => ValueRef::Integer(*value),
        Value::Float { value } => ValueRef::Real(*value),
        Value::Text { value } => ValueRef::Text(value.as_bytes()),
        Value::Blob { value } => ValueRef::Blob(value),
    }
}

/// Converts a SQLite value to a Hrana value. Invalid UTF-8 in text is replaced.
pub fn from_sqlite(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(value) => Value::Integer { value },
        ValueRef::Real(value) => Value::Float { value },
        ValueRef::Text(value) => Value::Text {
            value: Arc::from(String::from_utf8_lossy(value)),
        },
        ValueRef::Blob(value) => Value::Blob {
            value: value.to_vec().into(),
        },
    }
}

/// Returns the value if it is an infinite float. SQLite has no NaN.
pub fn as_infinity(value: &Value) -> Option<f64> {
    match value {
        Value::Float { value } if value.is_infinite() => Some(*value),
        _ => None,
    }
}

/// Replaces each `null` that `serde_json` wrote for one of `infinities` with `1e999` or `-1e999`,
/// which JavaScript and Python parse as infinite.
pub fn restore_infinities(json: Vec<u8>, infinities: &[f64]) -> Vec<u8> {
    if infinities.is_empty() {
        return json;
    }
    // The pattern cannot match inside a JSON string, because quotes in strings are escaped.
    let json = String::from_utf8_lossy(&json);
    let mut parts = json.split(r#"{"type":"float","value":null}"#);
    let mut restored = parts.next().unwrap_or_default().to_owned();
    for (infinity, part) in infinities.iter().zip(parts) {
        let sign = if *infinity < 0.0 { "-" } else { "" };
        restored += &format!(r#"{{"type":"float","value":{sign}1e999}}{part}"#);
    }
    restored.into_bytes()
}

/// Returns the approximate in-memory size of a value in bytes.
pub fn bytes(value: &Value) -> usize {
    32 + match value {
        Value::Text { value } => value.len(),
        Value::Blob { value } => value.len(),
        _ => 0,
    }
}
