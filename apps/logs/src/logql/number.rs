//! Converts label values to numbers, and compares numbers.

use super::cursor::Cursor;

/// A comparison operator.
pub type Comparison = fn(&f64, &f64) -> bool;

/// Consumes a comparison operator if one comes next.
pub fn take_comparison(rest: &mut Cursor<'_>) -> Option<Comparison> {
    rest.one_of::<Comparison>(&[
        ("==", f64::eq),
        ("!=", f64::ne),
        (">=", f64::ge),
        ("<=", f64::le),
        (">", f64::gt),
        ("<", f64::lt),
    ])
}

/// The syntax of a numeric label value.
#[derive(Clone, Copy, Debug)]
pub enum Conversion {
    /// A floating-point number.
    Number,
    /// A duration such as `1m2.5s`, which is converted to seconds.
    Duration,
}

impl Conversion {
    /// Converts a value, or returns `None` if it has a different syntax.
    pub fn apply(self, text: &str) -> Option<f64> {
        match self {
            Self::Number => text.parse().ok(),
            // Only the durations in a query may use days, weeks and years.
            Self::Duration if text.contains(['d', 'w', 'y']) => None,
            Self::Duration => signed_seconds(text),
        }
    }

    /// Describes the failure to convert the label `name`.
    pub fn failure(self, name: &str) -> String {
        match self {
            Self::Number => format!("{name} is not a number"),
            Self::Duration => format!("{name} is not a duration"),
        }
    }
}

/// Parses a duration in a query.
pub fn signed_seconds(text: &str) -> Option<f64> {
    match text.strip_prefix('-') {
        Some(text) => seconds(text).map(|seconds| -seconds),
        None => seconds(text.strip_prefix('+').unwrap_or(text)),
    }
}

/// Parses a duration with Go's units, days, weeks and years. This does not use `humantime`, which
/// panics on some overflows and accepts values that are not durations in LogQL, such as `5M`.
fn seconds(mut rest: &str) -> Option<f64> {
    if rest == "0" {
        return Some(0.0);
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut nanoseconds = 0.0;
    loop {
        let (number, after) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let unit = match unit {
            "ns" => 1.0,
            // The micro sign and the Greek letter mu.
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            "d" => 86_400e9,
            "w" => 604_800e9,
            "y" => 31_536_000e9,
            _ => return None,
        };
        // Rounding makes equal durations in different units compare as equal.
        nanoseconds += (number.parse::<f64>().ok()? * unit).round();
        if after.is_empty() {
            return Some(nanoseconds / 1e9);
        }
        rest = after;
    }
}
