//! Evaluates metric queries.

mod limits;
mod range;
#[cfg(test)]
mod tests;
mod times;
mod vector;

use std::collections::BTreeMap;

use thiserror::Error;

use limits::{Budget, LimitError};
use range::Accumulator;
pub use times::EvalTimes;

use crate::line::{Labels, Time};
use crate::logql::Metric;
use crate::logs::{IsCanceled, Logs, SelectError, check_canceled};

/// The points of a series. An evaluation time is omitted if its window contains no lines.
pub type Series = Vec<(Time, f64)>;

/// An optional value for each evaluation time.
type Values = Vec<Option<f64>>;

/// The values of each series.
type Matrix = BTreeMap<Labels, Values>;

/// An error from evaluating a metric query.
#[derive(Debug, Error)]
pub enum EvalError {
    /// The query exceeds a limit.
    #[error(transparent)]
    Limit(#[from] LimitError),
    /// The lines cannot be read.
    #[error(transparent)]
    Select(#[from] SelectError),
    /// A line has the `__error__` label at the end of the pipeline.
    #[error("pipeline error: {0} in stream {1}; skip such lines with `| __error__=\"\"`")]
    Pipeline(String, Labels),
}

/// Computes the series of a query.
///
/// # Errors
/// See [`EvalError`].
pub fn evaluate(
    logs: &Logs,
    metric: &Metric,
    eval_times: EvalTimes,
    is_canceled: IsCanceled<'_>,
) -> Result<Vec<(Labels, Series)>, EvalError> {
    let mut evaluator = Evaluator {
        logs,
        eval_times,
        is_canceled,
        budget: Budget::default(),
    };
    let with_times = |(labels, values): (Labels, Values)| {
        let points = eval_times.iter().zip(values);
        let series: Series = points
            .filter_map(|(time, number)| Some((time, number?)))
            .collect();
        (!series.is_empty()).then_some((labels, series))
    };
    let matrix = evaluator.matrix(metric)?;
    Ok(matrix.into_iter().filter_map(with_times).collect())
}

struct Evaluator<'a> {
    logs: &'a Logs,
    eval_times: EvalTimes,
    is_canceled: IsCanceled<'a>,
    budget: Budget,
}

impl Evaluator<'_> {
    fn matrix(&mut self, metric: &Metric) -> Result<Matrix, EvalError> {
        let matrix = match metric {
            Metric::Scalar(number) | Metric::Vector(number) => {
                let values = vec![Some(*number); self.eval_times.count()];
                [(Labels::default(), values)].into()
            }
            Metric::Range(range) => {
                Accumulator::new(range, self.eval_times, &mut self.budget, self.is_canceled)
                    .evaluate(self.logs)?
            }
            Metric::Aggregate(operator, grouping, inner) => {
                vector::aggregate(self.matrix(inner)?, *operator, grouping)
            }
            Metric::Rank(rank, grouping, inner) => {
                vector::rank(self.matrix(inner)?, *rank, grouping)
            }
            Metric::Binary(left, operator, right) => match (&**left, &**right) {
                (Metric::Scalar(scalar), series) | (series, Metric::Scalar(scalar)) => {
                    let is_scalar_left = matches!(**left, Metric::Scalar(_));
                    vector::with_scalar(self.matrix(series)?, *operator, *scalar, is_scalar_left)
                }
                _ => vector::join(self.matrix(left)?, *operator, self.matrix(right)?),
            },
        };
        check_canceled(self.is_canceled)?;
        Ok(matrix)
    }
}
