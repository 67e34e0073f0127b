//! Evaluates metric queries.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use thiserror::Error;

use crate::line::{Labels, Line, Time};
use crate::logql::{Aggregation, Function, Grouping, Metric, Operator};

/// The maximum number of points per series, as in Loki.
const SERIES_POINTS_MAX: u64 = 11_000;
/// The maximum total number of points in all series. This limit bounds memory usage, and is higher
/// than the number of points that a graph can display.
const TOTAL_POINTS_MAX: usize = 500_000;
/// The memory limit for the labels of all series.
const LABEL_BYTES_MAX: usize = 256 << 20;

/// The evenly spaced times at which a query is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvalTimes {
    first: Time,
    step: Time,
    /// Invariant: between 1 and [`SERIES_POINTS_MAX`].
    count: usize,
}

/// The reason why a metric query cannot be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LimitError {
    /// The step is zero, or the range ends before it starts.
    #[error("invalid range: the step must be positive, and the end must not precede the start")]
    NoEvalTimes,
    /// There are too many points per series.
    #[error("too many points per series (limit: {SERIES_POINTS_MAX}); increase the step")]
    EvalTimes,
    /// There are too many series.
    #[error(
        "too many points in all series (limit: {TOTAL_POINTS_MAX}); increase the step, or aggregate \
         with `sum by (...)`"
    )]
    Numbers,
    /// The labels of the series are too large.
    #[error(
        "series labels are too large (limit: {LABEL_BYTES_MAX} bytes); aggregate with `sum by \
         (...)`"
    )]
    Labels,
}

impl EvalTimes {
    /// Returns the single evaluation time of an instant query.
    pub fn one(time: Time) -> Self {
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
    pub fn each(step: Time, first: Time, last: Time) -> Result<Self, LimitError> {
        let range = last.checked_sub(first).ok_or(LimitError::NoEvalTimes)?;
        let after_first = range.checked_div(step).ok_or(LimitError::NoEvalTimes)?;
        if after_first >= SERIES_POINTS_MAX {
            return Err(LimitError::EvalTimes);
        }
        let count = after_first as usize + 1;
        Ok(Self { first, step, count })
    }

    fn iter(self) -> impl Iterator<Item = Time> {
        (0..self.count as u64).map(move |at| self.first + at * self.step)
    }

    /// Returns the time range of the lines that must be read, given that each point covers a window
    /// of length `range` that ends at that point.
    pub fn lines(self, range: Time) -> Range<Time> {
        let last = self.first + (self.count as u64 - 1) * self.step;
        // A point's window excludes its start and includes its end.
        (self.first + 1).saturating_sub(range)..last + 1
    }

    /// Returns the index of the first point at or after `time`, or `count` if there is none.
    fn from(self, time: Time) -> usize {
        let at = time.saturating_sub(self.first).div_ceil(self.step) as usize;
        at.min(self.count)
    }
}

/// The points of a series. An evaluation time is omitted if its window contains no lines.
pub type Series = Vec<(Time, f64)>;

/// An optional value for each evaluation time.
type Numbers = Vec<Option<f64>>;

/// The change in the line and byte counts at each evaluation time, with one extra slot at the end.
type Changes = Vec<(i64, i64)>;

/// Accumulates the lines of a metric query.
pub struct Accumulator<'a> {
    eval_times: EvalTimes,
    range: Time,
    function: Function,
    grouping: Grouping,
    /// The aggregations that remain to be applied to the series.
    aggregations: &'a [Aggregation],
    series: HashMap<Labels, Changes>,
    label_bytes: usize,
}

impl<'a> Accumulator<'a> {
    /// Creates an empty accumulator.
    pub fn new(metric: &'a Metric, eval_times: EvalTimes) -> Self {
        let (mut aggregations, mut grouping) = (&metric.aggregations[..], Grouping::by_all());
        // If the innermost aggregation is a sum, compute the sum while reading the lines.
        // Otherwise, the intermediate result could contain one series per line.
        if let [outer @ .., last] = aggregations
            && last.operator == Operator::Sum
        {
            (aggregations, grouping) = (outer, last.grouping.clone());
        }
        Self {
            eval_times,
            range: metric.range,
            function: metric.function,
            grouping,
            aggregations,
            series: HashMap::new(),
            label_bytes: 0,
        }
    }

