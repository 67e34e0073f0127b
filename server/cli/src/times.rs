//! Duration parsing for command-line flags.

use std::time::Duration;

/// Parses a duration as etcdctl does, treating a bare number as seconds.
///
/// # Errors
/// Returns a usage hint if `text` is not a valid duration.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let is_bare = text.ends_with(|c: char| c.is_ascii_digit());
    let time = duration(&format!("{text}{}", if is_bare { "s" } else { "" }));
    time.ok_or_else(|| "expected a duration such as 500ms, 5s or 1m".into())
}

/// Parses a duration in Go's syntax, such as `1h30m` or `1.5s`.
pub fn duration(text: &str) -> Option<Duration> {
    let in_number = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text;
    let mut seconds = 0.0;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c| !in_number(c))?);
        let (unit, tail) = tail.split_at(tail.find(in_number).unwrap_or(tail.len()));
        let factor = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * factor;
        rest = tail;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_with_units() {
        assert_eq!(seconds("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(seconds("5"), Ok(Duration::from_secs(5)));
        assert!(seconds("5 parsecs").is_err());
        assert!(seconds("-1s").is_err());
    }
}
