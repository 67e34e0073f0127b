//! Tests of the OTLP endpoint. `compat/collectors.py` tests it with real exporters.

use std::io::Write;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use flate2::Compression;
use flate2::write::GzEncoder;
use littleraft_test_support::eventually_async;
use prost::Message;
use serde_json::{Value, json};

use super::{Format, JSON, PROTOBUF, lines};
use crate::fixtures::Client;
use crate::line::{Streams, idempotency_key};

async fn export(client: &Client, kind: &str, encoding: &str, body: &[u8]) -> (StatusCode, String) {
    let request = Request::post("/otlp/v1/logs").header("content-type", kind);
    let request = request.header("content-encoding", encoding);
    let request = request.body(Body::from(body.to_vec()));
    client.send_request(request.unwrap()).await
}

fn attribute(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

fn record(time: u64, text: &str) -> Value {
    json!({ "timeUnixNano": time.to_string(), "body": { "stringValue": text } })
}

fn request(attributes: &[Value], records: &[Value]) -> Vec<u8> {
    let scope = json!({ "scope": { "name": "orders" }, "logRecords": records });
    let logs = json!({ "resource": { "attributes": attributes }, "scopeLogs": [scope] });
    json!({ "resourceLogs": [logs] }).to_string().into_bytes()
}

fn protobuf(json: &[u8]) -> Vec<u8> {
    Format::Json.decode(json).unwrap().encode_to_vec()
}

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(body).unwrap();
    gzip.finish().unwrap()
}

/// Returns the lines of a request that arrives at time 9.
fn streams(json: &[u8]) -> Streams {
    lines::streams(Format::Json.decode(json).unwrap(), 9).unwrap()
}

#[tokio::test]
async fn both_formats_are_accepted_plain_or_compressed() {
    let client = Client::new();
    let now = client.service.time();
    let body = |text| request(&[], &[record(now, "first"), record(now, text)]);
    for (kind, encoding, body, status) in [
        (JSON, "identity", body("one"), 200),
        (JSON, "gzip", gzip(&body("two")), 200),
        (PROTOBUF, "identity", protobuf(&body("three")), 200),
        (PROTOBUF, "gzip", gzip(&protobuf(&body("four"))), 200),
        (JSON, "identity", b"{}".to_vec(), 200),
        (PROTOBUF, "identity", Vec::new(), 200),
        (JSON, "zstd", body("no"), 415),
        ("text/plain", "identity", body("no"), 415),
        (JSON, "identity", protobuf(&body("no")), 400),
        (PROTOBUF, "identity", body("no"), 400),
    ] {
        let response = export(&client, kind, encoding, &body).await;
        assert_eq!(response.0, status, "{kind} {encoding}: {}", response.1);
    }
    assert_eq!(
        client.texts().await,
        ["first", "one", "two", "three", "four"]
    );
}

#[tokio::test]
async fn identical_records_without_timestamps_are_all_stored() {
    let client = Client::new();
    let body = request(&[], &[record(0, "tick")]);
    let exports = (0..20).map(|_| export(&client, JSON, "identity", &body));
    futures_util::future::join_all(exports).await;
    assert_eq!(client.texts().await, ["tick"; 20]);
}

#[tokio::test]
async fn response_counts_rejected_lines() {
    let client = Client::new();
    let records = [record(client.service.time(), "new"), record(1, "old")];
    let (status, response) = export(&client, JSON, "identity", &request(&[], &records)).await;
    let partial = &serde_json::from_str::<Value>(&response).unwrap()["partialSuccess"];
    assert!(status == 200 && response.contains("too old"), "{response}");
    assert_eq!(partial["rejectedLogRecords"], 1);
    assert_eq!(client.texts().await, ["new"]);
}

