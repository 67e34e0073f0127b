//! LogQL log queries, such as `{app="mail", host=~"a.*"} |= "error" | trace_id="7"`.

mod cursor;
mod entry;
mod filter;
mod format;
mod grouping;
mod json;
mod level;
mod logfmt;
mod matcher;
mod metric;
mod number;
mod pattern;
#[cfg(test)]
mod pipeline_tests;
mod range;
mod regex;
mod stage;
mod template;
#[cfg(test)]
mod tests;

use thiserror::Error;

use crate::line::{Labels, Line};
use cursor::Cursor;
pub use cursor::duration;
pub use entry::Entry;
pub use format::format;
pub use grouping::Grouping;
pub use level::{DETECTED_LEVEL, labeled_level};
use matcher::Matcher;
pub use metric::{Binary, Metric, Operator, Rank};
pub use range::{Function, RangeAggregation};
use stage::Stage;

/// The maximum number of parsers and `line_format` stages in a pipeline. This limits the work per
/// line, because a query can only be canceled between lines.
const TRANSFORMS_MAX: usize = 16;

/// A log query: a stream selector and a pipeline.
#[derive(Clone, Debug)]
pub struct Query {
    matchers: Vec<(String, Matcher)>,
    stages: Vec<Stage>,
}

/// A LogQL query of either kind.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A log query.
    Lines(Query),
    /// A metric query.
    Metric(Metric),
}

impl Expr {
    /// Parses a query.
    ///
    /// # Errors
    /// Returns an error if the query is invalid or uses unsupported LogQL features.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        if Cursor::new(text).is_at("{") {
            Query::parse(text).map(Self::Lines)
        } else {
            Metric::parse(text).map(Self::Metric)
        }
    }
}

