//! Tests of metric queries.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::limits::{LABEL_BYTES_MAX, SAMPLES_MAX};
use super::*;
use crate::line::{Batch, Record, Streams};
use crate::logs::Retention;

const SECOND: Time = 1_000_000_000;

fn labels(labels: &[(&str, &str)]) -> Labels {
    let labels = labels.iter();
    let labels = labels.map(|(name, value)| (name.to_string(), value.to_string()));
    labels.collect()
}

/// Stores lines either in one chunk or in the buffer of new lines.
fn store(streams: Streams, is_chunk: bool) -> Logs {
    let retention = Retention {
        age: Time::MAX,
        bytes: if is_chunk { 0 } else { u64::MAX },
    };
    let mut logs = Logs::default();
    logs.push(
        0,
        Batch {
            streams,
            ..Batch::default()
        },
        retention,
    );
    logs
}

fn run(logs: &Logs, query: &str, times: EvalTimes) -> Result<Vec<(Labels, Series)>, EvalError> {
    evaluate(logs, &Metric::parse(query).expect(query), times, &|| false)
}

/// Returns sample lines of two apps.
fn sample() -> Logs {
    let lines = [
        (10, "mail", "info", "1"),
        (11, "mail", "error", "2"),
        (20, "web", "error", "333"),
        (21, "web", "error", "4"),
        (35, "web", "error", "5"),
    ];
    let streams = lines.map(|(time, app, level, text)| {
        let record = Record {
            time: time * SECOND,
            text: text.to_owned(),
            metadata: labels(&[("level", level), ("trace_id", text)]),
        };
        (labels(&[("app", app)]), vec![record])
    });
    store(streams.into(), true)
}

/// Evaluates a query over the sample lines.
fn series(query: &str, eval_times: EvalTimes) -> Result<Vec<(String, Series)>, EvalError> {
    let series = run(&sample(), query, eval_times)?;
    let seconds = |series: Series| {
        let series = series.into_iter();
        series.map(|(time, value)| (time / SECOND, value)).collect()
    };
    let series = series.into_iter();
    Ok(series
        .map(|(labels, points)| (labels.to_string(), seconds(points)))
        .collect())
}

