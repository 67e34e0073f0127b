//! Converts values between Hrana and SQLite.

use std::collections::HashMap;
use std::sync::Arc;

use libsql_hrana::proto::{NamedArg, Value};
use rusqlite::Statement;
use rusqlite::types::ValueRef;

use crate::codes;
use crate::failure::Failure;

/// Binds arguments to a statement as sqld does. Positional arguments apply only to `?` and `?N`,
/// because SQLite numbers all other parameters, including `$1`, in order of appearance.
///
/// # Errors
/// Returns an error if there are too few or too many arguments, or arguments of both kinds. SQLite
/// would bind NULL for a missing argument, which would hide mistakes.
pub fn bind(
    statement: &mut Statement<'_>,
    positional: &[Value],
    named: &[NamedArg],
) -> Result<(), Failure> {
    if !positional.is_empty() && !named.is_empty() {
        let text = "Specifying both positional and named arguments is not supported";
        return Err(Failure::new(codes::ARGS_BOTH_POSITIONAL_AND_NAMED, text));
    }
    let named: HashMap<_, _> = named.iter().map(|arg| (&*arg.name, &arg.value)).collect();
    let count = statement.parameter_count();
    let given = positional.len() + named.len();
    if given > count {
        return Err(invalid(format!(
            "too many parameters, expected {count} found {given}"
        )));
    }
    for index in 1..=count {
        let name = statement.parameter_name(index);
        let value = match name.filter(|name| !name.starts_with('?')) {
            // Clients may omit the name's prefix character.
            Some(name) => named.get(name).or_else(|| named.get(&name[1..])).copied(),
            None => positional.get(index - 1),
        };
        if let Some(value) = value {
            statement.raw_bind_parameter(index, to_sqlite(value))?;
        } else if statement.is_explain() == 0 {
            let name = name.map_or_else(|| index.to_string(), str::to_owned);
            return Err(invalid(format!("value for parameter {name} not found")));
        }
    }
    Ok(())
}

fn invalid(reason: String) -> Failure {
    let text = format!("Arguments do not match SQL parameters: {reason}");
    Failure::new(codes::ARGS_INVALID, text)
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
