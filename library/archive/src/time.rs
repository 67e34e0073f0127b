//! Parsing and formatting of points in time.

use std::fmt;
use std::time::{Duration, SystemTime};

use chrono::{DateTime, NaiveDateTime};
use littleraft::Replica;
use littleraft::internal::to_unix_nanos;
use littleraft::raw::RawStateMachine;

pub(crate) const NANOS_PER_SECOND: u64 = 1_000_000_000;
pub(crate) const NANOS_PER_MINUTE: u64 = 60 * NANOS_PER_SECOND;
pub(crate) const NANOS_PER_HOUR: u64 = 60 * NANOS_PER_MINUTE;
pub(crate) const NANOS_PER_DAY: u64 = 24 * NANOS_PER_HOUR;

const HINT: &str = "expected a time such as '2026-12-20 03:12:07' (in UTC), '2026-12-20 05:12:07 \
    +02:00' or '10m ago'";

/// Returns the cluster time on this replica, in nanoseconds since the Unix epoch.
pub(crate) fn cluster_time<M: RawStateMachine>(replica: &Replica<M>) -> u64 {
    to_unix_nanos(replica.status().time)
}

/// Parses a time such as `2026-12-20 03:12:07`, `2026-12-20T05:12:07.25+02:00` or `10m ago`. A time
/// without an offset is in UTC.
///
/// # Errors
/// Returns a description of the accepted formats if the text is not a valid time.
pub fn parse(text: &str) -> Result<SystemTime, String> {
    let text = text.trim();
    let time = match text.strip_suffix("ago") {
        Some(before) => humantime::parse_duration(before.trim())
            .ok()
            .and_then(|before| SystemTime::now().checked_sub(before)),
        None => parse_date(text),
    };
    time.ok_or_else(|| HINT.into())
}

fn parse_date(text: &str) -> Option<SystemTime> {
    let text = text.trim_end_matches("UTC").trim_end_matches('Z').trim();
    let text = text.replacen('T', " ", 1);
    let formats = ["%F %T%.f", "%F %R"];
    let time = formats.into_iter().find_map(|format| {
        let zoned = DateTime::parse_from_str(&text, &format!("{format} %#z"));
        let plain = || NaiveDateTime::parse_from_str(&text, format);
        zoned
            .map(|parsed| parsed.naive_utc())
            .or_else(|_| plain())
            .ok()
    })?;
    let nanos = time.and_utc().timestamp_nanos_opt()?;
    Some(system_time(nanos.try_into().ok()?))
}

/// A wrapper that displays a time in a format that [`parse`] accepts, rounded down to a
/// millisecond.
#[derive(Clone, Copy, Debug)]
pub struct Utc(pub SystemTime);

impl Utc {
    /// Rounds up instead, so that the displayed start of a range lies within the range.
    pub fn after(time: SystemTime) -> Self {
        Self(time + Duration::from_nanos(999_999))
    }
}

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} UTC",
            calendar(to_unix_nanos(self.0)).format("%F %T%.3f")
        )
    }
}

/// Converts nanoseconds since the Unix epoch to a `SystemTime`.
pub(crate) fn system_time(nanos: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos)
}

/// Returns a duration in nanoseconds.
pub(crate) fn duration_nanos(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}

pub(crate) fn calendar(nanos: u64) -> NaiveDateTime {
    DateTime::from_timestamp_nanos(nanos.try_into().unwrap_or(i64::MAX)).naive_utc()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_offset_is_utc() {
        for text in [
            "2026-12-20 03:12:00",
            "2026-12-20 03:12",
            "2026-12-20T03:12:00Z",
            "2026-12-20 03:12:00.000 UTC",
            "2026-12-20T05:12:00+02:00",
            "2026-12-20 05:12:00 +0200",
            "2026-12-19 22:12 -05",
        ] {
            let shown = parse(text).map(|parsed| Utc(parsed).to_string());
            assert_eq!(
                shown.as_deref(),
                Ok("2026-12-20 03:12:00.000 UTC"),
                "{text}"
            );
        }
        for text in [
            "2026-12-20 03:12:00 CET",
            "2026-12-20",
            "03:12",
            "ago",
            "1960-01-01 00:00",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        let before = parse("1h 30m ago").expect("time should be valid").elapsed();
        assert_eq!(
            before.expect("time should be in the past").as_secs() / 60,
            90
        );
    }
}
