//! Loki's push endpoint, which accepts JSON or Snappy-compressed protobuf.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use prost::Message;
use serde::Deserialize;

use crate::body::{self, BODY_BYTES_MAX, decompress, header_value};
use crate::error::HttpError;
use crate::line::{Labels, Record, Streams, Time};
use crate::logql::Query;
use crate::service::Service;
use crate::store::store;
use crate::tenant::Tenant;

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
        Some(rejection) => Err(HttpError::bad(rejection)),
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
    stream: Labels,
    values: Vec<JsonLine>,
}

/// The timestamp in nanoseconds, the text, and optional metadata.
#[derive(Deserialize)]
struct JsonLine(String, String, #[serde(default)] BTreeMap<String, String>);

fn from_json(body: &[u8]) -> Result<Streams, HttpError> {
    let push: JsonPush = serde_json::from_slice(body).map_err(HttpError::bad)?;
    let stream = |JsonStream { stream, values }| {
        let line = |JsonLine(time, text, more)| {
            let bad = |_| {
                HttpError::bad(format!(
                    "invalid timestamp {time:?}; expected Unix time in nanoseconds"
                ))
            };
            Ok(Record {
                time: time.parse().map_err(bad)?,
                text,
                metadata: stream.metadata(more),
            })
        };
        let lines: Result<_, HttpError> = values.into_iter().map(line).collect();
        Ok((stream, lines?))
    };
    push.streams.into_iter().map(stream).collect()
}

#[derive(Message)]
struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<StreamAdapter>,
}

#[derive(Message)]
struct StreamAdapter {
    #[prost(string, tag = "1")]
    labels: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<EntryAdapter>,
}

#[derive(Message)]
struct EntryAdapter {
    #[prost(message, optional, tag = "1")]
    timestamp: Option<Timestamp>,
    #[prost(string, tag = "2")]
    line: String,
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
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

fn from_protobuf(body: &[u8]) -> Result<Streams, HttpError> {
    let push = PushRequest::decode(body).map_err(HttpError::bad)?;
    let stream = |stream: StreamAdapter| {
        // Invalid labels are replaced by an empty label set, so that validation rejects only this
        // stream and not the whole request.
        let labels = Query::labels(&stream.labels).unwrap_or_default();
        let line = |entry: EntryAdapter| {
            let time = entry.timestamp.unwrap_or_default();
            let seconds = time.seconds.saturating_mul(1_000_000_000);
            let more = entry.structured_metadata.into_iter();
            Record {
                time: seconds.saturating_add(time.nanos.into()).max(0) as Time,
                text: entry.line,
                metadata: labels.metadata(more.map(|label| (label.name, label.value))),
            }
        };
        let lines = stream.entries.into_iter().map(line).collect();
        (labels, lines)
    };
    Ok(push.streams.into_iter().map(stream).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryBudget;

    #[test]
    fn json_and_protobuf_decode_identically() {
        let json = br#"{"streams": [{"stream": {"app": "mail"}, "values": [["5000000007", "sent"], ["6000000000", "lost", {"trace.id": "9", "app": "x"}]]}]}"#;
        let entry = |seconds, nanos, line: &str, structured_metadata| EntryAdapter {
            timestamp: Some(Timestamp { seconds, nanos }),
            line: line.to_owned(),
            structured_metadata,
        };
        let more = [("trace.id", "9"), ("app", "x")].map(|(name, value)| LabelPair {
            name: name.to_owned(),
            value: value.to_owned(),
        });
        let stream = StreamAdapter {
            labels: r#"{app="mail"}"#.to_owned(),
            entries: vec![
                entry(5, 7, "sent", Vec::new()),
                entry(6, 0, "lost", more.into()),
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
    fn invalid_bodies_are_rejected() {
        for body in [
            "",
            "{}",
            r#"{"streams": [{"stream": {}, "values": [["soon", "x"]]}]}"#,
        ] {
            assert!(from_json(body.as_bytes()).is_err(), "{body}");
        }
        assert!(from_protobuf(b"abc").is_err());
        // The first body declares a length of 4 GB.
        for body in [&b"\xff\xff\xff\xff\x0f"[..], b"\x03abc"] {
            assert!(
                decompress(body, &mut MemoryBudget::new().permit()).is_err(),
                "{body:?}"
            );
        }
    }
}
