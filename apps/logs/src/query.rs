//! Loki's query endpoints, as used by Grafana.
//!
//! Queries are parsed on the reader threads, because compiling a regular expression can be slow.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::compute::{EvalTimes, Series, evaluate};
use crate::error::HttpError;
use crate::line::{Labels, Line, Time};
use crate::logql::{self, Entry, Expr, Query};
use crate::logs::{IsCanceled, Logs, RESULT_BYTES_MAX, SelectError, StreamSize, check_canceled};
use crate::memory::MemoryPermit;
use crate::params::Params;
use crate::response::success;
use crate::service::Service;
use crate::streams::{Encoding, Stream, streams};
use crate::tenant::Tenants;

type HttpResult = Result<Response, HttpError>;

/// The field order matters, because Grafana must read the flags before the result.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Streams<'a> {
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    encoding_flags: &'static [&'static str],
    result_type: &'static str,
    result: Vec<Stream<'a>>,
    stats: Value,
}

/// The result of a metric query. It borrows the series, because a JSON tree of them would be many
/// times larger.
#[derive(Serialize)]
#[serde(tag = "resultType", content = "result", rename_all = "camelCase")]
enum Samples<'a> {
    Matrix(Vec<RangeSeries<'a>>),
    Vector(Vec<InstantSeries<'a>>),
}

#[derive(Serialize)]
struct RangeSeries<'a> {
    metric: &'a Labels,
    #[serde(serialize_with = "serialize_points")]
    values: &'a Series,
}

#[derive(Serialize)]
struct InstantSeries<'a> {
    metric: &'a Labels,
    value: Option<(f64, String)>,
}

fn serialize_points<S: Serializer>(series: &Series, out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(series.iter().map(format_point))
}

/// Runs a log query or a metric query over a time range.
pub async fn query_range(
    State(service): State<Arc<Service>>,
    headers: HeaderMap,
    tenants: Tenants,
    params: Params,
) -> HttpResult {
    let now = service.time();
    let encoding = Encoding::from_headers(&headers);
    let permit = service.memory.permit();
    let inspect = move |logs: &Logs, is_canceled: IsCanceled<'_>| match params.expr()? {
        Expr::Lines(query) => {
            let times = params.times(now)?;
            let is_backward = params.is_backward()?;
            let selects = |labels: &_| query.selects(labels);
            let matches = |line: &_| query.matches(line);
            let lines = logs.select(
                times,
                is_backward,
                params.limit()?,
                selects,
                matches,
                is_canceled,
            )?;
            let entries = entries(&query, &lines, is_canceled)?;
            let data = Streams {
                encoding_flags: encoding.flags(),
                result_type: "streams",
                result: streams(&entries, encoding),
                stats: json!({}),
            };
            success(data, permit)
        }
        Expr::Metric(metric) => {
            let series = evaluate(logs, &metric, params.eval_times(now)?, is_canceled)?;
            let series = series
                .iter()
                .map(|(metric, values)| RangeSeries { metric, values });
            success(Samples::Matrix(series.collect()), permit)
        }
    };
    service.read(tenants, inspect).await
}

/// Runs an instant metric query.
pub async fn query(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> HttpResult {
    let time = params.time(service.time())?;
    let permit = service.memory.permit();
    let inspect = move |logs: &Logs, is_canceled: IsCanceled<'_>| {
        let Expr::Metric(metric) = params.expr()? else {
            let reason = "log queries are not supported as instant queries; use query_range";
            return Err(HttpError::bad_request(reason));
        };
        let series = evaluate(logs, &metric, EvalTimes::instant(time), is_canceled)?;
        let series = series.iter().map(|(metric, points)| InstantSeries {
            metric,
            value: points.first().map(format_point),
        });
        success(Samples::Vector(series.collect()), permit)
    };
    service.read(tenants, inspect).await
}

