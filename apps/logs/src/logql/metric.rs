//! LogQL metric queries, such as `sum by (level) (count_over_time({app="mail"} |= "error" [5m]))`.

use std::num::NonZeroUsize;

use super::cursor::Cursor;
use super::number::{Comparison, take_comparison};
use super::{Grouping, QueryError, RangeAggregation};

/// The maximum number of vector aggregations and binary operators, each of which iterates over all
/// points.
const OPERATIONS_MAX: usize = 16;

/// A metric query.
#[derive(Clone, Debug)]
pub enum Metric {
    /// A number.
    Scalar(f64),
    /// `vector(number)`, a series without labels.
    Vector(f64),
    /// A range aggregation.
    Range(RangeAggregation),
    /// A vector aggregation, which merges each group of series into one.
    Aggregate(Operator, Grouping, Box<Self>),
    /// `topk` or `bottomk`.
    Rank(Rank, Grouping, Box<Self>),
    /// A binary operation.
    Binary(Box<Self>, Binary, Box<Self>),
}

/// The values that `topk` or `bottomk` keeps at each point.
#[derive(Clone, Copy, Debug)]
pub struct Rank {
    /// The number of values per group.
    pub count: NonZeroUsize,
    /// Whether to keep the largest values instead of the smallest.
    pub is_top: bool,
}

/// A binary operator.
#[derive(Clone, Copy, Debug)]
pub enum Binary {
    /// `+`, `-`, `*` or `/`
    Arithmetic(fn(f64, f64) -> f64),
    /// A comparison, which removes the points for which it is false.
    Filter(Comparison),
    /// `or`
    Or,
}

impl Binary {
    /// Consumes an operator if one comes next, and returns it with its precedence.
    fn take(rest: &mut Cursor<'_>) -> Option<(Self, u8)> {
        if rest.skip_word("or") {
            return Some((Self::Or, 0));
        }
        if let Some(comparison) = take_comparison(rest) {
            return Some((Self::Filter(comparison), 1));
        }
        rest.one_of(&[
            ("+", (Self::Arithmetic(|left, right| left + right), 2)),
            ("-", (Self::Arithmetic(|left, right| left - right), 2)),
            ("*", (Self::Arithmetic(|left, right| left * right), 3)),
            ("/", (Self::Arithmetic(divide), 3)),
        ])
    }
}

/// As in Loki, a division by zero is never infinite.
fn divide(left: f64, right: f64) -> f64 {
    if right == 0.0 { f64::NAN } else { left / right }
}

/// An aggregation operator.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Operator {
    /// `sum`
    Sum,
    /// `count`
    Count,
    /// `min`
    Min,
    /// `max`
    Max,
    /// `avg`
    Average,
    /// A quantile between 0 and 1, which only range aggregations support.
    Quantile(f64),
}

impl Operator {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "sum" => Self::Sum,
            "count" => Self::Count,
            "min" => Self::Min,
            "max" => Self::Max,
            "avg" => Self::Average,
            _ => return None,
        })
    }
}

impl Metric {
    /// Parses a metric query.
    ///
    /// # Errors
    /// Returns an error if the query is invalid or uses unsupported LogQL features.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let mut rest = Cursor::new(text);
        let metric = Parser::default().expression(&mut rest, 0)?;
        rest.expect_end()?;
        metric.require_series()
    }

    fn require_series(self) -> Result<Self, QueryError> {
        match self {
            Self::Scalar(_) => Err(QueryError::Invalid(
                "expected series, but found a number; use vector(...)",
            )),
            _ => Ok(self),
        }
    }

    fn binary(self, operator: Binary, right: Self) -> Result<Self, QueryError> {
        let (left, right) = match (self, operator, right) {
            (Self::Scalar(left), Binary::Arithmetic(apply), Self::Scalar(right)) => {
                return Ok(Self::Scalar(apply(left, right)));
            }
            (left, Binary::Or, right) => (left.require_series()?, right.require_series()?),
            (left @ Self::Scalar(_), _, right) => (left, right.require_series()?),
            (left, _, right) => (left, right),
        };
        Ok(Self::Binary(left.into(), operator, right.into()))
    }

    fn aggregate(self, operator: Operator, grouping: Grouping) -> Self {
        match self {
            // Compute a sum while reading the lines. Otherwise, the intermediate result could
            // contain one series per line.
            Self::Range(mut range) if operator == Operator::Sum && range.function.is_additive() => {
                range.grouping = range.grouping.intersection(&grouping);
                if range.grouping == Grouping::by_none() {
                    range.query.remove_unused_parsers();
                }
                Self::Range(range)
            }
            _ => Self::Aggregate(operator, grouping, self.into()),
        }
    }
}

#[derive(Default)]
struct Parser {
    operations: usize,
}

impl Parser {
    fn count_operation(&mut self) -> Result<(), QueryError> {
        self.operations += 1;
        if self.operations > OPERATIONS_MAX {
            return Err(QueryError::TooMany(
                "operators and aggregations",
                OPERATIONS_MAX,
            ));
        }
        Ok(())
    }

    /// Parses an expression whose operators have at least the precedence `minimum`.
    fn expression(&mut self, rest: &mut Cursor<'_>, minimum: u8) -> Result<Metric, QueryError> {
        let mut left = self.operand(rest)?;
        loop {
            let mut after = *rest;
            match Binary::take(&mut after) {
                Some((operator, precedence)) if precedence >= minimum => {
                    self.count_operation()?;
                    *rest = after;
                    left = left.binary(operator, self.expression(rest, precedence + 1)?)?;
                }
                _ => return Ok(left),
            }
        }
    }

    fn operand(&mut self, rest: &mut Cursor<'_>) -> Result<Metric, QueryError> {
        let name = rest.peek_name().unwrap_or_default();
        if let Some(operator) = Operator::named(name) {
            let ((), grouping, inner) = self.aggregation(rest, |_| Ok(()))?;
            Ok(inner.aggregate(operator, grouping))
        } else if name == "topk" || name == "bottomk" {
            let (count, grouping, inner) = self.aggregation(rest, |rest| {
                let count = rest.number("a positive integer")?;
                rest.expect(",").map(|()| count)
            })?;
            let is_top = name == "topk";
            Ok(Metric::Rank(Rank { count, is_top }, grouping, inner.into()))
        } else if rest.skip_word("vector") {
            rest.parenthesized(|rest| rest.number("a number"))
                .map(Metric::Vector)
        } else if rest.is_at("(") {
            rest.parenthesized(|rest| self.expression(rest, 0))
        } else if let Some(literal) = rest.literal() {
            Cursor::new(literal).number("a number").map(Metric::Scalar)
        } else {
            RangeAggregation::take(rest).map(Metric::Range)
        }
    }

    /// Parses a vector aggregation, whose grouping may precede or follow its arguments.
    fn aggregation<T>(
        &mut self,
        rest: &mut Cursor<'_>,
        parameter: impl FnOnce(&mut Cursor<'_>) -> Result<T, QueryError>,
    ) -> Result<(T, Grouping, Metric), QueryError> {
        self.count_operation()?;
        rest.name()?;
        let before = Grouping::take(rest)?;
        let (parameter, inner) =
            rest.parenthesized(|rest| Ok((parameter(rest)?, self.expression(rest, 0)?)))?;
        let grouping = match before {
            Some(grouping) => grouping,
            None => Grouping::take(rest)?.unwrap_or_else(Grouping::by_none),
        };
        Ok((parameter, grouping, inner.require_series()?))
    }
}
