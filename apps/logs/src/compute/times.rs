//! The evaluation times of a metric query.

use std::ops::Range;

use super::limits::{LimitError, SERIES_POINTS_MAX};
use crate::line::Time;

/// The evenly spaced times at which a query is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvalTimes {
    first: Time,
    step: Time,
    /// Invariant: between 1 and [`SERIES_POINTS_MAX`].
    count: usize,
}

impl EvalTimes {
    /// Returns the single evaluation time of an instant query.
    pub fn instant(time: Time) -> Self {
        Self {
            first: time,
            step: 1,
            count: 1,
        }
    }

    /// Returns the evaluation times of a range query.
    ///
    /// # Errors
    /// Returns an error if the range contains no evaluation times, or too many.
    pub fn range(step: Time, first: Time, last: Time) -> Result<Self, LimitError> {
        let range = last.checked_sub(first).ok_or(LimitError::InvalidRange)?;
        let after_first = range.checked_div(step).ok_or(LimitError::InvalidRange)?;
        if after_first >= SERIES_POINTS_MAX {
            return Err(LimitError::SeriesPoints);
        }
        let count = after_first as usize + 1;
        Ok(Self { first, step, count })
    }

    pub(super) fn count(self) -> usize {
        self.count
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Time> {
        (0..self.count as u64).map(move |index| self.first + index * self.step)
    }

    /// Returns the time range of the lines that must be read, given that each point covers a window
    /// of length `range` that ends `offset` before that point.
    pub fn lines(self, range: Time, offset: Time) -> Range<Time> {
        let last = self.first + (self.count as u64 - 1) * self.step;
        // A point's window excludes its start and includes its end.
        (self.first + 1).saturating_sub(range + offset)..(last + 1).saturating_sub(offset)
    }

    /// Returns the indexes of the points whose window contains `time`.
    pub(super) fn points(self, time: Time, range: Time, offset: Time) -> Range<usize> {
        let time = time.saturating_add(offset);
        self.first_index_from(time)..self.first_index_from(time.saturating_add(range))
    }

    /// Returns the index of the first point at or after `time`, or `count` if there is none.
    fn first_index_from(self, time: Time) -> usize {
        let index = time.saturating_sub(self.first).div_ceil(self.step) as usize;
        index.min(self.count)
    }
}
