//! Loki's push endpoint, which accepts JSON or Snappy-compressed protobuf.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use crate::body::{self, BODY_BYTES_MAX, decompress, header_value};
use crate::error::HttpError;
use crate::line::{Labels, MALFORMED_TIME, Record, Streams, Time};
use crate::logql::Query;
use crate::service::Service;
use crate::store::store;
use crate::tenant::Tenant;
use crate::text::{json_text, lossy, lossy_json};

/// Stores the lines of a push request.
pub async fn push(
    State(service): State<Arc<Service>>,
    tenant: Tenant,
    mut headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, HttpError> {
    let mut permit = service.memory.permit();
    let mut body = body::read(&mut headers, body, BODY_BYTES_MAX, &mut permit).await?;
    let is_json = header_value(&headers, header::CONTENT_TYPE)?.starts_with("application/json");
    if is_snappy(&headers, is_json)? {
        body = decompress(&body, &mut permit)?;
    }
    let parse = if is_json { from_json } else { from_protobuf };
    match store(&service, tenant, body, permit, parse).await? {
        // Respond with 400 so that the client does not retry, because the valid lines have already
        // been stored.
        Some(rejection) => Err(HttpError::bad_request(rejection)),
        None => Ok(StatusCode::NO_CONTENT),
    }
}

fn is_snappy(headers: &HeaderMap, is_json: bool) -> Result<bool, HttpError> {
    match header_value(headers, header::CONTENT_ENCODING)? {
        // Protobuf is always Snappy-compressed, although most clients omit the header.
        "" | "identity" => Ok(!is_json),
        "snappy" => Ok(true),
        other => {
            let reason =
                format!("unsupported content encoding {other:?}; use snappy, gzip or deflate");
            Err(HttpError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason))
        }
    }
}

#[derive(Deserialize)]
struct JsonPush {
    streams: Vec<JsonStream>,
}

#[derive(Deserialize)]
struct JsonStream {
    stream: Value,
    values: Vec<Value>,
}

const SERVICE_NAME: &str = "service_name";

/// The labels from which Loki derives `service_name`, in order of preference.
const SERVICE_LABELS: [&str; 14] = [
    SERVICE_NAME,
    "service",
    "app",
    "application",
    "app_name",
    "name",
    "app_kubernetes_io_name",
    "container",
    "container_name",
    "k8s_container_name",
    "component",
    "workload",
    "job",
    "k8s_job_name",
];

/// Drops empty labels and adds `service_name`, as Loki does. A stream without labels stays invalid.
fn stream_labels(labels: impl IntoIterator<Item = (String, String)>) -> Labels {
    let mut labels: BTreeMap<_, _> = labels
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .collect();
    if !labels.is_empty() {
        let service = SERVICE_LABELS.iter().find_map(|name| labels.get(*name));
        let service = service.map_or("unknown_service", String::as_str).to_owned();
        labels.insert(SERVICE_NAME.to_owned(), service);
    }
    labels.into()
}

fn from_json(body: &[u8]) -> Result<Streams, HttpError> {
    let push: JsonPush = serde_json::from_str(&lossy_json(body)).map_err(HttpError::bad_request)?;
    let stream = |JsonStream { stream, values }| {
        let labels = stream_labels(pairs(stream));
        let malformed = || Record {
            time: MALFORMED_TIME,
            ..Record::default()
        };
        let line = |value| record(value, &labels).unwrap_or_else(malformed);
        let lines = values.into_iter().map(line).collect();
        (labels, lines)
    };
    Ok(push.streams.into_iter().map(stream).collect())
}

/// Parses an array of the timestamp in nanoseconds, the text, and optional metadata.
fn record(line: Value, labels: &Labels) -> Option<Record> {
    let Value::Array(fields) = line else {
        return None;
    };
    let mut fields = fields.into_iter();
    Some(Record {
        time: json_text(fields.next()?).parse().ok()?,
        text: json_text(fields.next()?),
        metadata: labels.metadata(fields.flat_map(metadata)),
    })
}

/// Converts a field after the text to metadata. It should be an object, but other values are kept.
fn metadata(field: Value) -> Vec<(String, String)> {
    match field {
        Value::Null | Value::Object(_) => pairs(field).collect(),
        other => vec![("metadata".to_owned(), json_text(other))],
    }
}