    /// Returns whether the grouping depends on this metadata name. If it does, lines that have this
    /// metadata must be read in full. Otherwise, only the stream and timestamp of each line are
    /// needed.
    pub fn needs(&self, metadata: &str) -> bool {
        self.grouping.has(metadata)
    }

    /// Returns whether all lines between two timestamps contribute to the same points.
    pub fn share_points(&self, one: Time, other: Time) -> bool {
        let moment = |time: Time| self.eval_times.from(time);
        let end = |time: Time| moment(time.saturating_add(self.range));
        moment(one) == moment(other) && end(one) == end(other)
    }

    /// Counts a line.
    ///
    /// # Errors
    /// Returns an error if there are too many series.
    pub fn add(&mut self, line: &Line) -> Result<(), LimitError> {
        self.add_all(line, &[line.record.time])
    }

    /// Counts copies of `line` with the given timestamps, which must be in ascending order.
    ///
    /// # Errors
    /// Returns an error if there are too many series.
    pub fn add_all(&mut self, line: &Line, times: &[Time]) -> Result<(), LimitError> {
        let Self {
            eval_times, range, ..
        } = *self;
        if self.series.len() * eval_times.count > TOTAL_POINTS_MAX {
            return Err(LimitError::Numbers);
        }
        if self.label_bytes > LABEL_BYTES_MAX {
            return Err(LimitError::Labels);
        }
        let changes = self.series.entry(self.grouping.of_line(line));
        let changes = changes.or_insert_with_key(|labels| {
            self.label_bytes += labels.bytes();
            vec![(0, 0); eval_times.count + 1]
        });
        let bytes = line.record.text.len() as i64;
        // Each line enters the window at one point and leaves it at a later one.
        for (sign, after) in [(1, 0), (-1, range)] {
            let moment = |time: Time| eval_times.from(time.saturating_add(after));
            let mut rest = times;
            while let [first, ..] = rest {
                let at = moment(*first);
                let together = rest.partition_point(|time| moment(*time) == at);
                changes[at].0 += sign * together as i64;
                changes[at].1 += sign * together as i64 * bytes;
                rest = &rest[together..];
            }
        }
        Ok(())
    }

    /// Computes the series.
    pub fn finish(self) -> Vec<(Labels, Series)> {
        let seconds = self.range as f64 / 1e9;
        let numbers = |changes: Changes| numbers(&changes, self.function, seconds);
        let series = self.series.into_iter();
        let series = series.map(|(labels, changes)| (labels, numbers(changes)));
        let mut series: BTreeMap<_, _> = series.collect();
        for aggregation in self.aggregations.iter().rev() {
            series = aggregate(aggregation, &series);
        }
        let with_times = |numbers: Numbers| {
            let numbers = self.eval_times.iter().zip(numbers);
            let numbers = numbers.filter_map(|(time, number)| Some((time, number?)));
            numbers.collect()
        };
        let series = series.into_iter();
        let series = series.map(|(labels, numbers)| (labels, with_times(numbers)));
        let series = series.filter(|(_, series): &(_, Series)| !series.is_empty());
        series.collect()
    }
}

fn numbers(changes: &Changes, function: Function, seconds: f64) -> Numbers {
    let (mut lines, mut bytes) = (0, 0);
    let number = |(more_lines, more_bytes): &(i64, i64)| {
        lines += more_lines;
        bytes += more_bytes;
        let number = match function {
            Function::Lines => lines as f64,
            Function::LinesPerSecond => lines as f64 / seconds,
            Function::Bytes => bytes as f64,
            Function::BytesPerSecond => bytes as f64 / seconds,
        };
        (lines > 0).then_some(number)
    };
    changes[..changes.len() - 1].iter().map(number).collect()
}