#[test]
fn lines_count_within_their_window() {
    let eval_times =
        EvalTimes::range(10 * SECOND, 10 * SECOND, 45 * SECOND).expect("range should be valid");
    assert_eq!(eval_times.lines(10 * SECOND, 0), 1..40 * SECOND + 1);
    for (query, expected) in [
        (
            "sum(count_over_time({}[10s]))",
            &[("{}", &[(10, 1.0), (20, 2.0), (30, 1.0), (40, 1.0)][..])][..],
        ),
        (
            "sum by (level, missing) (count_over_time({}[20s]))",
            &[
                (r#"{level="error"}"#, &[(20, 2.0), (30, 3.0), (40, 2.0)]),
                (r#"{level="info"}"#, &[(10, 1.0), (20, 1.0)]),
            ],
        ),
        (
            "sum(bytes_rate({}[20s])) by (app)",
            &[
                (r#"{app="mail"}"#, &[(10, 0.05), (20, 0.1), (30, 0.05)]),
                (r#"{app="web"}"#, &[(20, 0.15), (30, 0.2), (40, 0.1)]),
            ],
        ),
        ("count(rate({}[5s]))", &[("{}", &[(10, 1.0), (20, 1.0)])]),
        (
            "max(sum without (trace_id, level, detected_level) (bytes_over_time({}[1h])))",
            &[("{}", &[(10, 1.0), (20, 3.0), (30, 4.0), (40, 5.0)])],
        ),
        (
            "avg by (app) (min(bytes_over_time({}[1m])) by (app, level))",
            &[
                (
                    r#"{app="mail"}"#,
                    &[(10, 1.0), (20, 1.0), (30, 1.0), (40, 1.0)],
                ),
                (r#"{app="web"}"#, &[(20, 3.0), (30, 1.0), (40, 1.0)]),
            ],
        ),
    ] {
        let series = series(query, eval_times).expect(query);
        let expected = expected.iter();
        let expected = expected.map(|(labels, points)| (labels.to_string(), points.to_vec()));
        assert_eq!(series, expected.collect::<Vec<_>>(), "{query}");
    }
}

/// Checks the values at 10, 20, 30 and 40 seconds, which are written as `time:value`.
#[track_caller]
fn check(query: &str, expected: &str) {
    let times = EvalTimes::range(10 * SECOND, 10 * SECOND, 40 * SECOND).unwrap();
    let mut words = Vec::new();
    for (labels, points) in series(query, times).unwrap() {
        words.push(labels.replace('"', ""));
        words.extend(points.iter().map(|(time, value)| format!("{time}:{value}")));
    }
    assert_eq!(words.join(" "), expected);
}

const BY_APP: &str = "sum by (app) (count_over_time({}[1m]))";

#[test]
fn topk_and_bottomk_rank_each_point() {
    check(
        &format!("topk(1, {BY_APP})"),
        "{app=mail} 10:1 20:2 30:2 {app=web} 40:3",
    );
    check(
        &format!("bottomk(1, {BY_APP})"),
        "{app=mail} 10:1 30:2 40:2 {app=web} 20:1",
    );
    check(
        "sum(topk(1, bytes_over_time({}[1m])) by (app))",
        "{} 10:1 20:4 30:4 40:4",
    );
}

#[test]
fn binary_operators_match_labels_and_respect_precedence() {
    check(&format!("1 + 1 < {BY_APP}"), "{app=web} 40:3");
    check(&format!("10 - ({BY_APP} > 2) * 2 - 1"), "{app=web} 40:3");
    check(&format!("{BY_APP} / ({BY_APP} == 3)"), "{app=web} 40:1");
    check(
        &format!("sum({BY_APP}) > 3 or vector(0)"),
        "{} 10:0 20:0 30:4 40:5",
    );
    check("rate({a=`b`}[1m]) or vector(0)", "{} 10:0 20:0 30:0 40:0");
}

#[test]
fn offset_and_absence_use_the_window() {
    check("sum(count_over_time({}[10s] offset 20s))", "{} 30:1 40:2");
    check(
        "absent_over_time({app=`mail`, a!=`b`}[10s])",
        "{app=mail} 30:1 40:1",
    );
}

#[test]
fn metrics_use_the_pipeline_output() {
    check(
        "sum by (n) (bytes_over_time({}[10s] | pattern `<n>` | n > 5 | line_format `ab`))",
        "{n=333} 20:2",
    );
    check("rate({} | json | __error__=`` [1m])", "");
    for query in [
        "rate({} | json [1m])",
        "min_over_time({} | unwrap app [1m])",
    ] {
        let result = series(query, EvalTimes::instant(40 * SECOND));
        assert!(matches!(result, Err(EvalError::Pipeline(..))), "{query}");
    }
}

#[test]
fn unwrapped_values_are_aggregated_per_window() {
    check(
        "quantile_over_time(0.75, {} | unwrap trace_id [20s]) by ()",
        "{} 10:1 20:167.5 30:168.5 40:4.75",
    );
    check(
        "sum_over_time({app=`web`} | unwrap trace_id [20s])",
        "{app=web, detected_level=error, level=error} 20:333 30:337 40:9",
    );
    check(
        "sum(max_over_time({} |= `5` | line_format `2m` | pattern `<d>` \
         | unwrap duration(d) [9s]))",
        "{} 40:120",
    );
    check("avg_over_time({} | unwrap missing [1m])", "");
}

#[test]
fn chunks_and_new_lines_count_the_same() {
    let record = |number: u64| Record {
        time: (number + 1) * 3 * SECOND,
        text: "error".to_owned(),
        ..Record::default()
    };
    let stream = |label| (labels(&[label]), (0..100).map(record).collect());
    let streams = vec![stream(("app", "mail")), stream(("level", "info"))];
    let stores = [false, true].map(|is_chunk| store(streams.clone(), is_chunk));
    let range = EvalTimes::range(10 * SECOND, 100 * SECOND, 200 * SECOND).unwrap();
    for times in [range, EvalTimes::instant(310 * SECOND)] {
        for query in [
            "count_over_time({}[25s])",
            "count_over_time({level=`info`}[1h])",
            "sum(count_over_time({}[25s] offset 7s))",
            "sum(count_over_time({} | detected_level=`error` [1h]))",
        ] {
            let [new, chunk] = stores
                .each_ref()
                .map(|logs| run(logs, query, times).unwrap());
            assert!(!new.is_empty() && new == chunk, "{query}");
        }
    }
}

#[test]
fn series_label_size_is_limited() {
    let labels = labels(&[("app", &"x".repeat(LABEL_BYTES_MAX / 100))]);
    let mut budget = Budget::default();
    let added = (0..100).try_for_each(|_| budget.add_series(&labels, 1));
    assert_eq!(added, Err(LimitError::Labels));
}

#[test]
fn unwrapped_values_are_limited() {
    let mut evaluator = Evaluator {
        logs: &sample(),
        eval_times: EvalTimes::instant(40 * SECOND),
        is_canceled: &|| false,
        budget: Budget::default(),
    };
    evaluator.budget.samples = SAMPLES_MAX - 4;
    let metric = Metric::parse("sum_over_time({} | unwrap trace_id [1m])").unwrap();
    let result = evaluator.matrix(&metric);
    assert!(matches!(result, Err(EvalError::Limit(LimitError::Samples))));
}

#[test]
fn evaluation_can_be_canceled_between_windows() {
    let metric = Metric::parse("sum_over_time({} | unwrap trace_id [1h])").unwrap();
    let times = EvalTimes::range(SECOND, 0, 999 * SECOND).unwrap();
    let checks = AtomicUsize::new(0);
    let is_canceled = || checks.fetch_add(1, Ordering::Relaxed) > 100;
    let result = evaluate(&sample(), &metric, times, &is_canceled);
    assert!(matches!(
        result,
        Err(EvalError::Select(SelectError::Canceled))
    ));
}

#[test]
fn excessive_queries_are_rejected() {
    assert_eq!(EvalTimes::range(0, 1, 2), Err(LimitError::InvalidRange));
    assert_eq!(EvalTimes::range(1, 2, 1), Err(LimitError::InvalidRange));
    assert!(EvalTimes::range(1, 0, 10_999).is_ok());
    assert_eq!(
        EvalTimes::range(1, 0, 11_000),
        Err(LimitError::SeriesPoints)
    );
    let record = |number: u64| Record {
        metadata: labels(&[("trace_id", &number.to_string())]),
        ..Record::default()
    };
    let logs = store(
        vec![(Labels::default(), (0..60).map(record).collect())],
        false,
    );
    let eval_times = EvalTimes::range(1, 0, 10_999).expect("range should be valid");
    for (query, is_allowed) in [
        ("count_over_time({}[1m])", false),
        ("max(count_over_time({}[1m]))", false),
        ("rate({} | trace_id < 30 [1m])", true),
        (
            "rate({} | trace_id < 30 [1m]) or rate({} | trace_id >= 30 [1m])",
            false,
        ),
        // The sum does not create a series per line.
        ("sum(count_over_time({}[1m]))", true),
    ] {
        match run(&logs, query, eval_times) {
            Ok(_) => assert!(is_allowed, "{query}"),
            Err(EvalError::Limit(_)) => assert!(!is_allowed, "{query}"),
            Err(error) => panic!("{query}: {error}"),
        }
    }
}