fn pairs(object: Value) -> impl Iterator<Item = (String, String)> {
    let members = match object {
        Value::Object(members) => Some(members),
        _ => None,
    };
    members
        .into_iter()
        .flatten()
        .map(|(name, value)| (name, json_text(value)))
}

#[derive(Message)]
struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<StreamAdapter>,
}

#[derive(Message)]
struct StreamAdapter {
    #[prost(bytes = "vec", tag = "1")]
    labels: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<EntryAdapter>,
}

#[derive(Message)]
struct EntryAdapter {
    #[prost(message, optional, tag = "1")]
    timestamp: Option<Timestamp>,
    #[prost(bytes = "vec", tag = "2")]
    line: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    structured_metadata: Vec<LabelPair>,
}

#[derive(Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

#[derive(Message)]
struct LabelPair {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

fn from_protobuf(body: &[u8]) -> Result<Streams, HttpError> {
    let push = PushRequest::decode(body).map_err(HttpError::bad_request)?;
    let stream = |stream: StreamAdapter| {
        // Invalid labels are replaced by an empty label set, so that validation rejects only this
        // stream and not the whole request.
        let labels = Query::labels(&lossy(stream.labels)).unwrap_or_default();
        let labels = stream_labels(
            labels
                .iter()
                .map(|(name, value)| (name.into(), value.into())),
        );
        let line = |entry: EntryAdapter| {
            let time = entry.timestamp.unwrap_or_default();
            let nanos = time.seconds.saturating_mul(1_000_000_000);
            let pairs = entry.structured_metadata.into_iter();
            Record {
                time: nanos.saturating_add(time.nanos.into()).max(0) as Time,
                text: lossy(entry.line),
                metadata: labels
                    .metadata(pairs.map(|label| (lossy(label.name), lossy(label.value)))),
            }
        };
        let lines = stream.entries.into_iter().map(line).collect();
        (labels, lines)
    };
    Ok(push.streams.into_iter().map(stream).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_and_protobuf_decode_identically() {
        let json = br#"{"streams": [{"stream": {"app": "mail"}, "values": [
            ["5000000007", "sent"],
            ["6000000000", "lost", {"trace.id": "9", "app": "x"}]
        ]}]}"#;
        let entry = |seconds, nanos, line: &str, structured_metadata| EntryAdapter {
            timestamp: Some(Timestamp { seconds, nanos }),
            line: line.into(),
            structured_metadata,
        };
        let pairs = [("trace.id", "9"), ("app", "x")].map(|(name, value)| LabelPair {
            name: name.into(),
            value: value.into(),
        });
        let stream = StreamAdapter {
            labels: r#"{app="mail"}"#.into(),
            entries: vec![
                entry(5, 7, "sent", Vec::new()),
                entry(6, 0, "lost", pairs.into()),
            ],
        };
        let protobuf = PushRequest {
            streams: vec![stream],
        }
        .encode_to_vec();
        let streams = from_json(json).expect("body should be valid");
        assert_eq!(
            streams,
            from_protobuf(&protobuf).expect("body should be valid")
        );
        let [(_, lines)] = &streams[..] else {
            panic!("metadata should not create a stream: {streams:?}");
        };
        // `app` collides with a stream label.
        let expected = r#"{app_extracted="x", trace_id="9"}"#;
        assert_eq!(lines[1].metadata.to_string(), expected);
    }

    #[test]
    fn no_metadata_is_dropped() {
        let labels = json!({ "app": "a", "app_extracted": "b" });
        let line = json!(["1", "", { "a.b": "1", "a_b": "2", "app": "3", "": "4" }, [5]]);
        let body = json!({ "streams": [{ "stream": labels, "values": [line] }] });
        let streams = from_json(body.to_string().as_bytes()).unwrap();
        let expected = json!({
            "a_b_2": "1", "a_b": "2", "app_extracted_2": "3", "key_": "4", "metadata": "[5]",
        });
        assert_eq!(json!(streams[0].1[0].metadata), expected);
    }

    #[test]
    fn invalid_bodies_are_rejected() {
        for body in ["", "{}"] {
            assert!(from_json(body.as_bytes()).is_err(), "{body}");
        }
        assert!(from_protobuf(b"abc").is_err());
    }
}