#[test]
fn resource_attributes_split_into_labels_and_metadata() {
    let resource = [
        attribute("service.name", "shop"),
        attribute("k8s.pod.name", "shop-7"),
        attribute("cloud.region", ""),
        attribute("host.name", "one"),
    ];
    let http = json!({ "kvlistValue": { "values": [attribute("request.method", "GET")] } });
    let record = json!({
        "timeUnixNano": "5", "observedTimeUnixNano": 6, "severityNumber": 9, "severityText": "INFO",
        "traceId": "000102030405060708090A0B0C0D0E0F", "spanId": "0000000000000000", "unknown": 1,
        "attributes": [
            { "key": "http", "value": http },
            attribute("2fa", "on"),
            attribute("service.name", "other"),
            attribute("container.name", "no label"),
        ],
    });
    let [(labels, lines)] = &streams(&request(&resource, &[record]))[..] else {
        panic!("expected one stream");
    };
    assert_eq!(
        json!(labels),
        json!({ "service_name": "shop", "k8s_pod_name": "shop-7" })
    );
    let metadata = json!({
        "container_name": "no label",
        "host_name": "one",
        "http_request_method": "GET",
        "key_2fa": "on",
        "observed_timestamp": "6",
        "scope_name": "orders",
        "service_name_extracted": "other",
        "severity_number": "9",
        "severity_text": "INFO",
        "trace_id": "000102030405060708090a0b0c0d0e0f",
    });
    assert_eq!(json!(lines[0].metadata), metadata);
}

#[test]
fn no_attribute_is_dropped() {
    let resource = [
        ("service_name", "old"),
        ("service.name", "new"),
        ("id", "resource"),
    ];
    let resource = resource.map(|(key, value)| attribute(key, value));
    let empty = json!({ "key": "map", "value": { "kvlistValue": {} } });
    let attributes = [
        attribute("id", "record"),
        attribute("flags", "own"),
        attribute("", "x"),
        empty,
    ];
    let record = json!({ "flags": 1, "spanId": "AAECAwQFBgc=", "attributes": attributes });
    let expected = json!({
        "service_name_extracted": "old", "id": "record", "id_2": "resource", "flags": "1",
        "flags_2": "own", "key_": "x", "map": "{}", "span_id": "0001020304050607",
        "scope_name": "orders",
    });
    let streams = streams(&request(&resource, &[record]));
    assert_eq!(json!(streams[0].1[0].metadata), expected);
}

/// Returns a text that Snappy cannot compress.
fn incompressible(bytes: usize) -> String {
    let part = |number: usize| hex::encode(idempotency_key(&number.to_le_bytes()));
    (0..bytes / 32).map(part).collect()
}

#[tokio::test]
async fn default_batch_of_a_collector_is_accepted() {
    let client = Client::new();
    let now = client.service.time();
    let resource = [attribute("process.command_line", &incompressible(2_200))];
    let records: Vec<_> = (0..8_192).map(|ago| record(now - ago, "sent")).collect();
    let body = request(&resource, &records);
    // On a busy host, a command of this size can stall the replica until the request fails with
    // 503. A collector then retries, and the lines must still be stored only once.
    let attempt = async || match export(&client, JSON, "identity", &body).await {
        (StatusCode::SERVICE_UNAVAILABLE, reason) => Err(reason),
        response => Ok(response),
    };
    let response = eventually_async(attempt).await;
    assert_eq!(response, (StatusCode::OK, "{}".to_owned()));
    assert_eq!(
        client.service.local_logs().await.unwrap().size().lines,
        8_192
    );
}

