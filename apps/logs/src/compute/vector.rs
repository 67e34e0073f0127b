//! Evaluates vector aggregations and binary operators.

use std::collections::BTreeMap;

use super::{Matrix, Values};
use crate::line::Labels;
use crate::logql::{Binary, Grouping, Operator, Rank};

fn groups<'a>(
    matrix: &'a mut Matrix,
    grouping: &Grouping,
) -> BTreeMap<Labels, Vec<&'a mut Values>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (labels, values) in matrix {
        groups.entry(grouping.key(labels)).or_default().push(values);
    }
    groups
}

/// Merges each group of series into one.
pub fn aggregate(mut matrix: Matrix, operator: Operator, grouping: &Grouping) -> Matrix {
    let merge = |(labels, group): (Labels, Vec<&mut Values>)| {
        let point = |index: usize| operator.apply(group.iter().filter_map(|values| values[index]));
        (labels, (0..group[0].len()).map(point).collect())
    };
    groups(&mut matrix, grouping)
        .into_iter()
        .map(merge)
        .collect()
}

/// Keeps the largest or smallest values of each group at each point. Ties are broken by the order
/// of the labels, and NaN ranks last.
pub fn rank(mut matrix: Matrix, rank: Rank, grouping: &Grouping) -> Matrix {
    let sign = if rank.is_top { -1.0 } else { 1.0 };
    for mut group in groups(&mut matrix, grouping).into_values() {
        for index in 0..group[0].len() {
            let points = group
                .iter_mut()
                .filter_map(|values| Some((sign * values[index]?, &mut values[index])));
            let mut points: Vec<_> = points.collect();
            points.sort_by(|(one, _), (other, _)| {
                one.is_nan().cmp(&other.is_nan()).then(one.total_cmp(other))
            });
            for (_, point) in points.into_iter().skip(rank.count.get()) {
                *point = None;
            }
        }
    }
    matrix
}

/// Applies an operator to the series that have the same labels on both sides.
pub fn join(mut left: Matrix, operator: Binary, mut right: Matrix) -> Matrix {
    for (labels, values) in &mut left {
        let mut others = right.remove(labels).unwrap_or_default().into_iter();
        for number in values {
            *number = operator.apply(*number, others.next().flatten());
        }
    }
    if matches!(operator, Binary::Or) {
        left.append(&mut right);
    }
    left
}

/// Applies an operator to each point and a number.
pub fn with_scalar(
    mut matrix: Matrix,
    operator: Binary,
    scalar: f64,
    is_scalar_left: bool,
) -> Matrix {
    for point in matrix.values_mut().flatten() {
        *point = match (is_scalar_left, operator) {
            (false, _) => operator.apply(*point, Some(scalar)),
            // A comparison keeps the value of the series, whichever side it is on.
            (true, Binary::Filter(compare)) => point.filter(|value| compare(&scalar, value)),
            (true, _) => operator.apply(Some(scalar), *point),
        };
    }
    matrix
}

impl Binary {
    fn apply(self, left: Option<f64>, right: Option<f64>) -> Option<f64> {
        match self {
            Self::Arithmetic(apply) => Some(apply(left?, right?)),
            Self::Filter(compare) => compare(&left?, &right?).then_some(left?),
            Self::Or => left.or(right),
        }
    }
}

impl Operator {
    /// Aggregates values, or returns `None` if there are none.
    pub(super) fn apply(self, values: impl Iterator<Item = f64> + Clone) -> Option<f64> {
        let count = values.clone().count() as f64;
        let sum = || values.clone().sum::<f64>();
        let number = match self {
            Self::Sum => sum(),
            Self::Count => count,
            Self::Min => values.fold(f64::NAN, f64::min),
            Self::Max => values.fold(f64::NAN, f64::max),
            Self::Average => sum() / count,
            Self::Quantile(fraction) => quantile(values.collect(), fraction)?,
        };
        (count > 0.0).then_some(number)
    }
}

/// Interpolates linearly between the two nearest values, like Prometheus.
fn quantile(mut values: Vec<f64>, fraction: f64) -> Option<f64> {
    let rank = fraction * values.len().checked_sub(1)? as f64;
    let (_, &mut lower, larger) = values.select_nth_unstable_by(rank as usize, f64::total_cmp);
    let upper = larger.iter().copied().reduce(f64::min).unwrap_or(lower);
    Some(lower * (1.0 - rank.fract()) + upper * rank.fract())
}
