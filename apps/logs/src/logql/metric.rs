//! LogQL metric queries, such as `sum by (level) (count_over_time({app="mail"} |= "error" [5m]))`.

use std::collections::BTreeSet;

use super::cursor::Cursor;
use super::{AGGREGATIONS_MAX, Query, QueryError};
use crate::line::{Labels, Line, Time};

/// A metric query.
#[derive(Clone, Debug)]
pub struct Metric {
    /// The vector aggregations, outermost first.
    pub aggregations: Vec<Aggregation>,
    /// The range aggregation.
    pub function: Function,
    /// The log query that selects the lines.
    pub query: Query,
    /// The length of the window that precedes each point.
    pub range: Time,
}

/// A range aggregation over lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    /// `count_over_time`
    Lines,
    /// `rate`
    LinesPerSecond,
    /// `bytes_over_time`
    Bytes,
    /// `bytes_rate`
    BytesPerSecond,
}

impl Function {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "count_over_time" => Self::Lines,
            "rate" => Self::LinesPerSecond,
            "bytes_over_time" => Self::Bytes,
            "bytes_rate" => Self::BytesPerSecond,
            _ => return None,
        })
    }
}

/// A vector aggregation, which merges several series into one.
#[derive(Clone, Debug)]
pub struct Aggregation {
    /// The operator that combines the values.
    pub operator: Operator,
    /// The labels to group by.
    pub grouping: Grouping,
}

/// An aggregation operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
}

impl Operator {
    fn named(name: &str) -> Option<Self> {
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

/// The labels by which series are grouped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// Only these labels.
    By(BTreeSet<String>),
    /// All labels except these.
    Without(BTreeSet<String>),
}

impl Grouping {
    /// Returns the grouping by all labels.
    pub fn by_all() -> Self {
        Self::Without(BTreeSet::new())
    }

    fn take(rest: &mut Cursor<'_>) -> Result<Option<Self>, QueryError> {
        let group = if rest.skip_word("by") {
            Self::By
        } else if rest.skip_word("without") {
            Self::Without
        } else {
            return Ok(None);
        };
        rest.expect("(")?;
        let mut names = BTreeSet::new();
        while !rest.skip(")") {
            if !names.is_empty() && !rest.skip(",") {
                return Err(rest.expected("a comma or )"));
            }
            names.insert(rest.name()?);
        }
        Ok(Some(group(names)))
    }

    /// Returns whether the grouping includes a label.
    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::By(names) => names.contains(name),
            Self::Without(names) => !names.contains(name),
        }
    }

    /// Returns the grouping key for a label set.
    pub fn of(&self, labels: &Labels) -> Labels {
        labels.filter(|name| self.has(name))
    }

    /// Returns the grouping key for a line's stream labels and metadata.
    pub fn of_line(&self, line: &Line) -> Labels {
        let labels = self.of(&line.labels);
        if line.record.metadata.is_empty() {
            labels
        } else {
            labels.with(self.of(&line.record.metadata))
        }
    }
}

impl Metric {
    /// Returns whether evaluation needs the text of the lines.
    pub fn needs_texts(&self) -> bool {
        matches!(self.function, Function::Bytes | Function::BytesPerSecond)
            || self.query.needs_texts()
    }

    /// Parses a metric query.
    ///
    /// # Errors
    /// Returns an error if the query is invalid or uses unsupported LogQL features.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let mut rest = Cursor::new(text);
        // Use a loop instead of recursion, because deeply nested input could overflow the stack.
        let mut operators = Vec::new();
        let function = loop {
            let before = rest;
            let name = rest.name().map_err(|_| rest.expected("{ or a function"))?;
            if let Some(function) = Function::named(&name) {
                break function;
            }
            let operator = Operator::named(&name).ok_or_else(|| before.unsupported())?;
            operators.push((operator, Grouping::take(&mut rest)?));
            rest.expect("(")?;
        };
        if operators.len() > AGGREGATIONS_MAX {
            return Err(QueryError::TooDeep);
        }
        rest.expect("(")?;
        let query = Query::take(&mut rest)?;
        let range = rest.range()?;
        rest.expect(")")?;
        let mut aggregations = Vec::new();
        for (operator, before) in operators.into_iter().rev() {
            rest.expect(")")?;
            let grouping = match before {
                None => Grouping::take(&mut rest)?,
                before => before,
            };
            aggregations.push(Aggregation {
                operator,
                grouping: grouping.unwrap_or(Grouping::By(BTreeSet::new())),
            });
        }
        rest.end()?;
        aggregations.reverse();
        Ok(Self {
            aggregations,
            function,
            query,
            range,
        })
    }
}
