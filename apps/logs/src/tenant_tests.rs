//! Tests that tenants are isolated on every endpoint.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_tungstenite::connect_async;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::fixtures::{Client, line, rejection_status};
use crate::line::LABELS_BYTES_MAX;
use crate::tenant::Tenants;
use crate::users::Users;

const HEADER: &str = "X-Scope-OrgID";
const PUSH: &str = "/loki/api/v1/push";
const ALL_LINES: &str = "query_range?query={}&direction=forward";

impl Client {
    async fn post_as(&self, tenant: &str, path: &str, body: &Value) -> StatusCode {
        let request = Request::post(path).header("content-type", "application/json");
        let request = request.header(HEADER, tenant).body(body.to_string().into());
        self.send_request(request.unwrap()).await.0
    }

    /// Pushes one line whose text is also its `app` label.
    async fn push_as(&self, tenant: &str, text: &str) {
        let body = line(text, self.service.time(), text);
        assert_eq!(self.post_as(tenant, PUSH, &body).await, 204);
    }

    async fn get_as(&self, tenants: &str, path: &str) -> Value {
        let request = Request::get(format!("/loki/api/v1/{path}")).header(HEADER, tenants);
        let (status, body) = self
            .send_request(request.body(Body::empty()).unwrap())
            .await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Returns the labels of the streams in the result of a query.
    async fn streams_as(&self, tenants: &str, path: &str) -> Value {
        let response = self.get_as(tenants, path).await;
        let streams = response["data"]["result"].as_array().unwrap();
        streams.iter().map(stored_labels).collect()
    }
}

/// Returns the labels of a stream in a response, without those that `logs` derives.
fn stored_labels(stream: &Value) -> Value {
    let mut labels = stream["stream"].clone();
    for name in ["detected_level", "service_name"] {
        labels.as_object_mut().unwrap().remove(name);
    }
    labels
}

#[tokio::test]
async fn every_query_sees_only_its_tenant() {
    let client = Client::new();
    // The second round writes more than one chunk of data, so both chunks and buffered lines are
    // queried.
    for padding in [0, 100_000] {
        client.push_as("a", "mine").await;
        let secret = line("secret", client.service.time(), &"x".repeat(padding));
        assert_eq!(client.post_as("b", PUSH, &secret).await, 204);
        assert_eq!(client.push(&secret).await.0, 204);

        let mine = json!([{ "app": "mine" }]);
        assert_eq!(client.streams_as("a", ALL_LINES).await, mine);
        for (path, expected) in [
            ("series", json!([{ "app": "mine", "service_name": "mine" }])),
            ("labels", json!(["app", "service_name"])),
            ("label/app/values", json!(["mine"])),
            ("label/__tenant_id__/values", json!([])),
        ] {
            assert_eq!(client.get_as("a", path).await["data"], expected, "{path}");
        }
        for path in ["query", "query_range"] {
            let path = format!("{path}?query=count_over_time({{}}[1h])");
            let response = client.get_as("a", &path).await.to_string();
            assert!(response.contains("mine") && !response.contains("secret"));
        }
        let other = "query_range?query={__tenant_id__=%22b%22}";
        assert_eq!(client.streams_as("a", other).await, json!([]));
    }
    let stats = client.get_as("a", "index/stats").await;
    assert_eq!(
        (&stats["streams"], &stats["entries"]),
        (&json!(1), &json!(2))
    );
    let stats = client.get_as("nobody", "index/stats").await;
    assert_eq!((&stats["entries"], &stats["bytes"]), (&json!(0), &json!(0)));
    let without_header = client.get("series").await;
    assert_eq!(
        without_header["data"],
        json!([{ "app": "secret", "service_name": "secret" }])
    );
    assert_eq!(client.get_as("fake", "series").await, without_header);
}

#[tokio::test]
async fn duplicates_are_detected_per_tenant() {
    let client = Client::new();
    let now = client.service.time();
    let record = json!({ "timeUnixNano": now.to_string(), "body": { "stringValue": "x" } });
    let otlp = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] });
    for tenant in ["a", "b", "a"] {
        assert_eq!(
            client.post_as(tenant, PUSH, &line("x", now, "x")).await,
            204
        );
        assert_eq!(client.post_as(tenant, "/otlp/v1/logs", &otlp).await, 200);
    }
    for (tenant, entries) in [("a", 2), ("b", 2), ("fake", 0), ("a|b", 4)] {
        let stats = client.get_as(tenant, "index/stats").await;
        assert_eq!(stats["entries"], entries, "{tenant}");
    }
}

#[tokio::test]
async fn multi_tenant_query_labels_each_stream() {
    let client = Client::new();
    for tenant in ["a", "b", "fake"] {
        client.push_as(tenant, "x").await;
    }
    let stream = |tenant| json!({ "__tenant_id__": tenant, "app": "x" });
    let both = client.streams_as("fake|a", ALL_LINES).await;
    assert_eq!(both, json!([stream("a"), stream("fake")]));
    let filtered = "query_range?query={__tenant_id__=%22b%22}";
    assert_eq!(
        client.streams_as("a|b", filtered).await,
        json!([stream("b")])
    );
    let one = client.streams_as("a|a", ALL_LINES).await;
    assert_eq!(one, json!([{ "app": "x" }]));
}

