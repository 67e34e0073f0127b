//! The limits of metric queries.

use thiserror::Error;

use crate::line::Labels;
use crate::logs::RESULT_BYTES_MAX;

/// The maximum number of points per series, as in Loki.
pub const SERIES_POINTS_MAX: u64 = 11_000;
/// The maximum total number of points in all series. This limit bounds memory usage, and is higher
/// than the number of points that a graph can display.
const TOTAL_POINTS_MAX: usize = 500_000;
/// The memory limit for the labels of all series.
pub const LABEL_BYTES_MAX: usize = RESULT_BYTES_MAX;
/// The maximum number of unwrapped values, each of which takes 16 bytes.
pub const SAMPLES_MAX: usize = 8_000_000;

/// The reason why a metric query cannot be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LimitError {
    /// The step is zero, or the range ends before it starts.
    #[error("invalid range: the step must be positive, and the end must not precede the start")]
    InvalidRange,
    /// There are too many points per series.
    #[error("too many points per series (limit: {SERIES_POINTS_MAX}); increase the step")]
    SeriesPoints,
    /// There are too many points in all series combined.
    #[error(
        "too many points in all series (limit: {TOTAL_POINTS_MAX}); increase the step, or \
         aggregate with `sum by (...)`"
    )]
    TotalPoints,
    /// The labels of the series are too large.
    #[error(
        "series labels are too large (limit: {LABEL_BYTES_MAX} bytes); aggregate with `sum by \
         (...)`"
    )]
    Labels,
    /// There are too many unwrapped values.
    #[error("too many unwrapped values (limit: {SAMPLES_MAX}); reduce the time range")]
    Samples,
}

/// The memory that a query has used. All of its range aggregations share one budget, because their
/// results can be in memory at the same time.
#[derive(Debug, Default)]
pub struct Budget {
    points: usize,
    label_bytes: usize,
    pub(super) samples: usize,
}

impl Budget {
    /// Accounts for a new series.
    pub fn add_series(&mut self, labels: &Labels, points: usize) -> Result<(), LimitError> {
        self.points += points;
        self.label_bytes += labels.bytes();
        if self.points > TOTAL_POINTS_MAX {
            return Err(LimitError::TotalPoints);
        }
        if self.label_bytes > LABEL_BYTES_MAX {
            return Err(LimitError::Labels);
        }
        Ok(())
    }

    /// Accounts for an unwrapped value.
    pub fn add_sample(&mut self) -> Result<(), LimitError> {
        self.samples += 1;
        if self.samples > SAMPLES_MAX {
            return Err(LimitError::Samples);
        }
        Ok(())
    }
}
