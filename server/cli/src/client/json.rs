//! JSON output that matches Go's encoding of etcd's types: zero values are omitted and bytes are
//! base64-encoded.

use std::time::Duration;

use littleraft_api::SCHEMA;
use littleraft_api::etcdserverpb::{
    AlarmMember, HashKvResponse, ResponseHeader, StatusResponse, WatchResponse,
};
use littleraft_api::group::TimingResponse;
use prost::Message;
use prost_reflect::{DynamicMessage, SerializeOptions};
use serde_json::{Value, json};

/// Converts an etcd response to JSON. `name` is its message name in the `.proto` files.
pub fn response(name: &str, response: &impl Message) -> Value {
    message(&format!("etcdserverpb.{name}"), response)
}

fn message(name: &str, message: &impl Message) -> Value {
    let kind = SCHEMA.get_message_by_name(name);
    let mut dynamic = DynamicMessage::new(kind.expect("schema should contain the message"));
    let transcoded = dynamic.transcode_from(message);
    transcoded.expect("message should match its descriptor");
    let options = SerializeOptions::new()
        .stringify_64_bit_integers(false)
        .use_enum_numbers(true)
        .use_proto_field_name(true);
    let value = dynamic.serialize_with_options(serde_json::value::Serializer, &options);
    value.expect("etcd messages should serialize to JSON")
}

pub fn header(header: &Option<ResponseHeader>) -> Value {
    let header = header.as_ref();
    header.map_or(Value::Null, |header| response("ResponseHeader", header))
}

pub fn only_header(response_header: &Option<ResponseHeader>) -> Value {
    json!({"header": header(response_header)})
}

/// Converts a watch response to JSON. Zero values are included, because the Go client uses a
/// separate type for watch responses that does not omit them.
pub fn watch(response: &WatchResponse) -> Value {
    let events = response.events.iter();
    json!({
        "Header": header(&response.header),
        "Events": events.map(|event| message("mvccpb.Event", event)).collect::<Value>(),
        "CompactRevision": response.compact_revision,
        "Canceled": response.canceled,
        "Created": response.created,
        "CancelReason": response.cancel_reason,
    })
}

pub fn status(responses: &[(String, StatusResponse)]) -> Value {
    let to_json = |(endpoint, status): &(String, StatusResponse)| {
        // Omit the fields that were added in etcd 3.6, to keep the output stable.
        let status = StatusResponse {
            storage_version: String::new(),
            db_size_quota: 0,
            downgrade_info: None,
            ..status.clone()
        };
        json!({"Endpoint": endpoint, "Status": response("StatusResponse", &status)})
    };
    responses.iter().map(to_json).collect()
}

pub fn health(healthy: &[(String, Duration)]) -> Value {
    let to_json = |(endpoint, took): &(String, Duration)| {
        let took = format!("{took:?}");
        json!({"endpoint": endpoint, "health": true, "took": took})
    };
    healthy.iter().map(to_json).collect()
}

pub fn hashes(responses: &[(String, HashKvResponse)]) -> Value {
    let to_json = |(endpoint, hash): &(String, HashKvResponse)| {
        let hash = response("HashKVResponse", hash);
        json!({"Endpoint": endpoint, "HashKV": hash})
    };
    responses.iter().map(to_json).collect()
}

pub fn alarms(alarms: &[AlarmMember]) -> Value {
    let to_json = |alarm: &AlarmMember| json!({"memberID": alarm.member_id, "alarm": alarm.alarm});
    json!({"alarms": alarms.iter().map(to_json).collect::<Value>()})
}

pub fn timing(response: &TimingResponse) -> Value {
    json!({
        "heartbeat_ns": response.heartbeat_ns,
        "election_ns": response.election_ns,
        "agreed": response.agreed,
    })
}
