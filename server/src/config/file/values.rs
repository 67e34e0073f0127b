//! The values of the configuration file, as the text of a flag.

use std::any::TypeId;
use std::path::PathBuf;

use clap::Arg;
use serde_json::{Number, Value};

/// The reason why a value has no equivalent on the command line.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("must be a value, not a mapping")]
    Mapping,
    #[error("is text, but looks like a number; put it in quotes")]
    Number,
    #[error("has a character that cannot be decoded; save the file as UTF-8")]
    Encoding,
}

/// Converts a value for `arg`. A list is joined with commas, and an unset value is empty.
pub(super) fn text(arg: &Arg, value: &Value) -> Result<String, ValueError> {
    match value {
        Value::Null => Ok(String::new()),
        Value::Bool(is_set) => Ok(is_set.to_string()),
        Value::Number(number) => number_text(arg, number),
        Value::String(text) if text.contains(char::REPLACEMENT_CHARACTER) => {
            Err(ValueError::Encoding)
        }
        Value::String(text) => Ok(text.clone()),
        Value::Array(items) => {
            let items: Result<Vec<_>, _> = items.iter().map(|item| text(arg, item)).collect();
            Ok(items?.join(","))
        }
        Value::Object(_) => Err(ValueError::Mapping),
    }
}

fn number_text(arg: &Arg, number: &Number) -> Result<String, ValueError> {
    let digits = match number.as_f64() {
        // The parser has lost the spelling, so `1.10` would name another directory or cluster.
        Some(_) if number.is_f64() && is_text(arg) => return Err(ValueError::Number),
        // A whole number, such as `8e9`, is displayed without a fraction or an exponent.
        Some(float) if number.is_f64() => float.to_string(),
        _ => number.to_string(),
    };
    Ok(if is_etcd_duration(arg) { digits + "ns" } else { digits })
}

/// Returns whether a flag has text. The hidden flags that do are unused.
fn is_text(arg: &Arg) -> bool {
    let parsed = arg.get_value_parser().type_id();
    !arg.is_hide_set() && (parsed == TypeId::of::<String>() || parsed == TypeId::of::<PathBuf>())
}

/// Returns whether a plain number is in nanoseconds. In our own flags, it is in seconds.
fn is_etcd_duration(arg: &Arg) -> bool {
    arg.get_long().is_some_and(|flag| flag.ends_with("watch-progress-notify-interval"))
}
