//! Tests that a result is either correct and bounded, or an error.

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};
use tokio_tungstenite::connect_async;

use crate::fixtures::{Client, FORM, line, rejection_status};
use crate::limit_tests::send_relp;
use crate::logs::{HOUR, PolicyChange};
use crate::machine::Command;
use crate::memory::BUDGET_BYTES;

#[tokio::test]
async fn parameters_are_honored_or_rejected() {
    let client = Client::new();
    let mut wrong = Vec::new();
    for (path, form, status, text) in [
        ("query_range", "query={}&interval=10s", 400, "interval"),
        ("query_range", "query={}&interval=0s&step=1", 200, ""),
        ("query_range", "query={}&limit=100000", 200, ""),
        ("query_range", "query={}&limit=100001", 400, "max entries"),
        ("query_range", "query={}&start=NaN", 400, "invalid time"),
        ("query", "query=vector(1)&shards=0_of_2", 400, "shards"),
        ("series", "shards=0_of_2", 400, "shards"),
        ("series", "match[]={}|=`a`", 400, "only label matchers"),
        ("labels", "query={}|json", 400, "only label matchers"),
        ("index/stats", "query={}|a=`b`", 400, "only label matchers"),
    ] {
        let response = client.post(path, &[FORM], form.as_bytes()).await;
        if response.0 != status || !response.1.contains(text) {
            wrong.push(form);
        }
    }
    let address = client.listen().await;
    for (form, is_accepted) in [
        ("delay_for=0", true),
        ("delay_for=1", false),
        ("regexp=0", false),
        ("limit=100001", false),
    ] {
        let url = format!("ws://{address}/loki/api/v1/tail?query=%7B%7D&{form}");
        if connect_async(url).await.is_ok() != is_accepted {
            wrong.push(form);
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[tokio::test]
async fn unsupported_headers_are_rejected() {
    let client = Client::new();
    for (header, status) in [
        (("x-loki-query-limits", r#"{"maxQueryLookback":"1m"}"#), 400),
        (("accept", "application/vnd.apache.parquet"), 406),
        (("accept", "application/vnd.google.protobuf"), 406),
        (("accept", "*/*"), 200),
        (("x-query-tags", "source=grafana"), 200),
    ] {
        let response = client.post("labels", &[header], b"").await;
        assert_eq!(response.0, status, "{header:?}");
    }
}

#[tokio::test]
async fn every_stored_label_can_be_named() {
    let client = Client::new();
    let now = client.service.time().to_string();
    let push = async |labels: Value, metadata: Value| {
        let stream = json!({ "stream": labels, "values": [[now, "x", metadata]] });
        client.push(&json!({ "streams": [stream] })).await
    };
    for name in ["k8s.pod", "user-id", "a b", "", "2fa", "é"] {
        let (status, reason) = push(json!({ name: "x" }), json!({})).await;
        assert!(status == 400 && reason.contains("invalid name"), "{name}");
    }
    let metadata = json!({ "k8s.pod": "x", "2fa": "x" });
    assert_eq!(push(json!({ "_a1": "x" }), metadata).await.0, 204);
    let query = "query_range?query={_a1=%22x%22}|k8s_pod=%22x%22|key_2fa=%22x%22";
    assert_ne!(client.get(query).await["data"]["result"], json!([]));
    assert_eq!(client.texts().await, ["x"]);
}

#[tokio::test]
async fn expired_lines_are_not_returned() {
    // With padding, both lines are in one chunk.
    for padding in [0, 100_000] {
        let client = Client::new();
        let now = client.service.time();
        let new = "x".repeat(padding);
        for body in [line("old", now - HOUR / 2, "x"), line("new", now, &new)] {
            assert_eq!(client.push(&body).await.0, 204);
        }
        for (age, count) in [(HOUR / 4, 1), (HOUR, 2)] {
            let change = Command::SetPolicy(PolicyChange {
                age: Some(age),
                ..PolicyChange::default()
            });
            client.service.push(change.to_bytes()).await.unwrap();
            assert_eq!(client.texts().await.len(), count);
            assert_eq!(client.get("index/stats").await["entries"], count);
            let series = client.get("series").await;
            assert_eq!(series["data"].as_array().unwrap().len(), count);
            let sum = client.get("query?query=sum(count_over_time({}[2h]))").await;
            assert_eq!(sum["data"]["result"][0]["value"][1], count.to_string());
        }
    }
}

#[tokio::test]
async fn syslog_message_with_an_expired_timestamp_is_returned() {
    let client = Client::new();
    assert!(send_relp(&client, "<13>1 2001-01-01T00:00:00Z one mail - - - sent").await);
    let response = client.get("query_range?query={}").await;
    assert_eq!(response["data"]["result"][0]["values"][0][1], "sent");
}

#[tokio::test]
async fn small_query_cannot_produce_a_large_result() {
    let client = Client::new();
    let time = client.service.time().to_string();
    let values: Vec<_> = (0..70)
        .map(|number| json!([time, format!("{number:5000}")]))
        .collect();
    let body = json!({ "streams": [{ "stream": { "app": "shop" }, "values": values }] });
    assert_eq!(client.push(&body).await.0, 204);
    let large = format!("{{}} | line_format `{}`", "{{__line__}}".repeat(200));
    for (path, query) in [
        (
            "query",
            format!("count(rate({large} | pattern `<a>` [1h]))"),
        ),
        ("query_range", large),
    ] {
        let form = format!("query={query}");
        let (status, reason) = client.post(path, &[FORM], form.as_bytes()).await;
        assert!(status == 400 && reason.contains("too large"), "{path}");
    }
}

#[tokio::test]
async fn unsent_results_count_toward_the_memory_budget() {
    let client = Client::new();
    let body = line("shop", client.service.time(), &"x".repeat(200_000));
    assert_eq!(client.push(&body).await.0, 204);
    let mut others = client.service.memory.permit();
    others.grow(BUDGET_BYTES - 100_000).unwrap();
    let request = || Request::get("/loki/api/v1/query_range?query={}").body(Body::empty());
    let unsent = tower::ServiceExt::oneshot(client.router.clone(), request().unwrap()).await;
    assert_eq!(client.send_request(request().unwrap()).await.0, 503);
    let address = client.listen().await;
    let url = format!("ws://{address}/loki/api/v1/tail?query=%7B%7D");
    assert_eq!(rejection_status(connect_async(url).await), 503);
    drop(unsent);
    assert_eq!(client.send_request(request().unwrap()).await.0, 200);
}
