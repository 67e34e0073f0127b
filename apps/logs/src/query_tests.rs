//! Tests of pipelines and time ranges in the query endpoints.

use std::time::Duration;

use futures_util::StreamExt;
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_tungstenite::connect_async;

use crate::fixtures::{Client, FORM, line};

fn encode(query: &str) -> String {
    form_urlencoded::Serializer::new(String::new())
        .append_pair("query", query)
        .finish()
}

#[tokio::test]
async fn results_contain_extracted_labels() {
    let client = Client::new();
    let now = client.service.time();
    for text in ["app=x ms=7", "app=y ms=1"] {
        assert_eq!(client.push(&line("shop", now, text)).await.0, 204);
    }
    let form = encode("{} | logfmt | ms > 5 | line_format `{{.ms}} ms`") + "&limit=1";
    let response = client.get(&format!("query_range?{form}")).await;
    let stream = json!({
        "app": "shop", "service_name": "shop",
        "app_extracted": "x", "detected_level": "unknown", "ms": "7",
    });
    let expected = json!([{ "stream": stream, "values": [[now.to_string(), "7 ms"]] }]);
    assert_eq!(response["data"]["result"], expected);

    let flags = ("x-loki-response-encoding-flags", "categorize-labels");
    let (_, response) = client
        .post("query_range", &[FORM, flags], form.as_bytes())
        .await;
    let response: Value = serde_json::from_str(&response).unwrap();
    let labels = json!({
        "structuredMetadata": { "detected_level": "unknown" },
        "parsed": { "app_extracted": "x", "ms": "7" },
    });
    let stream = json!({ "app": "shop", "service_name": "shop" });
    let expected = json!([{ "stream": stream, "values": [[now.to_string(), "7 ms", labels]] }]);
    assert_eq!(response["data"]["result"], expected);
}

#[tokio::test]
async fn responses_use_lokis_statuses_and_formats() {
    let client = Client::new();
    assert_eq!(
        client
            .push(&line("shop", client.service.time(), "x"))
            .await
            .0,
        204
    );
    for (path, query, status, text) in [
        ("query", "rate({} | json [1h])", 400, "JSONParserErr"),
        ("query", "vector(1e308) * 10", 200, r#""+Inf""#),
        ("format_query", "{ }|json", 200, r#""data":"{} | json""#),
        ("format_query", "{", 400, "parse error"),
    ] {
        let response = client.post(path, &[FORM], encode(query).as_bytes()).await;
        assert!(
            response.0 == status && response.1.contains(text),
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn labels_and_statistics_respect_range_and_selector() {
    // With padding, the last line turns all lines into a chunk.
    for padding in [0, 100_000] {
        let client = Client::new();
        let base = client.service.time() - 100;
        for (app, time, length) in [("a", 0, 0), ("b", 10, 0), ("a", 20, padding)] {
            let body = line(app, base + time, &"x".repeat(length));
            assert_eq!(client.push(&body).await.0, 204);
        }
        for (query, start, end, apps, entries) in [
            ("{}", 0, 21, &["a", "b"][..], 3),
            ("{}", 0, 20, &["a", "b"], 2),
            ("{}", 1, 20, &["b"], 1),
            ("{}", 11, 20, &[], 0),
            ("{}", 20, 1, &[], 0),
            ("{app=`a`}", 0, 21, &["a"], 2),
            ("{app=`a`}", 1, 21, &["a"], 1),
        ] {
            let form = format!(
                "{}&start={}&end={}",
                encode(query),
                base + start,
                base + end
            );
            let values = client.get(&format!("label/app/values?{form}")).await;
            assert_eq!(values["data"], json!(apps), "{form}");
            let stats = client.get(&format!("index/stats?{form}")).await;
            assert_eq!(stats["streams"], apps.len(), "{form}");
            assert_eq!(stats["entries"], entries, "{form}");
            assert_eq!(stats["bytes"] == 0, entries == 0, "{form}");
        }
    }
}

#[tokio::test]
async fn tail_sends_pipeline_output_in_bounded_messages() {
    let client = Client::new();
    let address = client.listen().await;
    let push = async |letter: &str| {
        let time = client.service.time().to_string();
        let values =
            [1, 7, 7, 7].map(|ms| json!([time, format!("ms={ms} a={}", letter.repeat(6_000))]));
        let body = json!({ "streams": [{ "stream": { "app": "shop" }, "values": values }] });
        assert_eq!(client.push(&body).await.0, 204);
    };
    push("x").await;
    let query = format!(
        "{{}} | logfmt | ms > 5 | line_format `{}`",
        "{{.a}}".repeat(100)
    );
    let url = format!("ws://{address}/loki/api/v1/tail?{}", encode(&query));
    let (mut socket, _) = connect_async(url).await.unwrap();
    push("y").await;
    let mut letters = ["x", "x", "x", "y", "y", "y"].into_iter();
    while letters.len() > 0 {
        let message = timeout(Duration::from_secs(60), socket.next()).await;
        let message = message.unwrap().unwrap().unwrap().into_data();
        let stream = &serde_json::from_slice::<Value>(&message).unwrap()["streams"][0];
        assert_eq!(stream["stream"]["ms"], "7");
        // A message also ends with its time slice.
        let values = stream["values"].as_array().unwrap();
        assert!(values.len() <= 2);
        for value in values {
            assert!(value[1] == letters.next().unwrap().repeat(600_000));
        }
    }
}

#[tokio::test]
async fn edge_cases_are_answered_as_in_loki() {
    let client = Client::new();
    let now = client.service.time();
    for text in ["n=1 n=2 took=1d", "user= n=3"] {
        assert_eq!(client.push(&line("shop", now, text)).await.0, 204);
    }
    for (query, status, text) in [
        ("vector(1) / vector(0)", 200, r#""NaN""#),
        // The first of two values wins.
        (
            "sum(count_over_time({} | logfmt | n = `1` [1h]))",
            200,
            r#","1"]"#,
        ),
        // An empty label differs from a missing one.
        (
            "count(sum by (user) (count_over_time({} | logfmt --keep-empty [1h])))",
            200,
            r#","2"]"#,
        ),
        // A parser whose labels are unused causes no error.
        ("sum(count_over_time({} | json [1h]))", 200, r#","2"]"#),
        (
            "sum(count_over_time({service_name=`shop`} [1h]))",
            200,
            r#","2"]"#,
        ),
        // Only queries may use days in a duration.
        (
            "count_over_time({} | logfmt | took > 1h [1h])",
            400,
            "LabelFilterErr",
        ),
        (
            "sum_over_time({} | logfmt | unwrap n [1h]) by (app)",
            400,
            "grouping",
        ),
    ] {
        let response = client
            .post("query", &[FORM], encode(query).as_bytes())
            .await;
        assert!(
            response.0 == status && response.1.contains(text),
            "{query}: {response:?}"
        );
    }
}
