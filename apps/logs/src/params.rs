//! Parses the parameters of query requests.

use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use axum::http::header;
use chrono::DateTime;

use crate::body;
use crate::compute::EvalTimes;
use crate::error::HttpError;
use crate::line::{Labels, SECOND, TIME_MAX, Time};
use crate::logql::{Expr, Query, duration};
use crate::service::Service;
use crate::unsupported::check_parameter;

/// The maximum number of lines in a response.
const LIMIT_MAX: usize = 100_000;
/// The maximum size of a form in bytes. URLs have the same limit.
const FORM_BYTES_MAX: usize = 64 << 10;
/// The maximum number of regular expressions in a request, which limits their memory usage.
const REGEXES_MAX: usize = 32;
const FORM: &str = "application/x-www-form-urlencoded";

/// The parameters of a request, from its query string and its form body.
#[derive(Clone, Debug, Default)]
pub struct Params(Vec<(String, String)>);

impl FromRequest<Arc<Service>> for Params {
    type Rejection = HttpError;

    async fn from_request(request: Request, service: &Arc<Service>) -> Result<Self, HttpError> {
        let content_type = request.headers().get(header::CONTENT_TYPE);
        let is_form =
            content_type.is_some_and(|value| value.as_bytes().starts_with(FORM.as_bytes()));
        let url_params = Self::parse(request.uri().query().unwrap_or_default().as_bytes());
        let mut permit = service.memory.permit();
        let (mut head, body) = request.into_parts();
        let body = body::read(&mut head.headers, body, FORM_BYTES_MAX, &mut permit).await?;
        if !is_form && !body.is_empty() {
            // Reject a body that is not a form. If it were ignored, its parameters would be lost,
            // and the request would select all lines.
            return Err(HttpError::bad_request(format!(
                "the body must be a form ({FORM})"
            )));
        }
        let mut params = Self::parse(&body);
        params.0.extend(url_params.0);
        for (name, value) in &params.0 {
            check_parameter(name, value)?;
        }
        if params.count_regexes() > REGEXES_MAX {
            let reason = format!("too many regular expressions (limit: {REGEXES_MAX})");
            return Err(HttpError::bad_request(reason));
        }
        Ok(params)
    }
}

impl Params {
    /// Parses a form or a query string.
    pub fn parse(form: &[u8]) -> Self {
        Self(form_urlencoded::parse(form).into_owned().collect())
    }

    /// Counts the regex operators in all parameters, including those inside quoted strings.
    fn count_regexes(&self) -> usize {
        let count = |text: &str| ["=~", "!~", "|~"].map(|operator| text.matches(operator).count());
        self.0.iter().flat_map(|(_, value)| count(value)).sum()
    }

    /// Returns the first non-empty value of a parameter.
    fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(key, value)| key == name && !value.is_empty())
            .map(|(_, value)| value.as_str())
    }

    /// Returns the unparsed query.
    pub fn text(&self) -> Result<&str, HttpError> {
        self.get("query")
            .ok_or_else(|| HttpError::bad_request("the parameter \"query\" is missing"))
    }

    /// Parses the query as a log query.
    pub fn query(&self) -> Result<Query, HttpError> {
        Query::parse(self.text()?).map_err(HttpError::bad_request)
    }

    /// Parses the query as a log query or a metric query.
    pub fn expr(&self) -> Result<Expr, HttpError> {
        Expr::parse(self.text()?).map_err(HttpError::bad_request)
    }

    /// Returns a predicate for the streams that match any of the queries, or for all streams if
    /// there is no query.
    pub fn streams(&self) -> Result<impl Fn(&Labels) -> bool + use<>, HttpError> {
        let is_query = |name: &str| ["query", "match[]", "match"].contains(&name);
        let queries = self
            .0
            .iter()
            .filter(|(name, value)| is_query(name) && !value.is_empty())
            .map(|(_, text)| Query::parse_selector(text))
            .collect::<Result<Vec<_>, _>>()
            .map_err(HttpError::bad_request)?;
        Ok(move |labels: &Labels| {
            queries.is_empty() || queries.iter().any(|query| query.selects(labels))
        })
    }

    /// Returns the requested time range, which defaults to the last hour.
    pub fn times(&self, now: Time) -> Result<Range<Time>, HttpError> {
        let end = self.get("end").map_or(Ok(now + SECOND), time)?;
        let since = self.get("since").map_or(Some(3_600 * SECOND), duration);
        let since = since.ok_or_else(|| {
            HttpError::bad_request("invalid since; expected a duration such as 1h")
        })?;
        // As in Loki, an end in the future does not move the default start.
        let default_start = end.min(now).saturating_sub(since);
        let start = self.get("start").map_or(Ok(default_start), time)?;
        Ok(start..end)
    }

    /// Returns the requested time range, which is unbounded by default.
    pub fn times_or_all(&self, now: Time) -> Result<Range<Time>, HttpError> {
        if self.get("since").is_some() {
            return self.times(now);
        }
        let start = self.get("start").map_or(Ok(0), time)?;
        Ok(start..self.get("end").map_or(Ok(TIME_MAX), time)?)
    }

    /// Returns the time of an instant query, which defaults to `now`.
    pub fn time(&self, now: Time) -> Result<Time, HttpError> {
        self.get("time").map_or(Ok(now), time)
    }

    /// Returns the evaluation times of a range query. The default step yields about 250 points.
    pub fn eval_times(&self, now: Time) -> Result<EvalTimes, HttpError> {
        let Range { start, end } = self.times(now)?;
        let step = match self.get("step") {
            Some(text) => seconds(text).or_else(|| duration(text)).ok_or_else(|| {
                HttpError::bad_request("invalid step; expected a duration such as 60 or 1m")
            })?,
            None => (end.saturating_sub(start) / 250).max(SECOND),
        };
        EvalTimes::range(step, start, end).map_err(HttpError::bad_request)
    }

    /// Returns the maximum number of lines to return.
    pub fn limit(&self) -> Result<usize, HttpError> {
        let limit = self
            .get("limit")
            .map_or(Ok(100), usize::from_str)
            .map_err(|error| HttpError::bad_request(format!("invalid limit: {error}")))?;
        if limit > LIMIT_MAX {
            return Err(HttpError::bad_request(format!(
                "max entries limit per query exceeded ({limit} > {LIMIT_MAX}); page through the \
                 lines with `start` and `end`"
            )));
        }
        Ok(limit)
    }

    /// Returns whether the newest lines come first.
    pub fn is_backward(&self) -> Result<bool, HttpError> {
        match self.get("direction").map(str::to_lowercase).as_deref() {
            None | Some("backward") => Ok(true),
            Some("forward") => Ok(false),
            Some(other) => Err(HttpError::bad_request(format!(
                "invalid direction {other:?}; expected forward or backward"
            ))),
        }
    }
}

