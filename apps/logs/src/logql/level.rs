//! Detects the log level of a line.
//!
//! Loki stores the level when it receives a line. Detecting it at query time keeps the heuristic
//! out of the replicated state, so that it can change without a format change.

use super::json::{self, Key};
use super::logfmt;
use crate::line::{Labels, Line};

/// The name of the metadata that holds the level.
pub const DETECTED_LEVEL: &str = "detected_level";
/// The labels and fields that may hold a level, in any letter case.
const FIELDS: [&str; 4] = ["level", "severity", "severity_text", "lvl"];
/// The spellings of each level, starting with the canonical one.
const SPELLINGS: [&[&str]; 7] = [
    &["trace", "trc"],
    &["debug", "dbg"],
    &["info", "inf", "information"],
    &["warn", "wrn", "warning"],
    &["error", "err"],
    &["critical", "crit"],
    &["fatal"],
];
/// The words that indicate a level in plain text, where "trace" usually has another meaning.
const KEYWORDS: [&str; 7] = [
    "debug", "info", "warn", "warning", "error", "critical", "fatal",
];

/// Returns the level of a line, or `unknown`.
pub fn detect(line: &Line) -> &str {
    let metadata = &line.record.metadata;
    let text = &line.record.text;
    labeled_level(&line.labels)
        .or_else(|| labeled_level(metadata))
        .or_else(|| otlp_level(metadata))
        .or_else(|| field_level(text))
        .or_else(|| keyword_level(text))
        .unwrap_or("unknown")
}

/// Returns the level that a label specifies.
pub fn labeled_level(labels: &Labels) -> Option<&str> {
    let mut labels = labels.iter();
    let (_, value) = labels.find(|(name, value)| is_one_of(name, &FIELDS) && !value.is_empty())?;
    Some(canonical(value).unwrap_or(value))
}

fn otlp_level(metadata: &Labels) -> Option<&'static str> {
    let number: usize = metadata.get("severity_number")?.parse().ok()?;
    // OpenTelemetry assigns four numbers to each level, starting at 1.
    let levels = ["trace", "debug", "info", "warn", "error", "fatal"];
    levels.get(number.checked_sub(1)? / 4).copied()
}

fn field_level(text: &str) -> Option<&'static str> {
    if !text.trim_start().starts_with('{') {
        let mut fields = logfmt::fields(text).flatten();
        return canonical(&fields.find(|(name, _)| is_one_of(name, &FIELDS))?.1);
    }
    let mut level = None;
    // A truncated line may still have a level before the syntax error.
    let _ = json::for_each_member(text, |key, value| {
        if matches!(key, Key::Name(name) if is_one_of(&name, &FIELDS)) {
            level = level.or_else(|| canonical(value.trim_matches('"')));
        }
        Ok(())
    });
    level
}

fn keyword_level(text: &str) -> Option<&'static str> {
    let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    canonical(words.find(|word| is_one_of(word, &KEYWORDS))?)
}

fn canonical(level: &str) -> Option<&'static str> {
    let spellings = SPELLINGS
        .iter()
        .find(|spellings| is_one_of(level, spellings));
    spellings.map(|spellings| spellings[0])
}

fn is_one_of(word: &str, words: &[&str]) -> bool {
    words.iter().any(|other| word.eq_ignore_ascii_case(other))
}
