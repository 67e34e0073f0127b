//! LogQL log queries, such as `{app="mail", host=~"a.*"} |= "error" | trace_id="7"`.

mod cursor;
mod metric;

use regex::Regex;
use thiserror::Error;

use cursor::Cursor;
pub use cursor::duration;
pub use metric::{Aggregation, Function, Grouping, Metric, Operator};

use crate::line::{Labels, Line};

/// The maximum nesting depth of aggregations. The depth is limited because each aggregation
/// iterates over all points.
const AGGREGATIONS_MAX: usize = 16;

/// A log query: a stream selector and a pipeline of filters.
#[derive(Clone, Debug)]
pub struct Query {
    matchers: Vec<(String, Matcher)>,
    stages: Vec<Stage>,
}

/// A condition on a string. A missing label is treated as an empty string.
#[derive(Clone, Debug)]
struct Matcher {
    is_negated: bool,
    pattern: Pattern,
}

#[derive(Clone, Debug)]
enum Pattern {
    Text(String),
    Regex(Regex),
}

/// A pipeline stage that filters lines.
#[derive(Clone, Debug)]
enum Stage {
    /// A line filter, which matches anywhere in the text.
    Text(Matcher),
    /// A label filter in disjunctive normal form, over the stream labels and the line's metadata.
    Labels(Vec<Vec<(String, Matcher)>>),
}

/// A LogQL query of either kind.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A log query.
    Lines(Query),
    /// A metric query.
    Numbers(Metric),
}

impl Expr {
    /// Parses a query.
    ///
    /// # Errors
    /// Returns an error if the query is invalid or uses unsupported LogQL features.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        if text.trim_start().starts_with('{') {
            Query::parse(text).map(Self::Lines)
        } else {
            Metric::parse(text).map(Self::Numbers)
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
    /// Too many aggregations are nested.
    #[error("too many nested aggregations (limit: {AGGREGATIONS_MAX})")]
    TooDeep,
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
        rest.end()?;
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
            matchers.push(Matcher::of_label(rest)?);
        }
        let mut stages = Vec::new();
        while let Some(stage) = Stage::take(rest)? {
            stages.extend(stage);
        }
        Ok(Self { matchers, stages })
    }

    /// Parses stream labels in selector syntax, such as `{app="mail"}`.
    ///
    /// # Errors
    /// Returns an error if `text` is not a list of `name="value"` pairs in braces.
    pub fn labels(text: &str) -> Result<Labels, QueryError> {
        // This does not use `parse`, which would compile regular expressions.
        let (mut rest, mut labels) = (Cursor::new(text), Vec::new());
        rest.expect("{")?;
        while !rest.skip("}") {
            if !labels.is_empty() {
                rest.expect(",")?;
            }
            let name = rest.name()?;
            rest.expect("=")?;
            labels.push((name, rest.string()?));
        }
        rest.end()?;
        Ok(labels.into_iter().collect())
    }

    /// Returns whether the stream selector matches `labels`.
    pub fn selects(&self, labels: &Labels) -> bool {
        let mut matchers = self.matchers.iter();
        matchers.all(|(name, matcher)| matcher.is_equal(labels.get(name).unwrap_or_default()))
    }

    /// Returns whether the query has a line filter.
    pub fn needs_texts(&self) -> bool {
        let mut stages = self.stages.iter();
        stages.any(|stage| matches!(stage, Stage::Text(_)))
    }

    /// Returns whether a label filter uses this name, which may be in a line's metadata.
    pub fn needs(&self, label: &str) -> bool {
        self.stages.iter().any(|stage| match stage {
            Stage::Text(_) => false,
            Stage::Labels(either) => either.iter().flatten().any(|(name, _)| name == label),
        })
    }

    /// Returns whether a line of a selected stream passes all filters.
    pub fn has(&self, line: &Line) -> bool {
        self.stages.iter().all(|stage| match stage {
            Stage::Text(matcher) => matcher.is_in(&line.record.text),
            Stage::Labels(either) => either.iter().any(|all| {
                all.iter().all(|(name, matcher)| {
                    let value = line.labels.get(name);
                    let value = value.or_else(|| line.record.metadata.get(name));
                    matcher.is_equal(value.unwrap_or_default())
                })
            }),
        })
    }
}

impl Stage {
    /// Parses the next stage. Returns `None` at the end of the pipeline, and `Some(None)` for a
    /// stage that has no effect.
    fn take(rest: &mut Cursor<'_>) -> Result<Option<Option<Self>>, QueryError> {
        let operator = rest.operator([
            ("|=", false, false),
            ("!=", true, false),
            ("|~", false, true),
            ("!~", true, true),
        ]);
        if let Some((is_negated, is_regex)) = operator {
            let value = rest.string()?;
            let pattern = if is_regex {
                Pattern::regex(&value)?
            } else {
                Pattern::Text(value)
            };
            let matcher = Matcher {
                is_negated,
                pattern,
            };
            return Ok(Some(Some(Self::Text(matcher))));
        }
        let before = *rest;
        if !rest.skip("|") {
            return Ok(None);
        }
        if rest.skip_word("drop") {
            return Self::drop(rest).map(|()| Some(None));
        }
        let is_filter = rest.name().is_ok() && rest.skip_any(["=", "!"]);
        if !is_filter {
            return Err(before.unsupported());
        }
        *rest = before;
        rest.skip("|");
        let mut either = vec![vec![Matcher::of_label(rest)?]];
        loop {
            if rest.skip_word("or") {
                either.push(Vec::new());
            } else if !rest.skip_word("and") && !rest.skip(",") {
                return Ok(Some(Some(Self::Labels(either))));
            }
            let all = either.last_mut().expect("list should not be empty");
            all.push(Matcher::of_label(rest)?);
        }
    }

