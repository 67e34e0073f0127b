//! Range aggregations, such as `count_over_time({app="mail"} |= "error" [5m])`.

use super::cursor::{Cursor, duration};
use super::{Grouping, Operator, Query, QueryError};
use crate::line::Time;

/// A function of the lines in the window that precedes each point.
#[derive(Clone, Debug)]
pub struct RangeAggregation {
    /// The function.
    pub function: Function,
    /// The log query that selects the lines.
    pub query: Query,
    /// The length of the window.
    pub range: Time,
    /// The time between the end of the window and its point.
    pub offset: Time,
    /// The labels that identify a series.
    pub grouping: Grouping,
}

/// The function of a range aggregation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Function {
    /// `count_over_time`
    Lines,
    /// `rate`
    LinesPerSecond,
    /// `bytes_over_time`
    Bytes,
    /// `bytes_rate`
    BytesPerSecond,
    /// `absent_over_time`
    Absent,
    /// A function of the values that `unwrap` selects, such as `avg_over_time`.
    Unwrapped(Operator),
}

impl Function {
    /// Parses a function call up to its log query.
    fn take(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        let before = *rest;
        let name = rest.name().map_err(|_| rest.expected("{ or a function"))?;
        rest.expect("(").map_err(|_| before.unsupported())?;
        Ok(match name.as_str() {
            "count_over_time" => Self::Lines,
            "rate" => Self::LinesPerSecond,
            "bytes_over_time" => Self::Bytes,
            "bytes_rate" => Self::BytesPerSecond,
            "absent_over_time" => Self::Absent,
            "quantile_over_time" => {
                let quantile = rest.number("a quantile")?;
                if !(0.0..=1.0).contains(&quantile) {
                    return Err(QueryError::Invalid("a quantile must be between 0 and 1"));
                }
                rest.expect(",")?;
                Self::Unwrapped(Operator::Quantile(quantile))
            }
            _ => {
                let operator = name.strip_suffix("_over_time").and_then(Operator::named);
                Self::Unwrapped(operator.ok_or_else(|| before.unsupported())?)
            }
        })
    }

    /// Returns whether the sum over several series equals the function of their merged lines.
    pub(super) fn is_additive(self) -> bool {
        match self {
            Self::Absent => false,
            Self::Unwrapped(operator) => operator == Operator::Sum,
            _ => true,
        }
    }
}

impl RangeAggregation {
    pub(super) fn take(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        let function = Function::take(rest)?;
        let mut query = if rest.is_at("(") {
            rest.parenthesized(Query::take)?
        } else {
            Query::take(rest)?
        };
        let range = rest.range()?;
        let offset = take_offset(rest)?;
        query.take_stages(rest)?;
        rest.expect(")")?;
        let grouping = match (function, query.unwrapped()) {
            (Function::Unwrapped(_), Some(name)) => {
                let grouping = Grouping::take(rest)?;
                if grouping.is_some() && function.is_additive() {
                    return Err(QueryError::Invalid(
                        "sum_over_time does not support grouping; use sum",
                    ));
                }
                let mut grouping = grouping.unwrap_or_else(Grouping::by_all);
                if let Grouping::Without(names) = &mut grouping {
                    names.insert(name.to_owned());
                }
                grouping
            }
            (Function::Unwrapped(_), None) => {
                return Err(QueryError::Invalid("this function requires unwrap"));
            }
            (_, Some(_)) => {
                return Err(QueryError::Invalid("this function does not support unwrap"));
            }
            (Function::Absent, None) => Grouping::by_none(),
            (_, None) => Grouping::by_all(),
        };
        Ok(Self {
            function,
            query,
            range,
            offset,
            grouping,
        })
    }

    /// Returns whether evaluation needs more than the labels and timestamps of the lines.
    pub fn needs_texts(&self) -> bool {
        matches!(self.function, Function::Bytes | Function::BytesPerSecond)
            || self.query.needs_texts()
    }

    /// Returns whether a label filter or the grouping depends on a label.
    pub fn needs(&self, label: &str) -> bool {
        self.query.needs(label) || self.grouping.includes(label)
    }
}

fn take_offset(rest: &mut Cursor<'_>) -> Result<Time, QueryError> {
    if !rest.skip_word("offset") {
        return Ok(0);
    }
    let before = *rest;
    let offset = rest.literal().and_then(duration);
    offset.ok_or_else(|| before.expected("a positive duration such as 5m"))
}
