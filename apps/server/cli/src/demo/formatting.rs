//! Formatting helpers for numbers and paths.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Formats a duration, such as `1.4 ms` or `734 ms`.
pub fn ms(time: Duration) -> String {
    let ms = time.as_secs_f64() * 1e3;
    if ms < 10.0 {
        format!("{ms:.1} ms")
    } else {
        format!("{ms:.0} ms")
    }
}

/// Formats a number with thousands separators, such as `12,345`.
pub fn count(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Returns the last line of a log.
pub fn last_log_line(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let line = text.lines().rev().find(|line| !line.trim().is_empty());
    line.unwrap_or("the log is empty").trim().into()
}

/// Returns `path` in a form that can be run as a shell command. The result is relative to the
/// current directory if possible.
pub fn shortest(path: &Path) -> PathBuf {
    let here = std::env::current_dir();
    let short = here
        .ok()
        .and_then(|here| path.strip_prefix(here).ok().map(PathBuf::from));
    match short {
        Some(short) if short.components().count() == 1 => Path::new(".").join(short),
        Some(short) => short,
        None => path.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_are_formatted() {
        assert_eq!(count(0), "0");
        assert_eq!(count(999), "999");
        assert_eq!(count(1_000), "1,000");
        assert_eq!(count(1_234_567), "1,234,567");
        assert_eq!(ms(Duration::from_micros(1_440)), "1.4 ms");
        assert_eq!(ms(Duration::from_millis(734)), "734 ms");
    }
}
