//! Flags for automatic compaction.

use std::time::Duration;

use clap::ValueEnum;
use littleraft_cli::times;

use super::ConfigError;

/// The unit of --auto-compaction-retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CompactionMode {
    /// A duration.
    Periodic,
    /// A number of revisions.
    Revision,
}

/// The amount of key history to retain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Retain every revision that was current at some point within this duration.
    Time(Duration),
    /// A fixed number of revisions.
    Revisions(i64),
}

/// Returns the amount of history to retain, or `None` to retain everything.
pub(super) fn retention(
    mode: CompactionMode,
    text: &str,
) -> Result<Option<Retention>, ConfigError> {
    let bad = |wanted| ConfigError::Retention { text: text.into(), wanted };
    let number = text.parse::<u32>().ok();
    if text.is_empty() || number == Some(0) {
        return Ok(None);
    }
    Ok(Some(match mode {
        CompactionMode::Revision => {
            let number = number.ok_or_else(|| bad("a number of revisions"));
            Retention::Revisions(number?.into())
        }
        CompactionMode::Periodic => {
            let hours = number.map(|hours| Duration::from_secs(3600) * hours);
            let time = hours.or_else(|| times::duration(text));
            let time = time.filter(|time| !time.is_zero());
            Retention::Time(time.ok_or_else(|| bad("a duration such as 30m or 12h"))?)
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_number_means_hours_or_revisions() {
        use CompactionMode::{Periodic, Revision};
        let time = |seconds| Some(Retention::Time(Duration::from_secs(seconds)));
        for (mode, text, expected) in [
            (Periodic, "0", None),
            (Revision, "0", None),
            (Periodic, "", None),
            (Periodic, "2", time(7200)),
            (Periodic, "1h30m", time(5400)),
            (Periodic, "5s", time(5)),
            (Revision, "1000", Some(Retention::Revisions(1000))),
        ] {
            assert_eq!(retention(mode, text), Ok(expected), "{text}");
        }
        for (mode, text) in
            [(Periodic, "-1"), (Periodic, "soon"), (Periodic, "0s"), (Revision, "1h")]
        {
            assert!(retention(mode, text).is_err(), "{text}");
        }
    }
}