/// Runs the pipeline on the selected lines. Selection does not keep the pipeline's output, because
/// it can be far larger than the lines, most of which are usually beyond the query's `limit`.
fn entries<'a>(
    query: &Query,
    lines: &'a [Line],
    is_canceled: IsCanceled<'_>,
) -> Result<Vec<Entry<'a>>, SelectError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in lines.iter().filter_map(|line| query.process(line)) {
        check_canceled(is_canceled)?;
        bytes += entry.bytes();
        if bytes > RESULT_BYTES_MAX {
            return Err(SelectError::TooLarge);
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Formats a point like Loki and Prometheus: the time in seconds, and the value as a string.
fn format_point((time, number): &(Time, f64)) -> (f64, String) {
    let number = match *number {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        number => number.to_string(),
    };
    (*time as f64 / 1e9, number)
}

/// Validates and formats a query.
pub async fn format_query(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> HttpResult {
    let permit = service.memory.permit();
    let inspect = move |_: &Logs, _: IsCanceled<'_>| {
        let formatted = logql::format(params.text()?).map_err(HttpError::bad_request)?;
        success(formatted, permit)
    };
    service.read(tenants, inspect).await
}

/// Returns the streams that match the selectors and the time range of a request.
fn requested_streams(
    logs: &Logs,
    params: &Params,
    now: Time,
    is_canceled: IsCanceled<'_>,
) -> Result<Vec<StreamSize>, HttpError> {
    Ok(logs.stream_sizes(params.times_or_all(now)?, params.streams()?, is_canceled)?)
}

async fn respond_with_labels(
    service: &Service,
    tenants: Tenants,
    params: Params,
    list: impl FnOnce(Vec<&Labels>, MemoryPermit) -> HttpResult + Send + 'static,
) -> HttpResult {
    let now = service.time();
    let permit = service.memory.permit();
    let inspect = move |logs: &Logs, is_canceled: IsCanceled<'_>| {
        let streams = requested_streams(logs, &params, now, is_canceled)?;
        let labels = streams.iter().map(|stream| &*stream.labels);
        list(labels.collect(), permit)
    };
    service.read(tenants, inspect).await
}

/// Returns the names of all labels.
pub async fn labels(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> HttpResult {
    let names = |all: Vec<&Labels>, permit| {
        let names: BTreeSet<_> = all
            .iter()
            .flat_map(|labels| labels.iter())
            .map(|(name, _)| name)
            .collect();
        success(names, permit)
    };
    respond_with_labels(&service, tenants, params, names).await
}

/// Returns the values of a label.
pub async fn values(
    State(service): State<Arc<Service>>,
    Path(name): Path<String>,
    tenants: Tenants,
    params: Params,
) -> HttpResult {
    let values = move |all: Vec<&Labels>, permit| {
        let values: BTreeSet<_> = all.iter().filter_map(|labels| labels.get(&name)).collect();
        success(values, permit)
    };
    respond_with_labels(&service, tenants, params, values).await
}

/// Returns the labels of each stream.
pub async fn series(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> HttpResult {
    respond_with_labels(&service, tenants, params, |all, permit| {
        success(all, permit)
    })
    .await
}

/// Returns the number of streams, lines and bytes.
pub async fn size(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> HttpResult {
    let now = service.time();
    let inspect = move |logs: &Logs, is_canceled: IsCanceled<'_>| {
        let sizes = requested_streams(logs, &params, now, is_canceled)?;
        let entries: u64 = sizes.iter().map(|size| size.lines).sum();
        let bytes: u64 = sizes.iter().map(|size| size.bytes).sum();
        let streams = sizes.len();
        let size = json!({ "streams": streams, "chunks": 0, "entries": entries, "bytes": bytes });
        Ok(Json(size).into_response())
    };
    service.read(tenants, inspect).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipeline_output_is_limited_and_cancelable() {
        // The lines are just within the limit, but share their memory.
        let padding = "x".repeat(RESULT_BYTES_MAX / 1_000 - 1_000);
        let labels = Labels::from_iter([("app".to_owned(), padding)]);
        let lines = vec![Line::without_text(labels.into()); 1_000];
        let run = |length, is_canceled| {
            let query = format!("{{}} | line_format `{}`", "x".repeat(length));
            entries(&Query::parse(&query).unwrap(), &lines, &move || is_canceled)
        };
        assert!(run(1, false).is_ok());
        assert!(matches!(run(1_000, false), Err(SelectError::TooLarge)));
        assert!(matches!(run(1, true), Err(SelectError::Canceled)));
    }
}