    /// Parses a `drop` stage. Grafana uses this stage to drop the `__error__` labels, which this
    /// server never adds to lines.
    fn drop(rest: &mut Cursor<'_>) -> Result<(), QueryError> {
        loop {
            let before = *rest;
            if !rest.name()?.starts_with("__error") {
                return Err(before.unsupported());
            }
            if !rest.skip(",") {
                return Ok(());
            }
        }
    }
}

impl Matcher {
    /// Parses a label name and its matcher.
    fn of_label(rest: &mut Cursor<'_>) -> Result<(String, Self), QueryError> {
        let name = rest.name()?;
        let operator = rest.operator([
            ("=~", false, true),
            ("!~", true, true),
            ("!=", true, false),
            ("=", false, false),
        ]);
        let (is_negated, is_regex) = operator.ok_or_else(|| rest.expected("=, !=, =~ or !~"))?;
        let value = rest.string()?;
        let pattern = if is_regex {
            // The whole value must match.
            Pattern::regex(&format!("^(?:{value})$"))?
        } else {
            Pattern::Text(value)
        };
        let matcher = Self {
            is_negated,
            pattern,
        };
        Ok((name, matcher))
    }

    fn is_equal(&self, value: &str) -> bool {
        let is_equal = match &self.pattern {
            Pattern::Text(text) => text == value,
            Pattern::Regex(regex) => regex.is_match(value),
        };
        is_equal != self.is_negated
    }

    fn is_in(&self, line: &str) -> bool {
        let is_in = match &self.pattern {
            Pattern::Text(text) => line.contains(text),
            Pattern::Regex(regex) => regex.is_match(line),
        };
        is_in != self.is_negated
    }
}

impl Pattern {
    fn regex(text: &str) -> Result<Self, QueryError> {
        let regex = Regex::new(text).map_err(|error| QueryError::Regex(error.to_string()))?;
        Ok(Self::Regex(regex))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Record;

    fn labels(labels: &[(&str, &str)]) -> Labels {
        let labels = labels.iter();
        labels
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect()
    }

    #[test]
    fn queries_select_lines() {
        let record = Record {
            time: 0,
            text: r#"can't send "hello", retry 17"#.to_owned(),
            metadata: labels(&[("trace_id", "7"), ("user", "ann")]),
        };
        let line = Line {
            number: 1,
            labels: labels(&[("app", "mail"), ("host", "one")]).into(),
            record: record.into(),
        };
        for (query, is_selected) in [
            (r#"{app="mail"}"#, true),
            (r#"{ app = "mail" , host != "two" }"#, true),
            (r#"{app=~"ma"}"#, false),
            (r#"{app=~"ma.*", missing=""}"#, true),
            (r#"{app!~"mail|web"}"#, false),
            (r#"{app="mail"} |= "send" != "received""#, true),
            (r#"{app="mail"} |= "\"hello\"""#, true),
            ("{app=\"mail\"} |~ `retry \\d+$`", true),
            ("{app=\"mail\"} !~ `retry \\d+`", false),
            ("{}", true),
            // The stream selector does not match metadata.
            (r#"{trace_id="7"}"#, false),
            (r#"{app="mail"} | trace_id="7""#, true),
            (r#"{app="mail"} | trace_id!="7""#, false),
            (
                r#"{app="mail"} | trace_id=~"[0-9]" |= "send" | user="ann""#,
                true,
            ),
            (r#"{app="mail"} | trace_id="7", user="bob""#, false),
            (
                r#"{} | user="bob" and app="mail" or app="mail" and missing="""#,
                true,
            ),
            (
                r#"{} | app="mail" | drop __error__, __error_details__"#,
                true,
            ),
        ] {
            let parsed = Query::parse(query).expect(query);
            assert_eq!(
                parsed.selects(&line.labels) && parsed.has(&line),
                is_selected,
                "{query}"
            );
        }
    }

    #[test]
    fn invalid_queries_have_descriptive_errors() {
        for (query, reason) in [
            ("", "expected { or a function"),
            ("{app}", "expected =, !=, =~ or !~"),
            ("{app=mail}", "a quoted string"),
            (r#"{app="mail""#, "a comma or }"),
            (r#"{app=~"("}"#, "regex parse error"),
            (r#"{app="mail"} | json"#, r#""| json" is not supported"#),
            (
                r#"{app="mail"} | status >= 400"#,
                r#""| status >= 400" is not"#,
            ),
            (r#"{app="mail"} | drop app"#, r#""app" is not supported"#),
            (r#"{app="mail"} | app="a" or"#, "a label name"),
            (r#"rate({app="mail"})"#, "a range such as [5m]"),
            (r#"rate({app="mail"}[soon])"#, "a range such as [5m]"),
            (r#"rate({app="mail"}[0s])"#, "a range such as [5m]"),
            (r#"sum by (app (rate({app="mail"}[5m])))"#, "a comma or )"),
            (r#"sum(rate({app="mail"}[5m]) / 2)"#, "expected )"),
            (
                r#"sum(rate({app="mail"}[5m])) / 2"#,
                r#""/ 2" is not supported"#,
            ),
            (
                r#"topk(5, rate({app="mail"}[5m]))"#,
                r#"rate({app=\"mail\"}[5m]))" is not"#,
            ),
            (&"sum(".repeat(100_000), "a function"),
            (
                &format!("{}rate({{}}[5m]){}", "sum(".repeat(17), ")".repeat(17)),
                "aggregations (limit: 16)",
            ),
        ] {
            let error = Expr::parse(query).expect_err(query).to_string();
            assert!(error.contains(reason), "{query}: {error}");
        }
    }
}