/// An error from parsing a query.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QueryError {
    /// A syntax error.
    #[error("parse error at {rest:?}: expected {expected}")]
    Expected {
        /// A description of the expected token.
        expected: &'static str,
        /// The remaining input.
        rest: String,
    },
    /// A regular expression is invalid.
    #[error("parse error: {0}")]
    Regex(String),
    /// The query breaks a rule other than the grammar.
    #[error("parse error: {0}")]
    Invalid(&'static str),
    /// The query is too complex.
    #[error("too many {0} (limit: {1})")]
    TooMany(&'static str, usize),
    /// The query uses a LogQL feature that is not implemented.
    #[error("{0:?} is not supported; see the README of logs for the supported LogQL subset")]
    Unsupported(String),
}

impl Query {
    /// Parses a query.
    ///
    /// # Errors
    /// Returns an error if the query is invalid or uses unsupported LogQL features.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let mut rest = Cursor::new(text);
        let query = Self::take(&mut rest)?;
        rest.expect_end()?;
        if query.unwrapped().is_some() {
            return Err(QueryError::Invalid("unwrap requires a metric query"));
        }
        Ok(query)
    }

    /// Parses a stream selector.
    ///
    /// # Errors
    /// Returns an error if the selector is invalid or is followed by a pipeline.
    pub fn parse_selector(text: &str) -> Result<Self, QueryError> {
        let query = Self::parse(text)?;
        if !query.stages.is_empty() {
            return Err(QueryError::Invalid("only label matchers are supported"));
        }
        Ok(query)
    }

    fn take(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        if !rest.skip("{") {
            return Err(rest.expected("{"));
        }
        let mut matchers = Vec::new();
        while !rest.skip("}") {
            if !matchers.is_empty() && !rest.skip(",") {
                return Err(rest.expected("a comma or }"));
            }
            matchers.push((rest.name()?, Matcher::take_label(rest)?));
        }
        let mut query = Self {
            matchers,
            stages: Vec::new(),
        };
        query.take_stages(rest)?;
        Ok(query)
    }

    fn take_stages(&mut self, rest: &mut Cursor<'_>) -> Result<(), QueryError> {
        while let Some(stage) = Stage::take(rest)? {
            self.stages.push(stage);
        }
        let transforms = self.stages.iter().filter(|stage| stage.is_transform());
        if transforms.count() > TRANSFORMS_MAX {
            return Err(QueryError::TooMany(
                "parsers and line_format stages",
                TRANSFORMS_MAX,
            ));
        }
        let from_unwrap = self
            .stages
            .iter()
            .skip_while(|stage| !matches!(stage, Stage::Unwrap(..)));
        if from_unwrap
            .skip(1)
            .any(|stage| !matches!(stage, Stage::LabelFilter(_)))
        {
            return Err(QueryError::Invalid("only label filters may follow unwrap"));
        }
        Ok(())
    }

    /// Parses stream labels in selector syntax, such as `{app="mail"}`.
    ///
    /// # Errors
    /// Returns an error if `text` is not a list of `name="value"` pairs in braces.
    pub fn labels(text: &str) -> Result<Labels, QueryError> {
        // This does not use `parse`, which would compile regular expressions.
        let mut rest = Cursor::new(text);
        let mut labels = Vec::new();
        rest.expect("{")?;
        while !rest.skip("}") {
            if !labels.is_empty() {
                rest.expect(",")?;
            }
            let name = rest.name()?;
            rest.expect("=")?;
            labels.push((name, rest.string()?));
        }
        rest.expect_end()?;
        Ok(labels.into_iter().collect())
    }

    /// Returns whether the stream selector matches `labels`.
    pub fn selects(&self, labels: &Labels) -> bool {
        self.matchers
            .iter()
            .all(|(name, matcher)| matcher.matches(labels.get(name).unwrap_or_default()))
    }

    /// Returns the labels that the stream selector requires with the operator `=`.
    pub fn required_labels(&self) -> Labels {
        let label = |(name, matcher): &(String, Matcher)| {
            Some((name.clone(), matcher.required_value()?.to_owned()))
        };
        self.matchers.iter().filter_map(label).collect()
    }

    /// Removes the parsers if no stage reads labels. The caller must not need labels either. As in
    /// Loki, lines that the parsers would reject then cause no error.
    fn remove_unused_parsers(&mut self) {
        let reads_labels = |stage: &Stage| {
            matches!(
                stage,
                Stage::LabelFilter(_) | Stage::LineFormat(_) | Stage::Unwrap(..)
            )
        };
        if !self.stages.iter().any(reads_labels) {
            self.stages.retain(|stage| !stage.is_transform());
        }
    }

    /// Returns the label of the `unwrap` stage.
    fn unwrapped(&self) -> Option<&str> {
        self.stages.iter().find_map(|stage| match stage {
            Stage::Unwrap(name, _) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns whether the pipeline needs more of a line than its labels and metadata.
    fn needs_texts(&self) -> bool {
        self.stages
            .iter()
            .any(|stage| !matches!(stage, Stage::LabelFilter(_) | Stage::Drop(_)))
    }

    /// Returns whether a label filter uses this name, which may be in a line's metadata.
    fn needs(&self, label: &str) -> bool {
        self.stages
            .iter()
            .any(|stage| matches!(stage, Stage::LabelFilter(filter) if filter.needs(label)))
    }

    /// Returns whether a line of a selected stream passes all filters. This skips the stages after
    /// the last filter.
    pub fn matches(&self, line: &Line) -> bool {
        let last = self.stages.iter().rposition(Stage::is_filter);
        last.is_none_or(|last| run(&self.stages[..=last], line).is_some())
    }

    /// Runs the pipeline on a line of a selected stream. Returns `None` if a filter discards it.
    pub fn process<'a>(&self, line: &'a Line) -> Option<Entry<'a>> {
        run(&self.stages, line)
    }
}

fn run<'a>(stages: &[Stage], line: &'a Line) -> Option<Entry<'a>> {
    let mut entry = Entry::new(line);
    let passes = stages.iter().all(|stage| stage.apply(&mut entry));
    passes.then_some(entry)
}
