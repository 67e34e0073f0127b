//! Tests of the HTTP API against one in-memory replica.

use std::sync::mpsc;

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};

use crate::fixtures::{Client, FORM, line, texts};
use crate::logs::HOUR;
use crate::users::Users;

#[tokio::test]
async fn push_accepts_explicit_and_implicit_compression() {
    let client = Client::new();
    let compress = |body: &[u8]| snap::raw::Encoder::new().compress_vec(body).unwrap();
    let json = "application/json";
    let protobuf = "application/x-protobuf";
    let body = |text| {
        line("mail", client.service.time(), text)
            .to_string()
            .into_bytes()
    };
    // A protobuf push with the line "x" in the stream {a="b"}, at the given Unix time.
    let push = |second: u64| {
        let mut seconds = Vec::new();
        prost::encoding::encode_varint(second, &mut seconds);
        let time = [&[0x08][..], &seconds].concat();
        let entry = [&[0x0a, time.len() as u8][..], &time, b"\x12\x01x"].concat();
        let stream = [&b"\x0a\x07{a=\"b\"}\x12"[..], &[entry.len() as u8], &entry].concat();
        compress(&[&[0x0a, stream.len() as u8][..], &stream].concat())
    };
    let now = client.service.time() / 1_000_000_000;
    for (content_type, encoding, body, status) in [
        (json, "", body("one"), 204),
        (json, "snappy", compress(&body("two")), 204),
        (json, "br", body("three"), 415),
        (json, "gzip", body("four"), 400),
        (protobuf, "", push(now), 204),
        (protobuf, "snappy", push(now - 1), 204),
        ("", "snappy", push(now - 2), 204),
        (protobuf, "snappy", b"garbage".to_vec(), 400),
    ] {
        let headers = [
            ("content-type", content_type),
            ("content-encoding", encoding),
        ];
        let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
        let response = client
            .post("push", &headers.collect::<Vec<_>>(), &body)
            .await;
        assert_eq!(
            response.0, status,
            "{content_type} {encoding}: {}",
            response.1
        );
    }
    let mut texts = client.texts().await;
    texts.sort();
    assert_eq!(texts, ["one", "two", "x", "x", "x"]);
}

#[tokio::test]
async fn valid_lines_of_a_partly_invalid_push_are_stored() {
    let client = Client::new();
    let now = client.service.time();
    let time = |ago: u64| (now - ago).to_string();
    let values = json!([
        [time(0), "new"],
        [time(2 * HOUR), "old"],
        [time(5), "newer"]
    ]);
    let body = json!({ "streams": [{ "stream": { "app": "mail" }, "values": values }] });
    // A retry stores no duplicates.
    for _ in 0..2 {
        let (status, reason) = client.push(&body).await;
        assert_eq!(status, 400);
        assert!(reason.contains("too old"), "{reason}");
        assert!(reason.contains("total ignored: 1 out of 3"), "{reason}");
        assert_eq!(client.texts().await, ["newer", "new"]);
    }
    // Retrying only the valid lines succeeds.
    let values = json!([[time(0), "new"], [time(5), "newer"]]);
    let body = json!({ "streams": [{ "stream": { "app": "mail" }, "values": values }] });
    assert_eq!(client.push(&body).await.0, 204);
    assert_eq!(client.texts().await, ["newer", "new"]);
}

#[tokio::test]
async fn overlapping_pushes_are_deduplicated() {
    let client = Client::new();
    let now = client.service.time();
    let values = ["one", "two", "three"].map(|text| json!([now.to_string(), text]));
    for values in [&values[..2], &values[1..], &values] {
        let body = json!({ "streams": [{ "stream": { "app": "mail" }, "values": values }] });
        assert_eq!(client.push(&body).await.0, 204);
    }
    assert_eq!(client.texts().await, ["one", "two", "three"]);
}