#[test]
fn service_name_and_timestamp_have_defaults() {
    let records = [json!({ "observedTimeUnixNano": "6" }), json!({})];
    let (labels, lines) = &streams(&request(&[], &records))[0];
    assert_eq!(labels.to_string(), r#"{service_name="unknown_service"}"#);
    assert_eq!([lines[0].time, lines[1].time], [6, 9]);
}

#[test]
fn every_body_type_converts_to_text() {
    let list = json!([{ "intValue": "7" }, { "stringValue": "a" }, {}]);
    for (body, text) in [
        (json!(null), ""),
        (json!({ "boolValue": true }), "true"),
        (
            json!({ "intValue": "-9007199254740993" }),
            "-9007199254740993",
        ),
        (json!({ "doubleValue": 2.0 }), "2"),
        (json!({ "doubleValue": 0.5 }), "0.5"),
        (json!({ "doubleValue": "NaN" }), "NaN"),
        (
            json!({ "doubleValue": 0.9856906946328695 }),
            "0.9856906946328695",
        ),
        (json!({ "bytesValue": "AQI=" }), "AQI="),
        (
            json!({ "arrayValue": { "values": list } }),
            r#"[7,"a",null]"#,
        ),
        (
            json!({ "kvlistValue": { "values": [attribute("a", "b")] } }),
            r#"{"a":"b"}"#,
        ),
    ] {
        let streams = streams(&request(&[], &[json!({ "body": body })]));
        assert_eq!(streams[0].1[0].text, text);
    }
}

#[tokio::test]
async fn request_expansion_is_limited() {
    let client = Client::new();
    let long = incompressible(200_000);
    let resource = [attribute("host.name", &long)];
    let map = json!({ "kvlistValue": { "values": vec![attribute("a", ""); 1_000] } });
    let record = record(client.service.time(), "x");
    for (body, reason) in [
        (
            request(&resource, &vec![record.clone(); 1_000]),
            "smaller batches",
        ),
        (
            request(&[json!({ "key": long, "value": map })], &[]),
            "smaller batches",
        ),
        // These lines fit the memory limit but exceed the maximum command size.
        (request(&resource, &vec![record; 100]), "bytes"),
    ] {
        let response = export(&client, JSON, "identity", &body).await;
        assert!(
            response.0 == 413 && response.1.contains(reason),
            "{response:?}"
        );
    }
    assert_eq!(client.texts().await, [""; 0]);
}

/// Encodes a length-delimited protobuf field.
fn field(number: u32, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &data.to_vec(), &mut out);
    out
}

#[tokio::test]
async fn invalid_utf8_loses_no_line_in_any_format() {
    let latin1 = |mut body: Vec<u8>| {
        let index = body.windows(4).position(|word| word == b"caf?").unwrap();
        body[index + 3] = 0xe9;
        body
    };
    for format in ["OTLP JSON", "OTLP protobuf", "Loki JSON", "Loki protobuf"] {
        let client = Client::new();
        let texts = ["valid", "caf?"];
        let now = client.service.time();
        let otlp = request(&[], &texts.map(|text| record(now, text)));
        let values = texts.map(|text| [now.to_string(), text.to_owned()]);
        let loki = json!({ "streams": [{ "stream": { "app": "a" }, "values": values }] });
        let mut time = Vec::new();
        prost::encoding::uint64::encode(1, &(now / 1_000_000_000), &mut time);
        let entry = |text: &str| field(2, &[field(1, &time), field(2, text.as_bytes())].concat());
        let stream = [field(1, br#"{app="a"}"#), texts.map(entry).concat()].concat();
        let snappy = snap::raw::Encoder::new().compress_vec(&latin1(field(1, &stream)));
        let json = "application/json";
        let binary = "application/x-protobuf";
        let loki = latin1(loki.to_string().into());
        let (status, response) = match format {
            "OTLP JSON" => export(&client, json, "", &latin1(otlp)).await,
            "OTLP protobuf" => export(&client, binary, "", &latin1(protobuf(&otlp))).await,
            "Loki JSON" => client.post("push", &[("content-type", json)], &loki).await,
            _ => {
                client
                    .post("push", &[("content-type", binary)], &snappy.unwrap())
                    .await
            }
        };
        assert!(status.is_success(), "{format}: {response}");
        assert_eq!(client.texts().await, ["valid", "caf\u{fffd}"], "{format}");
    }
}
