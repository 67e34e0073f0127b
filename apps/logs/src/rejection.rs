//! Validates lines. Invalid lines are rejected, but the other lines of the request are stored,
//! because collectors do not retry a rejected request.

use std::fmt;

use chrono::{DateTime, SecondsFormat};
use thiserror::Error;

use crate::line::{
    Batch, LABELS_BYTES_MAX, Labels, MALFORMED_TIME, Record, SECOND, Time, is_label_name,
};

/// The maximum size of a line in bytes.
pub const LINE_BYTES_MAX: usize = 256 << 10;
/// How far a timestamp may be ahead of the host's date.
pub const FUTURE_MAX: Time = 10 * 60 * SECOND;
/// The maximum number of rejected lines that a response lists individually. Further rejected lines
/// are only counted.
const LISTED_MAX: usize = 10;
/// The maximum number of characters of a stream's labels that a response quotes.
const LABEL_CHARS_MAX: usize = 1_000;

/// The reason why a line is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
enum Reason {
    #[error(
        "missing or malformed labels: a stream needs at least one label, as in {{app=\"mail\"}}"
    )]
    MissingOrMalformedLabels,
    #[error("invalid name of a label; names must match [a-zA-Z_][a-zA-Z0-9_]*")]
    InvalidName,
    #[error("labels too large: {0} bytes in memory (limit: {LABELS_BYTES_MAX})")]
    LargeLabels(usize),
    #[error("line too long: {0} bytes (limit: {LINE_BYTES_MAX})")]
    TooLong(usize),
    #[error("malformed entry or timestamp; expected Unix time in nanoseconds")]
    Malformed,
    #[error("timestamp too new: more than 10 minutes in the future")]
    Future,
    #[error("timestamp too old: outside the retention period")]
    TooOld,
}

/// A summary of the rejected lines of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejections {
    /// The descriptions of the first [`LISTED_MAX`] rejected lines.
    listed: Vec<String>,
    rejected: usize,
    total: usize,
}

/// Uses Loki's message format, which is familiar to users from the logs of their collectors.
impl fmt::Display for Rejections {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.listed {
            writeln!(out, "{line},")?;
        }
        let Self {
            rejected, total, ..
        } = self;
        write!(out, "total ignored: {rejected} out of {total}")
    }
}

impl Rejections {
    /// Removes the invalid lines from a batch. Returns `None` if all lines are valid.
    pub fn remove_invalid(batch: &mut Batch, now: Time, age_max: Time) -> Option<Self> {
        let mut rejection = Self::default();
        for (labels, lines) in &mut batch.streams {
            rejection.total += lines.len();
            let stream_reason = stream_reason(labels);
            lines.retain(|line| {
                let reason = stream_reason.or_else(|| line_reason(line, now, age_max));
                if let Some(reason) = reason {
                    rejection.add(labels, line.time, reason);
                }
                reason.is_none()
            });
        }
        batch.streams.retain(|(_, lines)| !lines.is_empty());
        (rejection.rejected > 0).then_some(rejection)
    }

    /// Returns the number of rejected lines.
    pub fn count(&self) -> usize {
        self.rejected
    }

    /// Records a rejected line.
    fn add(&mut self, labels: &Labels, time: Time, reason: Reason) {
        self.rejected += 1;
        if self.listed.len() < LISTED_MAX {
            let time = DateTime::from_timestamp_nanos(time.try_into().unwrap_or(i64::MAX));
            let time = time.to_rfc3339_opts(SecondsFormat::Nanos, true);
            let labels = labels.to_string();
            self.listed.push(format!(
                "entry with timestamp {time} ignored, reason: '{reason}' for stream: \
                 {labels:.LABEL_CHARS_MAX$}"
            ));
        }
    }
}

fn stream_reason(labels: &Labels) -> Option<Reason> {
    match labels.bytes() {
        0 => Some(Reason::MissingOrMalformedLabels),
        bytes if bytes > LABELS_BYTES_MAX => Some(Reason::LargeLabels(bytes)),
        _ if has_invalid_name(labels) => Some(Reason::InvalidName),
        _ => None,
    }
}

fn has_invalid_name(labels: &Labels) -> bool {
    labels.iter().any(|(name, _)| !is_label_name(name))
}

fn line_reason(line: &Record, now: Time, age_max: Time) -> Option<Reason> {
    let bytes = line.text.len() + line.metadata.bytes();
    if bytes > LINE_BYTES_MAX {
        Some(Reason::TooLong(bytes))
    } else if line.time == MALFORMED_TIME {
        Some(Reason::Malformed)
    } else if line.time > now.saturating_add(FUTURE_MAX) {
        Some(Reason::Future)
    } else if line.time.saturating_add(age_max) < now {
        Some(Reason::TooOld)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_lines_are_removed_and_reported() {
        let now = FUTURE_MAX;
        let age_max = 100;
        let line = |time, text: &str| Record {
            time,
            text: text.to_owned(),
            metadata: Labels::default(),
        };
        let labels = |app: &str| Labels::from_iter([("app".to_owned(), app.to_owned())]);
        let long = "x".repeat(LINE_BYTES_MAX + 1);
        let good = vec![line(now, "one"), line(now - age_max, &long[1..])];
        let bad = vec![
            line(now, &long),
            line(now - age_max - 1, ""),
            line(now + FUTURE_MAX + 1, ""),
        ];
        let mut batch = Batch {
            streams: vec![
                (labels("bad"), bad.clone()),
                (labels("both"), [&good[..], &bad].concat()),
                (Labels::default(), good.clone()),
                (labels(&long), vec![line(now, "one")]),
            ],
            ..Batch::default()
        };
        let rejection = Rejections::remove_invalid(&mut batch, now, age_max)
            .expect("some lines should be rejected");
        assert_eq!(batch.streams, [(labels("both"), good)]);
        let text = rejection.to_string();
        for part in [
            "(limit: 262144)' for stream: {app=\"bad\"},\n",
            "entry with timestamp 1970-01-01T00:09:59.999999899Z ignored, reason: 'timestamp too \
             old",
            "timestamp too new",
            "at least one label, as in {app=\"mail\"}' for stream: {},\n",
            "labels too large: 262228 bytes in memory (limit: 16384)",
            "total ignored: 9 out of 11",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(Rejections::remove_invalid(&mut batch, now, age_max), None);
    }
}