#[tokio::test]
async fn metadata_does_not_create_streams() {
    let client = Client::new();
    let now = client.service.time();
    let value = |ago: u64, id: &str| json!([(now - ago).to_string(), id, { "trace_id": id }]);
    let values = json!([value(2, "7"), value(1, "8"), [now.to_string(), "none"]]);
    let body = json!({ "streams": [{ "stream": { "app": "mail" }, "values": values }] });
    assert_eq!(client.push(&body).await.0, 204);

    let response = client.get("series").await;
    assert_eq!(
        response["data"],
        json!([{ "app": "mail", "service_name": "mail" }])
    );
    let query = "query_range?query={app=%22mail%22}|trace_id=%227%22";
    let response = client.get(query).await;
    let expected = json!([{
        "stream": {
            "app": "mail", "service_name": "mail", "detected_level": "unknown", "trace_id": "7",
        },
        "values": [[(now - 2).to_string(), "7"]],
    }]);
    assert_eq!(response["data"]["result"], expected);

    let flags = ("x-loki-response-encoding-flags", "categorize-labels");
    let (_, response) = client
        .post("query_range", &[FORM, flags], b"query={}")
        .await;
    assert!(
        response
            .starts_with(r#"{"status":"success","data":{"encodingFlags":["categorize-labels"],"#)
    );
    let response: Value = serde_json::from_str(&response).unwrap();
    let metadata =
        |id| json!({ "structuredMetadata": { "detected_level": "unknown", "trace_id": id } });
    let expected = json!([{
        "stream": { "app": "mail", "service_name": "mail" },
        "values": [
            [now.to_string(), "none", { "structuredMetadata": { "detected_level": "unknown" } }],
            [(now - 1).to_string(), "8", metadata("8")],
            [(now - 2).to_string(), "7", metadata("7")],
        ],
    }]);
    assert_eq!(response["data"]["result"], expected);
}

#[tokio::test]
async fn grafana_histogram_queries_work() {
    let client = Client::new();
    let second = 1_000_000_000;
    let now = client.service.time() / second * second;
    for ago in [0, 1, 2 * second] {
        let pushed = client.push(&line("mail", now - ago, "x")).await;
        assert_eq!(pushed.0, 204);
    }
    let seconds = |ago: u64| (now / second - ago) as f64;
    let query =
        "sum+by+(level,+detected_level)+(count_over_time({app=%22mail%22}+|+drop+__error__[1s]))";
    let start = now - 2 * second;
    let response = client
        .get(&format!(
            "query_range?query={query}&start={start}&end={now}&step=1000ms"
        ))
        .await;
    let metric = json!({ "detected_level": "unknown" });
    let values = json!([[seconds(2), "1"], [seconds(0), "2"]]);
    let expected =
        json!({ "resultType": "matrix", "result": [{ "metric": metric, "values": values }] });
    assert_eq!(response["data"], expected);

    let query = "rate({app=%22mail%22}[2s])";
    let response = client.get(&format!("query?query={query}&time={now}")).await;
    let metric = json!({ "app": "mail", "detected_level": "unknown", "service_name": "mail" });
    let result = json!([{ "metric": metric, "value": [seconds(0), "1"] }]);
    assert_eq!(
        response["data"],
        json!({ "resultType": "vector", "result": result })
    );
    // Grafana's connection test.
    let response = client
        .get("query?query=vector(1)%2Bvector(1)&time=4000000000")
        .await;
    let result = json!([{ "metric": {}, "value": [4000000000.0, "2"] }]);
    assert_eq!(response["data"]["result"], result);
}

#[tokio::test]
async fn unauthenticated_requests_are_rejected() {
    let users = Users::parse("ann:secret").expect("user file should be valid");
    let client = Client::with_users(Some(users));
    let body = line("mail", client.service.time(), "x").to_string();
    let authorization = |authorization| {
        [
            ("content-type", "application/json"),
            ("authorization", authorization),
        ]
    };
    for (authorization, status) in [
        (&authorization("Bearer guessed")[..], 401),
        (&authorization("")[..1], 401),
        (&authorization("Bearer secret"), 204),
        (&authorization("Basic YW5uOnNlY3JldA=="), 204),
    ] {
        let response = client.post("push", authorization, body.as_bytes()).await;
        assert_eq!(response.0, status, "{}", response.1);
        let lines = client.service.local_logs().await.unwrap().size().lines;
        assert_eq!(lines, u64::from(status == 204));
    }
    for (path, status, text) in [
        ("ready", 200, "replica 1 is the leader"),
        ("metrics", 401, "authentication required"),
    ] {
        let request = Request::get(format!("/{path}")).body(Body::empty());
        let response = client.send_request(request.unwrap()).await;
        assert!(
            response.0 == status && response.1.contains(text),
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn metrics_are_exported() {
    let client = Client::new();
    let pushed = client.push(&line("mail", client.service.time(), "x")).await;
    assert_eq!(pushed.0, 204);
    assert_eq!(client.push(&json!("invalid")).await.0, 400);
    let request = Request::get("/metrics").body(Body::empty());
    let (_, text) = client.send_request(request.unwrap()).await;
    for line in [
        "# TYPE logs_lines gauge",
        "logs_lines 1",
        r#"logs_request_duration_seconds_count{request="/loki/api/v1/push"} 2"#,
        r#"logs_request_errors_total{code="400",request="/loki/api/v1/push"} 1"#,
    ] {
        assert!(text.lines().any(|actual| actual == line), "{text}");
    }
}

#[tokio::test]
async fn query_is_read_from_the_url_or_a_form() {
    let client = Client::new();
    for app in ["mail", "web"] {
        let pushed = client.push(&line(app, client.service.time(), app)).await;
        assert_eq!(pushed.0, 204);
    }
    let form = [FORM];
    let query = b"query=%7Bapp%3D%22web%22%7D";
    let (_, response) = client.post("query_range", &form, query).await;
    assert_eq!(texts(&serde_json::from_str(&response).unwrap()), ["web"]);
    let (_, response) = client.post("series", &form, b"match[]={app=\"web\"}").await;
    assert!(
        response.contains(r#"[{"app":"web","service_name":"web"}]"#),
        "{response}"
    );
    let (_, response) = client.post("label/app/values", &form, query).await;
    assert!(response.contains(r#"["web"]"#), "{response}");
    // A missing or ignored query would select all lines.
    for (headers, body) in [(&form[..], &b""[..]), (&[], query), (&form, b"limit=5")] {
        let response = client.post("query_range", headers, body).await;
        assert_eq!(response.0, 400, "{}", response.1);
    }
}

#[tokio::test]
async fn replica_with_a_stalled_state_machine_is_not_ready() {
    let client = Client::new();
    let pushed = client.push(&line("mail", client.service.time(), "x")).await;
    assert_eq!(pushed.0, 204);
    let (_resume, resumed) = mpsc::channel::<()>();
    let (stalled, is_stalled) = mpsc::channel();
    let _read = client.service.replica.read_stale(move |_| {
        stalled.send(()).unwrap();
        resumed.recv().unwrap_err();
    });
    is_stalled.recv().unwrap();
    tokio::time::pause();
    let request = Request::get("/ready").body(Body::empty());
    assert_eq!(client.send_request(request.unwrap()).await.0, 503);
}
