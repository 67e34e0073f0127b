//! Loki's way to send lines: JSON, or protobuf that is compressed with snappy.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use crate::BODY_BYTES_MAX;
use crate::answer::Refused;
use crate::line::{Batch, Labels, Record, Time};
use crate::logql::Query;
use crate::service::{Service, name};

/// Adds the lines of a request. The same request counts once, however often it is sent within an hour.
pub async fn push(
    State(service): State<Arc<Service>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Refused> {
    let mut batch = Batch {
        name: None,
        drops_repeated: true,
        streams: streams(&headers, body)?,
    };
    let refusal = service.refuse(&mut batch);
    if !batch.streams.is_empty() {
        // The name is of what is stored: the client may send the other lines again when their time has come.
        batch.name = Some(name_of(&batch.streams)?);
        let pushed = service.push(vec![batch]).await;
        pushed.map_err(Refused::unavailable)?;
    }
    match refusal {
        // The client gives up the whole request, and its good lines are stored.
        Some(refusal) => Err(Refused::bad(refusal)),
        None => Ok(StatusCode::NO_CONTENT),
    }
}

/// The lines of each stream, in the order of the request.
type Streams = Vec<(Labels, Vec<Record>)>;

/// Names lines by their content. Collectors may send the same streams again in another order.
fn name_of(streams: &Streams) -> Result<[u8; 16], Refused> {
    let mut streams: Vec<_> = streams.iter().collect();
    streams.sort_by_key(|(labels, _)| labels);
    let content = postcard::to_stdvec(&streams).map_err(Refused::bad)?;
    Ok(name(&content))
}

fn streams(headers: &HeaderMap, body: Bytes) -> Result<Streams, Refused> {
    let is_json = value(headers, header::CONTENT_TYPE)?.starts_with("application/json");
    let is_compressed = match value(headers, header::CONTENT_ENCODING)? {
        // Protobuf always is, although most clients don't say so.
        "" | "identity" => !is_json,
        "snappy" => true,
        other => {
            let reason = format!("{other:?} is unknown: compress with snappy, gzip or deflate");
            return Err(Refused::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
        }
    };
    let body = match is_compressed {
        true => decompress(&body)?.into(),
        false => body,
    };
    match is_json {
        true => from_json(&body),
        false => from_protobuf(&body),
    }
}

/// Returns the value of a header, or nothing if it is missing.
fn value(headers: &HeaderMap, name: HeaderName) -> Result<&str, Refused> {
    let value = headers.get(name).map(HeaderValue::to_str);
    value.unwrap_or(Ok("")).map_err(Refused::bad)
}

fn decompress(body: &[u8]) -> Result<Vec<u8>, Refused> {
    let bytes = snap::raw::decompress_len(body).map_err(Refused::bad)?;
    if bytes > BODY_BYTES_MAX {
        let reason = format!("the request has {bytes} bytes; at most {BODY_BYTES_MAX} are allowed");
        return Err(Refused::new(StatusCode::PAYLOAD_TOO_LARGE, reason));
    }
    let mut decoder = snap::raw::Decoder::new();
    decoder.decompress_vec(body).map_err(Refused::bad)
}

/// Returns the metadata of a line under names that a query can have, and that the stream doesn't have.
fn metadata(stream: &Labels, metadata: impl IntoIterator<Item = (String, String)>) -> Labels {
    let rename = |(name, value): (String, String)| {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && it != '_', "_");
        match stream.get(&name) {
            Some(_) => (name + "_extracted", value),
            None => (name, value),
        }
    };
    metadata.into_iter().map(rename).collect()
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

/// The time in nanoseconds, the text, and perhaps metadata.
#[derive(Deserialize)]
struct JsonLine(String, String, #[serde(default)] BTreeMap<String, String>);

fn from_json(body: &[u8]) -> Result<Streams, Refused> {
    let push: JsonPush = serde_json::from_slice(body).map_err(Refused::bad)?;
    let stream = |JsonStream { stream, values }| {
        let line = |JsonLine(time, text, more)| {
            let bad = |_| Refused::bad(format!("{time:?} is no time in nanoseconds"));
            Ok(Record {
                time: time.parse().map_err(bad)?,
                text,
                metadata: metadata(&stream, more),
            })
        };
        let lines: Result<_, Refused> = values.into_iter().map(line).collect();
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

fn from_protobuf(body: &[u8]) -> Result<Streams, Refused> {
    let push = PushRequest::decode(body).map_err(Refused::bad)?;
    let stream = |stream: StreamAdapter| {
        // Without labels, these lines are ignored, and those of other streams are not.
        let labels = Query::labels(&stream.labels).unwrap_or_default();
        let line = |entry: EntryAdapter| {
            let time = entry.timestamp.unwrap_or_default();
            let seconds = time.seconds.saturating_mul(1_000_000_000);
            let more = entry.structured_metadata.into_iter();
            Record {
                time: seconds.saturating_add(time.nanos.into()).max(0) as Time,
                text: entry.line,
                metadata: metadata(&labels, more.map(|label| (label.name, label.value))),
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

    #[test]
    fn both_formats_say_the_same() {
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
        let streams = from_json(json).expect("it is right");
        assert_eq!(streams, from_protobuf(&protobuf).expect("it is right"));
        let [(_, lines)] = &streams[..] else {
            panic!("metadata makes no stream: {streams:?}");
        };
        // The stream has the name `app`, too.
        let expected = r#"{app_extracted="x", trace_id="9"}"#;
        assert_eq!(lines[1].metadata.to_string(), expected);
    }

    #[test]
    fn the_order_of_streams_makes_no_difference() {
        let streams = |apps: &[&str]| -> Streams {
            let streams = apps.iter().map(|app| {
                let labels = Labels::from_iter([("app".to_owned(), app[..1].to_owned())]);
                let text = app.to_string();
                (
                    labels,
                    vec![Record {
                        text,
                        ..Record::default()
                    }],
                )
            });
            streams.collect()
        };
        let name = |apps: &[&str]| name_of(&streams(apps)).expect("it can be written");
        assert_eq!(name(&["a1", "b1", "a2"]), name(&["b1", "a1", "a2"]));
        // The lines of a stream are in order.
        assert_ne!(name(&["a1", "b1", "a2"]), name(&["a2", "b1", "a1"]));
    }

    #[test]
    fn garbage_is_refused() {
        for body in [
            "",
            "{}",
            r#"{"streams": [{"stream": {}, "values": [["soon", "x"]]}]}"#,
        ] {
            assert!(from_json(body.as_bytes()).is_err(), "{body}");
        }
        assert!(from_protobuf(b"abc").is_err());
        // It says that it has 4 GB.
        for body in [&b"\xff\xff\xff\xff\x0f"[..], b"\x03abc"] {
            assert!(decompress(body).is_err(), "{body:?}");
        }
    }
}
