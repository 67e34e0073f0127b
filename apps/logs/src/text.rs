//! Repairs invalid text in a request, so that one line cannot fail the others. Each invalid
//! sequence becomes U+FFFD.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::Value;

/// Converts bytes to a string, and copies them only if they are invalid.
pub fn lossy(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into())
}

/// Converts a JSON value of any type to text. Strings are unchanged, and `null` is empty.
pub fn json_text(json: Value) -> String {
    match json {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Replaces invalid UTF-8 in JSON, and the unpaired surrogates that result from truncating a string
/// in Java or JavaScript.
pub fn lossy_json(json: &[u8]) -> Cow<'_, str> {
    static ESCAPES: LazyLock<Regex> = LazyLock::new(|| {
        let pattern =
            r"\\\\|\\u[dD][89abAB]\w\w\\u[dD][c-fC-F]\w\w|(\\u[dD][89a-fA-F][[:xdigit:]]{2})";
        Regex::new(pattern).expect("regex should be valid")
    });
    let json = String::from_utf8_lossy(json);
    if !json.contains(r"\ud") && !json.contains(r"\uD") {
        return json;
    }
    let replace = |found: &Captures<'_>| found.get(1).map_or(&found[0], |_| "\u{fffd}").to_owned();
    ESCAPES.replace_all(&json, replace).into_owned().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_sequences_are_replaced() {
        let json = [&br#""\ud83d\ude00 \ud83d \ude00 \\ud83d "#[..], b"\xe9\""].concat();
        let text: String = serde_json::from_str(&lossy_json(&json)).unwrap();
        assert_eq!(text, "😀 \u{fffd} \u{fffd} \\ud83d \u{fffd}");
    }
}