fn aggregate(
    aggregation: &Aggregation,
    series: &BTreeMap<Labels, Numbers>,
) -> BTreeMap<Labels, Numbers> {
    let mut groups: BTreeMap<Labels, Vec<&Numbers>> = BTreeMap::new();
    for (labels, numbers) in series {
        let group = groups.entry(aggregation.grouping.of(labels)).or_default();
        group.push(numbers);
    }
    let one = |group: Vec<&Numbers>| {
        let eval_times = 0..group[0].len();
        let at = |moment| group.iter().filter_map(move |numbers| numbers[moment]);
        eval_times
            .map(|moment| aggregation.operator.of(at(moment)))
            .collect()
    };
    groups
        .into_iter()
        .map(|(labels, group)| (labels, one(group)))
        .collect()
}

impl Operator {
    /// Aggregates values, or returns `None` if there are none.
    fn of(self, numbers: impl Iterator<Item = f64> + Clone) -> Option<f64> {
        let count = numbers.clone().count() as f64;
        let sum = || numbers.clone().sum::<f64>();
        let number = match self {
            Self::Sum => sum(),
            Self::Count => count,
            Self::Min => numbers.fold(f64::INFINITY, f64::min),
            Self::Max => numbers.fold(f64::NEG_INFINITY, f64::max),
            Self::Average => sum() / count,
        };
        (count > 0.0).then_some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Record;

    fn labels(labels: &[(&str, &str)]) -> Labels {
        let labels = labels.iter();
        let labels = labels.map(|(name, value)| (name.to_string(), value.to_string()));
        labels.collect()
    }

    /// Evaluates a query over sample lines of two apps.
    fn series(query: &str, eval_times: EvalTimes) -> Result<Vec<(String, Series)>, LimitError> {
        let lines = [
            (10, "mail", "info", "1"),
            (11, "mail", "error", "2"),
            (20, "web", "error", "333"),
            (21, "web", "error", "4"),
            (35, "web", "error", "5"),
        ];
        let lines = lines.map(|(time, app, level, text)| Line {
            number: time,
            labels: labels(&[("app", app)]).into(),
            record: Record {
                time: time * 1_000_000_000,
                text: text.to_owned(),
                metadata: labels(&[("level", level), ("trace_id", text)]),
            }
            .into(),
        });
        let metric = Metric::parse(query).expect(query);
        let mut counts = Accumulator::new(&metric, eval_times);
        lines.iter().try_for_each(|line| counts.add(line))?;
        let series = counts.finish();
        let seconds = |series: Series| {
            let series = series.into_iter();
            series
                .map(|(time, value)| (time / 1_000_000_000, value))
                .collect()
        };
        let series = series.into_iter();
        Ok(series
            .map(|(labels, points)| (labels.to_string(), seconds(points)))
            .collect())
    }

    #[test]
    fn lines_count_within_their_window() {
        let second = 1_000_000_000;
        let eval_times =
            EvalTimes::each(10 * second, 10 * second, 45 * second).expect("range should be valid");
        assert_eq!(eval_times.lines(10 * second), 1..40 * second + 1);
        for (query, expected) in [
            (
                "sum(count_over_time({}[10s]))",
                &[("{}", &[(10, 1.0), (20, 2.0), (30, 1.0), (40, 1.0)][..])][..],
            ),
            (
                "sum by (level, missing) (count_over_time({}[20s]))",
                &[
                    (r#"{level="error"}"#, &[(20, 2.0), (30, 3.0), (40, 2.0)]),
                    (r#"{level="info"}"#, &[(10, 1.0), (20, 1.0)]),
                ],
            ),
            (
                "sum(bytes_rate({}[20s])) by (app)",
                &[
                    (r#"{app="mail"}"#, &[(10, 0.05), (20, 0.1), (30, 0.05)]),
                    (r#"{app="web"}"#, &[(20, 0.15), (30, 0.2), (40, 0.1)]),
                ],
            ),
            ("count(rate({}[5s]))", &[("{}", &[(10, 1.0), (20, 1.0)])]),
            (
                "max(sum without (trace_id, level) (bytes_over_time({}[1h])))",
                &[("{}", &[(10, 1.0), (20, 3.0), (30, 4.0), (40, 5.0)])],
            ),
            (
                "avg by (app) (min(bytes_over_time({}[1m])) by (app, level))",
                &[
                    (
                        r#"{app="mail"}"#,
                        &[(10, 1.0), (20, 1.0), (30, 1.0), (40, 1.0)],
                    ),
                    (r#"{app="web"}"#, &[(20, 3.0), (30, 1.0), (40, 1.0)]),
                ],
            ),
        ] {
            let series = series(query, eval_times).expect(query);
            let expected = expected.iter();
            let expected = expected.map(|(labels, points)| (labels.to_string(), points.to_vec()));
            assert_eq!(series, expected.collect::<Vec<_>>(), "{query}");
        }
    }

    #[test]
    fn batched_and_single_lines_count_the_same() {
        let second = 1_000_000_000;
        let eval_times = EvalTimes::each(10 * second, 100 * second, 200 * second).expect("some");
        let metric = Metric::parse("count_over_time({}[25s])").expect("query should be valid");
        let line = Line::without_text(labels(&[("app", "mail")]).into());
        let times: Vec<_> = (0..100).map(|number| number * 3 * second).collect();
        let count = |parts: &[&[Time]]| {
            let mut counts = Accumulator::new(&metric, eval_times);
            let counted = parts
                .iter()
                .try_for_each(|part| counts.add_all(&line, part));
            counted.expect("series should be within the limits");
            counts.finish()
        };
        let alone: Vec<_> = times.chunks(1).collect();
        assert_eq!(count(&[&times]), count(&alone));
        let counts = Accumulator::new(&metric, eval_times);
        let alike = times.chunk_by(|one, other| counts.share_points(*one, *other));
        let first: Vec<_> = alike.flat_map(|run| vec![run[0]; run.len()]).collect();
        assert_ne!(first, times);
        assert_eq!(count(&[&times]), count(&[&first]));
    }

    #[test]
    fn series_label_size_is_limited() {
        let metric = Metric::parse("rate({}[1m])").expect("query should be valid");
        let mut counts = Accumulator::new(&metric, EvalTimes::one(0));
        let padding = "x".repeat(LABEL_BYTES_MAX / 100);
        let line = |id: usize| Line::without_text(labels(&[(&id.to_string(), &padding)]).into());
        let added = (0..102).try_for_each(|id| counts.add(&line(id)));
        assert_eq!(added, Err(LimitError::Labels));
    }

    #[test]
    fn excessive_queries_are_rejected() {
        assert_eq!(EvalTimes::each(0, 1, 2), Err(LimitError::NoEvalTimes));
        assert_eq!(EvalTimes::each(1, 2, 1), Err(LimitError::NoEvalTimes));
        assert!(EvalTimes::each(1, 0, 10_999).is_ok());
        assert_eq!(EvalTimes::each(1, 0, 11_000), Err(LimitError::EvalTimes));
        let record = |number: u64| Record {
            metadata: labels(&[("trace_id", &number.to_string())]),
            ..Record::default()
        };
        let lines = || {
            (0..60).map(|number| Line {
                number,
                labels: Labels::default().into(),
                record: record(number).into(),
            })
        };
        let eval_times = EvalTimes::each(1, 0, 10_999).expect("range should be valid");
        for (query, is_allowed) in [
            ("count_over_time({}[1m])", false),
            ("max(count_over_time({}[1m]))", false),
            // The sum does not create a series per line.
            ("sum(count_over_time({}[1m]))", true),
        ] {
            let metric = Metric::parse(query).expect(query);
            let mut counts = Accumulator::new(&metric, eval_times);
            let counted = lines().try_for_each(|line| counts.add(&line));
            assert_eq!(counted.is_ok(), is_allowed, "{query}");
        }
    }
}
