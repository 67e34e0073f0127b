//! Loki's query endpoints, as used by Grafana.
//!
//! Queries are parsed on the reader threads, because compiling a regular expression can be slow.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};

use crate::compute::{Accumulator, EvalTimes, Series};
use crate::error::HttpError;
use crate::line::{Labels, Line, Time};
use crate::logql::{Expr, Metric};
use crate::logs::{IsCanceled, Logs, ReadUnit, SelectError};
use crate::params::Params;
use crate::service::Service;
use crate::streams::{Encoding, Stream, streams};
use crate::tenant::Tenants;

type Answer = Result<Response, HttpError>;

fn success(data: impl Serialize) -> Response {
    #[derive(Serialize)]
    struct Success<T> {
        status: &'static str,
        data: T,
    }
    let status = "success";
    Json(Success { status, data }).into_response()
}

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

/// Runs a log query or a metric query over a time range.
pub async fn query_range(
    State(service): State<Arc<Service>>,
    headers: HeaderMap,
    tenants: Tenants,
    params: Params,
) -> Answer {
    let (now, encoding) = (service.time(), Encoding::of(&headers));
    let inspect = move |logs: &Logs, is_canceled: IsCanceled<'_>| match params.expr()? {
        Expr::Lines(query) => {
            let (times, is_backward) = (params.times(now)?, params.is_backward()?);
            let (selects, has) = (
                |labels: &_| query.selects(labels),
                |line: &_| query.has(line),
            );
            let lines = logs.select(
                times,
                is_backward,
                params.limit()?,
                selects,
                has,
                is_canceled,
            )?;
            Ok(success(Streams {
                encoding_flags: encoding.flags(),
                result_type: "streams",
                result: streams(&lines, encoding),
                stats: json!({}),
            }))
        }
        Expr::Numbers(metric) => {
            let series = series_of(logs, &metric, params.eval_times(now)?, is_canceled)?;
            let one = |(labels, series): &(Labels, Series)| {
                let numbers: Vec<_> = series.iter().map(written).collect();
                json!({ "metric": labels, "values": numbers })
            };
            let result: Vec<_> = series.iter().map(one).collect();
            Ok(success(json!({ "resultType": "matrix", "result": result })))
        }
    };
    service.read(tenants, inspect).await
}

/// Runs an instant metric query.
pub async fn query(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> Answer {
    let time = params.time(service.time())?;
    // Grafana's connection test.
    if params.text()?.replace(' ', "") == "vector(1)+vector(1)" {
        return Ok(vector(&[(Labels::default(), vec![(time, 2.0)])]));
    }
    let inspect = move |logs: &Logs, is_canceled: IsCanceled<'_>| {
        let Expr::Numbers(metric) = params.expr()? else {
            let reason = "log queries are not supported as instant queries; use query_range";
            return Err(HttpError::bad(reason));
        };
        let series = series_of(logs, &metric, EvalTimes::one(time), is_canceled)?;
        Ok(vector(&series))
    };
    service.read(tenants, inspect).await
}

fn vector(series: &[(Labels, Series)]) -> Response {
    let one = |(labels, series): &(Labels, Series)| {
        let number = series.iter().map(written).next();
        json!({ "metric": labels, "value": number })
    };
    let result: Vec<_> = series.iter().map(one).collect();
    success(json!({ "resultType": "vector", "result": result }))
}

/// Computes the series of a query.
fn series_of(
    logs: &Logs,
    metric: &Metric,
    eval_times: EvalTimes,
    is_canceled: IsCanceled<'_>,
) -> Result<Vec<(Labels, Series)>, HttpError> {
    let mut counts = Accumulator::new(metric, eval_times);
    let selects = |labels: &_| !is_canceled() && metric.query.selects(labels);
    for part in logs.parts(eval_times.lines(metric.range), false, selects) {
        count(&part, metric, &mut counts, is_canceled)?;
        if is_canceled() {
            return Err(SelectError::Canceled.into());
        }
    }
    Ok(counts.finish())
}

/// Counts the lines of a part, reading only streams and timestamps where possible.
fn count(
    part: &ReadUnit<'_>,
    metric: &Metric,
    counts: &mut Accumulator<'_>,
    is_canceled: IsCanceled<'_>,
) -> Result<(), HttpError> {
    let has = |line: &Line| !is_canceled() && metric.query.has(line);
    if !metric.needs_texts() {
        let needs = |name: &str| metric.query.needs(name) || counts.needs(name);
        let streams = part.read_times(needs, |one, other| counts.share_points(one, other));
        if let Some(streams) = streams.map_err(HttpError::unavailable)? {
            for (labels, times) in streams {
                let line = Line::without_text(labels);
                if has(&line) {
                    counts.add_all(&line, &times).map_err(HttpError::bad)?;
                }
            }
            return Ok(());
        }
    }
    let lines = part.read().map_err(HttpError::unavailable)?;
    let mut lines = lines.iter().filter(|line| has(line));
    lines
        .try_for_each(|line| counts.add(line))
        .map_err(HttpError::bad)
}

/// Formats a point like Loki and Prometheus: the time in seconds, and the value as a string.
fn written((time, number): &(Time, f64)) -> (f64, String) {
    (*time as f64 / 1e9, number.to_string())
}

async fn from_labels(
    service: &Service,
    tenants: Tenants,
    params: Params,
    list: impl Fn(Vec<&Labels>) -> Value + Send + 'static,
) -> Answer {
    let inspect = move |logs: &Logs, is_canceled: IsCanceled<'_>| {
        let is_asked = params.streams()?;
        let labels = logs
            .labels()
            .filter(|labels| !is_canceled() && is_asked(labels));
        Ok(success(list(labels.collect())))
    };
    service.read(tenants, inspect).await
}

/// Returns the names of all labels.
pub async fn labels(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> Answer {
    let names = |all: Vec<&Labels>| {
        let names = all.iter().flat_map(|labels| labels.iter());
        json!(names.map(|(name, _)| name).collect::<BTreeSet<_>>())
    };
    from_labels(&service, tenants, params, names).await
}

/// Returns the values of a label.
pub async fn values(
    State(service): State<Arc<Service>>,
    Path(name): Path<String>,
    tenants: Tenants,
    params: Params,
) -> Answer {
    let values = move |all: Vec<&Labels>| {
        let values = all.iter().filter_map(|labels| labels.get(&name));
        json!(values.collect::<BTreeSet<_>>())
    };
    from_labels(&service, tenants, params, values).await
}

/// Returns the labels of each stream.
pub async fn series(
    State(service): State<Arc<Service>>,
    tenants: Tenants,
    params: Params,
) -> Answer {
    from_labels(&service, tenants, params, |all| json!(all)).await
}

/// Returns the number of streams, lines and bytes.
pub async fn size(State(service): State<Arc<Service>>, tenants: Tenants) -> Answer {
    let inspect = |logs: &Logs, _: IsCanceled<'_>| {
        let ((entries, bytes), streams) = (logs.visible_size(), logs.labels().count());
        let size = json!({ "streams": streams, "chunks": 0, "entries": entries, "bytes": bytes });
        Ok(Json(size).into_response())
    };
    service.read(tenants, inspect).await
}
