//! Evaluates range aggregations.

use std::collections::{HashMap, hash_map};
use std::ops::Range;

use super::{Budget, EvalError, EvalTimes, Matrix, Values};
use crate::line::{Labels, Line, Time};
use crate::logql::{DETECTED_LEVEL, Entry, Function, Operator, RangeAggregation, labeled_level};
use crate::logs::{IsCanceled, Logs, ReadUnit, SelectError, check_canceled};
use crate::parquet::Times;

/// The lines of one series.
struct Tally {
    /// The change in the line and byte counts at each evaluation time, with one extra slot at the
    /// end.
    changes: Vec<Delta>,
    /// The unwrapped values, in unspecified order.
    samples: Vec<(Time, f64)>,
}

/// A change in the contents of a window.
#[derive(Clone, Copy, Default)]
struct Delta {
    lines: i64,
    bytes: i64,
}

/// Accumulates the lines of a range aggregation.
pub struct Accumulator<'a> {
    metric: &'a RangeAggregation,
    eval_times: EvalTimes,
    budget: &'a mut Budget,
    is_canceled: IsCanceled<'a>,
    series: HashMap<Labels, Tally>,
}

impl<'a> Accumulator<'a> {
    /// Creates an empty accumulator.
    pub fn new(
        metric: &'a RangeAggregation,
        eval_times: EvalTimes,
        budget: &'a mut Budget,
        is_canceled: IsCanceled<'a>,
    ) -> Self {
        Self {
            metric,
            eval_times,
            budget,
            is_canceled,
            series: HashMap::new(),
        }
    }

    /// Reads the lines and computes the series.
    pub fn evaluate(mut self, logs: &Logs) -> Result<Matrix, EvalError> {
        let Self {
            metric,
            is_canceled,
            ..
        } = self;
        let times = self.eval_times.lines(metric.range, metric.offset);
        let selects = |labels: &_| !is_canceled() && metric.query.selects(labels);
        for unit in logs.read_units(times, false, selects) {
            check_canceled(is_canceled)?;
            if let Some(streams) = self.read_times(&unit)? {
                for (labels, times) in streams.into_iter().filter(|(_, times)| !times.is_empty()) {
                    self.add(&Line::without_text(labels), &times)?;
                }
            } else {
                for line in unit.read().map_err(SelectError::File)? {
                    self.add(&line, &[line.record.time])?;
                }
            }
        }
        Ok(self.finish()?)
    }

    /// Returns the streams and timestamps of a unit, or `None` if its lines must be read in full.
    fn read_times(&self, unit: &ReadUnit<'_>) -> Result<Option<Vec<Times>>, SelectError> {
        if self.metric.needs_texts() {
            return Ok(None);
        }
        let share_points = |one, other| self.points(one) == self.points(other);
        let streams = unit.read_times(|name| self.metric.needs(name), share_points)?;
        let has_level = |(labels, _): &Times| labeled_level(labels).is_some();
        Ok(streams
            .filter(|streams| !self.metric.needs(DETECTED_LEVEL) || streams.iter().all(has_level)))
    }

    /// Returns the indexes of the points whose window contains `time`.
    fn points(&self, time: Time) -> Range<usize> {
        self.eval_times
            .points(time, self.metric.range, self.metric.offset)
    }

    /// Adds copies of `line` with the given timestamps, which must be in ascending order.
    fn add(&mut self, line: &Line, mut times: &[Time]) -> Result<(), EvalError> {
        check_canceled(self.is_canceled)?;
        let Self {
            metric, eval_times, ..
        } = *self;
        let Some(entry) = metric.query.process(line) else {
            return Ok(());
        };
        if let Some(kind) = entry.error() {
            return Err(EvalError::Pipeline(
                kind.to_owned(),
                Labels::clone(&line.labels),
            ));
        }
        if let Some(sample) = entry.sample {
            self.budget.add_sample()?;
            self.tally(&entry)?.samples.push((line.record.time, sample));
            return Ok(());
        }
        let changes = &mut self.tally(&entry)?.changes;
        let points = |time: &Time| eval_times.points(*time, metric.range, metric.offset);
        while let Some(Range { start, end }) = times.first().map(points) {
            let count = times.partition_point(|time| points(time) == (start..end));
            for (index, lines) in [(start, count as i64), (end, -(count as i64))] {
                changes[index].lines += lines;
                changes[index].bytes += lines * entry.text.len() as i64;
            }
            times = &times[count..];
        }
        Ok(())
    }

    fn tally(&mut self, entry: &Entry<'_>) -> Result<&mut Tally, EvalError> {
        Ok(
            match self.series.entry(self.metric.grouping.entry_key(entry)) {
                hash_map::Entry::Occupied(series) => series.into_mut(),
                hash_map::Entry::Vacant(series) => {
                    let points = self.eval_times.count();
                    self.budget.add_series(series.key(), points)?;
                    series.insert(Tally {
                        changes: vec![Delta::default(); points + 1],
                        samples: Vec::new(),
                    })
                }
            },
        )
    }

    fn finish(mut self) -> Result<Matrix, SelectError> {
        let mut matrix = Matrix::new();
        let seconds = self.metric.range as f64 / 1e9;
        for (labels, Tally { changes, samples }) in std::mem::take(&mut self.series) {
            let values = match self.metric.function {
                Function::Lines | Function::Absent => totals(&changes, |lines, _| lines),
                Function::LinesPerSecond => totals(&changes, |lines, _| lines / seconds),
                Function::Bytes => totals(&changes, |_, bytes| bytes),
                Function::BytesPerSecond => totals(&changes, |_, bytes| bytes / seconds),
                Function::Unwrapped(operator) => self.windows(samples, operator)?,
            };
            matrix.insert(labels, values);
        }
        if self.metric.function == Function::Absent {
            let absent = |index: usize| {
                matrix
                    .values()
                    .all(|values| values[index].is_none())
                    .then_some(1.0)
            };
            let values = (0..self.eval_times.count()).map(absent).collect();
            return Ok([(self.metric.query.required_labels(), values)].into());
        }
        Ok(matrix)
    }

    /// Applies `operator` to the samples in the window of each point.
    fn windows(
        &self,
        mut samples: Vec<(Time, f64)>,
        operator: Operator,
    ) -> Result<Values, SelectError> {
        samples.sort_unstable_by_key(|(time, _)| *time);
        let window = |index| {
            check_canceled(self.is_canceled)?;
            let start = samples.partition_point(|(time, _)| self.points(*time).end <= index);
            let end = samples.partition_point(|(time, _)| self.points(*time).start <= index);
            Ok(operator.apply(samples[start..end].iter().map(|(_, value)| *value)))
        };
        (0..self.eval_times.count()).map(window).collect()
    }
}

/// Applies `function` to the number of lines and bytes in each non-empty window.
fn totals(changes: &[Delta], function: impl Fn(f64, f64) -> f64) -> Values {
    let mut lines = 0;
    let mut bytes = 0;
    let advance = |delta: &Delta| {
        lines += delta.lines;
        bytes += delta.bytes;
        (lines > 0).then(|| function(lines as f64, bytes as f64))
    };
    changes[..changes.len() - 1].iter().map(advance).collect()
}
