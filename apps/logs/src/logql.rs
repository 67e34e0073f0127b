//! The part of Loki's query language that selects lines: `{app="mail", host=~"a.*"} |= "error" | trace_id="7"`.

mod metric;
mod rest;

use regex::Regex;
use thiserror::Error;

pub use metric::{Aggregation, Function, Grouping, Metric, Operator};
use rest::Rest;
pub use rest::duration;

use crate::line::{Labels, Line};

/// The most aggregations around each other. Each goes through all numbers.
const AGGREGATIONS_MAX: usize = 16;

/// A query.
#[derive(Clone, Debug)]
pub struct Query {
    matchers: Vec<(String, Matcher)>,
    stages: Vec<Stage>,
}

/// A demand on a text. A label that is missing is an empty text.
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

/// A condition for the lines of a stream.
#[derive(Clone, Debug)]
enum Stage {
    /// The line has this somewhere.
    Text(Matcher),
    /// The labels of the stream and of the line match all of one of these lists.
    Labels(Vec<Vec<(String, Matcher)>>),
}

/// The question of a query.
#[derive(Clone, Debug)]
pub enum Question {
    /// Lines.
    Lines(Query),
    /// Numbers that are computed from lines.
    Numbers(Metric),
}

impl Question {
    /// Parses a query.
    ///
    /// # Errors
    /// If it is no query, or one that is not built here.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        match text.trim_start().starts_with('{') {
            true => Query::parse(text).map(Self::Lines),
            false => Metric::parse(text).map(Self::Numbers),
        }
    }
}

/// A query that can't be understood.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QueryError {
    /// Something else was expected.
    #[error("parse error at {rest:?}: expected {expected}")]
    Expected {
        /// What would be right.
        expected: &'static str,
        /// The query from there on.
        rest: String,
    },
    /// A regular expression is wrong.
    #[error("parse error: {0}")]
    Regex(String),
    /// Too many aggregations are nested.
    #[error("a query may have {AGGREGATIONS_MAX} aggregations at most")]
    TooDeep,
    /// Loki knows this, and we don't.
    #[error("{0:?} is not built here; the README of logs lists what is")]
    NotBuilt(String),
}

impl Query {
    /// Parses a query.
    ///
    /// # Errors
    /// If it is no query, or one that is not built here.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let mut rest = Rest::new(text);
        let query = Self::take(&mut rest)?;
        rest.end()?;
        Ok(query)
    }

    fn take(rest: &mut Rest<'_>) -> Result<Self, QueryError> {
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

    /// Returns the labels of a stream that is written like a query: `{app="mail"}`.
    ///
    /// # Errors
    /// If it is written otherwise.
    pub fn labels(text: &str) -> Result<Labels, QueryError> {
        // This is no call of `parse`, which would compile regular expressions.
        let (mut rest, mut labels) = (Rest::new(text), Vec::new());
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

    /// Returns whether it selects a stream.
    pub fn selects(&self, labels: &Labels) -> bool {
        let mut matchers = self.matchers.iter();
        matchers.all(|(name, matcher)| matcher.is_equal(labels.get(name).unwrap_or_default()))
    }

    /// Returns whether it selects lines by their text.
    pub fn needs_texts(&self) -> bool {
        let mut stages = self.stages.iter();
        stages.any(|stage| matches!(stage, Stage::Text(_)))
    }

    /// Returns whether it selects lines by a label of this name, which may be in their metadata.
    pub fn needs(&self, label: &str) -> bool {
        self.stages.iter().any(|stage| match stage {
            Stage::Text(_) => false,
            Stage::Labels(either) => either.iter().flatten().any(|(name, _)| name == label),
        })
    }

    /// Returns whether it selects a line of a selected stream.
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
    /// Takes the next stage, if there is one. One that changes nothing is empty.
    fn take(rest: &mut Rest<'_>) -> Result<Option<Option<Self>>, QueryError> {
        let operator = rest.operator([
            ("|=", false, false),
            ("!=", true, false),
            ("|~", false, true),
            ("!~", true, true),
        ]);
        if let Some((is_negated, is_regex)) = operator {
            let value = rest.string()?;
            let pattern = match is_regex {
                true => Pattern::regex(&value)?,
                false => Pattern::Text(value),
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
            return Err(before.not_built());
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
            let all = either.last_mut().expect("it has one at least");
            all.push(Matcher::of_label(rest)?);
        }
    }

    /// Grafana drops the labels that tell of errors. No line has them here.
    fn drop(rest: &mut Rest<'_>) -> Result<(), QueryError> {
        loop {
            let before = *rest;
            if !rest.name()?.starts_with("__error") {
                return Err(before.not_built());
            }
            if !rest.skip(",") {
                return Ok(());
            }
        }
    }
}

impl Matcher {
    /// Takes the name of a label, and what its value must be.
    fn of_label(rest: &mut Rest<'_>) -> Result<(String, Self), QueryError> {
        let name = rest.name()?;
        let operator = rest.operator([
            ("=~", false, true),
            ("!~", true, true),
            ("!=", true, false),
            ("=", false, false),
        ]);
        let (is_negated, is_regex) = operator.ok_or_else(|| rest.expected("=, !=, =~ or !~"))?;
        let value = rest.string()?;
        let pattern = match is_regex {
            // The whole value must match.
            true => Pattern::regex(&format!("^(?:{value})$"))?,
            false => Pattern::Text(value),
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
            // The metadata of a line is no label of its stream.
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
    fn what_is_no_query_gets_a_reason() {
        for (query, reason) in [
            ("", "expected { or a function"),
            ("{app}", "expected =, !=, =~ or !~"),
            ("{app=mail}", "a text between quotes"),
            (r#"{app="mail""#, "a comma or }"),
            (r#"{app=~"("}"#, "regex parse error"),
            (r#"{app="mail"} | json"#, r#""| json" is not built here"#),
            (
                r#"{app="mail"} | status >= 400"#,
                r#""| status >= 400" is not"#,
            ),
            (r#"{app="mail"} | drop app"#, r#""app" is not built here"#),
            (r#"{app="mail"} | app="a" or"#, "the name of a label"),
            (r#"rate({app="mail"})"#, "a range, as in [5m]"),
            (r#"rate({app="mail"}[soon])"#, "a range, as in [5m]"),
            (r#"rate({app="mail"}[0s])"#, "a range, as in [5m]"),
            (r#"sum by (app (rate({app="mail"}[5m])))"#, "a comma or )"),
            (r#"sum(rate({app="mail"}[5m]) / 2)"#, "expected )"),
            (
                r#"sum(rate({app="mail"}[5m])) / 2"#,
                r#""/ 2" is not built here"#,
            ),
            (
                r#"topk(5, rate({app="mail"}[5m]))"#,
                r#"rate({app=\"mail\"}[5m]))" is not"#,
            ),
            (&"sum(".repeat(100_000), "a function"),
            (
                &format!("{}rate({{}}[5m]){}", "sum(".repeat(17), ")".repeat(17)),
                "16 aggregations at most",
            ),
        ] {
            let error = Question::parse(query).expect_err(query).to_string();
            assert!(error.contains(reason), "{query}: {error}");
        }
    }
}