/// Parses a Unix time in seconds or nanoseconds, or an RFC 3339 date.
fn time(text: &str) -> Result<Time, HttpError> {
    // For the next 260 years, a Unix time in seconds has at most ten digits, so a longer number is
    // in nanoseconds.
    let nanoseconds = text.parse().ok().filter(|_| text.len() > 10);
    let date = || {
        let date = DateTime::parse_from_rfc3339(text).ok()?;
        date.timestamp_nanos_opt()?.try_into().ok()
    };
    let time = nanoseconds.or_else(|| seconds(text)).or_else(date);
    let time = time.ok_or_else(|| {
        HttpError::bad_request(format!(
            "invalid time {text:?}; expected a Unix time in seconds or nanoseconds, or a date \
             such as 2026-12-21T04:00:00Z"
        ))
    })?;
    Ok(time.min(TIME_MAX))
}

/// Parses a number of seconds, rounded to microseconds: a double cannot represent a timestamp more
/// precisely.
fn seconds(text: &str) -> Option<Time> {
    let seconds: f64 = text.parse().ok()?;
    let microseconds = (seconds * 1e6).round() as Time;
    seconds
        .is_finite()
        .then(|| microseconds.saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(form: &str) -> Result<Range<Time>, HttpError> {
        Params::parse(form.as_bytes()).times(TIME_MAX)
    }

    #[test]
    fn times_parse_in_three_formats() {
        let expected = 1_797_825_600_000_000_000;
        for start in [
            "1797825600",
            "1797825600.0",
            "1797825600000000000",
            "2026-12-21T04%3A00%3A00Z",
            "2026-12-21T05%3A00%3A00%2B01%3A00",
        ] {
            let times = times(&format!("start={start}&end=1797825601")).expect(start);
            assert_eq!(times, expected..expected + SECOND, "{start}");
        }
        assert_eq!(
            times("end=1797825600").expect("time should be valid").start,
            expected - 3_600 * SECOND
        );
        assert!(times("start=soon").is_err());
    }

    #[test]
    fn fractional_seconds_are_exact() {
        let range = times("start=1797825600.123&end=1797825600.654321").unwrap();
        assert_eq!(range, 1_797_825_600_123_000_000..1_797_825_600_654_321_000);
    }

    #[test]
    fn stream_matches_any_of_the_queries() {
        let labels = |app: &str| Labels::from_iter([("app".to_owned(), app.to_owned())]);
        let selected = |form: &str| {
            let streams = Params::parse(form.as_bytes())
                .streams()
                .expect("queries should be valid");
            ["mail", "web", "db"].map(|app| streams(&labels(app)))
        };
        assert_eq!(selected("query="), [true; 3]);
        let two = r#"match[]={app="mail"}&match%5B%5D=%7Bapp%3D%22db%22%7D"#;
        assert_eq!(selected(two), [true, false, true]);
    }
}