#[tokio::test]
async fn tenant_cannot_be_forged_with_a_label() {
    let client = Client::new();
    let now = client.service.time();
    let forged = json!({ "__tenant_id__": "b" });
    let as_label = json!({ "stream": forged, "values": [[now.to_string(), "x"]] });
    let values = json!([[now.to_string(), "x", forged]]);
    let as_metadata = json!({ "stream": { "app": "x" }, "values": values });
    let body = json!({ "streams": [as_label, as_metadata] });
    assert_eq!(client.push(&body).await.0, 204);
    assert_eq!(client.streams_as("b", ALL_LINES).await, json!([]));
    let expected = json!([
        { "__tenant_id__": "fake", "app": "x", "original___tenant_id__": "b" },
        { "__tenant_id__": "fake", "original___tenant_id__": "b" },
    ]);
    assert_eq!(client.streams_as("b|fake", ALL_LINES).await, expected);
}

#[tokio::test]
async fn invalid_pushes_are_rejected() {
    let client = Client::new();
    let now = client.service.time();
    let too_long = "x".repeat(151);
    for tenant in ["", ".", "..", "a/b", "a b", "a%62", "a|", "a|b", &too_long] {
        let status = client.post_as(tenant, PUSH, &line("x", now, "x")).await;
        assert_eq!(status, 400, "{tenant}");
    }
    client.push_as(&too_long[1..], "x").await;
    client.push_as("Az09!-_.*'()", "x").await;

    let twice = Request::get("/loki/api/v1/labels").header(HEADER, "a");
    let twice = twice.header(HEADER, "b").body(Body::empty());
    assert_eq!(client.send_request(twice.unwrap()).await.0, 400);

    // The tenant label counts towards the size limit, but does not satisfy the requirement that a
    // stream has at least one label.
    let large = line(&"x".repeat(LABELS_BYTES_MAX - 100), now, "x");
    let unlabeled = json!({ "streams": [{ "stream": {}, "values": [[now.to_string(), "x"]] }] });
    for body in [large, unlabeled] {
        assert_eq!(client.post_as("a", PUSH, &body).await, 400);
    }
}

#[tokio::test]
async fn tail_follows_one_tenant() {
    let client = Client::new();
    let address = client.listen().await;
    let connect = |tenants: &str| {
        let url = format!("ws://{address}/loki/api/v1/tail?query=%7B%7D");
        let mut request = url.into_client_request().unwrap();
        let headers = request.headers_mut();
        headers.insert(HEADER, tenants.parse().unwrap());
        connect_async(request)
    };
    client.push_as("b", "secret").await;
    client.push_as("a", "old").await;
    let (mut socket, _) = connect("a").await.unwrap();
    client.push_as("b", "secret").await;
    client.push_as("a", "new").await;
    for app in ["old", "new"] {
        let message = timeout(Duration::from_secs(60), socket.next()).await;
        let message = message.unwrap().unwrap().unwrap().into_data();
        let message: Value = serde_json::from_slice(&message).unwrap();
        let streams = message["streams"].as_array().unwrap();
        let labels: Vec<_> = streams.iter().map(stored_labels).collect();
        assert_eq!(labels, [json!({ "app": app })]);
    }
    assert_eq!(rejection_status(connect("a|b").await), 400);
}

#[tokio::test]
async fn limited_user_reaches_only_its_tenants() {
    let client = Client::with_users(Some(Users::parse("ann[a]:one\nbob[a|b]:two").unwrap()));
    for (password, tenants, expected) in [
        ("one", None, 200),
        ("one", Some("a"), 200),
        ("one", Some("b"), 403),
        ("one", Some("a|b"), 403),
        ("one", Some("fake"), 403),
        ("two", Some("a|b"), 200),
    ] {
        let mut request = Request::get(format!("/loki/api/v1/{ALL_LINES}"))
            .header("authorization", format!("Bearer {password}"));
        if let Some(tenants) = tenants {
            request = request.header(HEADER, tenants);
        }
        let (status, _) = client
            .send_request(request.body(Body::empty()).unwrap())
            .await;
        assert_eq!(status, expected, "{password} {tenants:?}");
    }
}

#[tokio::test]
async fn tail_waits_for_the_thread_of_its_own_tenant_only() {
    let client = Client::new();
    let address = client.listen().await;
    // This stands for a tail with a costly filter.
    let busy = client
        .service
        .tail_threads
        .acquire(&Tenants::parse("a").unwrap())
        .await;
    let mut sockets = Vec::new();
    for tenant in ["a", "b"] {
        client.push_as(tenant, tenant).await;
        let url = format!("ws://{address}/loki/api/v1/tail?query=%7B%7D");
        let mut request = url.into_client_request().unwrap();
        request
            .headers_mut()
            .insert(HEADER, tenant.parse().unwrap());
        sockets.push(connect_async(request).await.unwrap().0);
    }
    let limit = Duration::from_secs(60);
    timeout(limit, sockets[1].next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(sockets[0].next().now_or_never().is_none());
    drop(busy);
    timeout(limit, sockets[0].next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
}
