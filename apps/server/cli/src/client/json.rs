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
pub fn answer(name: &str, answer: &impl Message) -> Value {
    message(&format!("etcdserverpb.{name}"), answer)
}

fn message(name: &str, message: &impl Message) -> Value {
    let kind = SCHEMA.get_message_by_name(name);
    let mut described = DynamicMessage::new(kind.expect("schema should contain the message"));
    let copied = described.transcode_from(message);
    copied.expect("message should match its descriptor");
    let options = SerializeOptions::new()
        .stringify_64_bit_integers(false)
        .use_enum_numbers(true)
        .use_proto_field_name(true);
    let written = described.serialize_with_options(serde_json::value::Serializer, &options);
    written.expect("etcd messages should serialize to JSON")
}

pub fn header(header: &Option<ResponseHeader>) -> Value {
    let header = header.as_ref();
    header.map_or(Value::Null, |header| answer("ResponseHeader", header))
}

pub fn only_header(of: &Option<ResponseHeader>) -> Value {
    json!({"header": header(of)})
}

/// Converts a watch response to JSON. Zero values are included, because the Go client uses a
/// separate type for watch responses that does not omit them.
pub fn watch(answer: &WatchResponse) -> Value {
    let events = answer.events.iter();
    json!({
        "Header": header(&answer.header),
        "Events": events.map(|event| message("mvccpb.Event", event)).collect::<Value>(),
        "CompactRevision": answer.compact_revision,
        "Canceled": answer.canceled,
        "Created": answer.created,
        "CancelReason": answer.cancel_reason,
    })
}

pub fn status(answers: &[(String, StatusResponse)]) -> Value {
    let one = |(endpoint, status): &(String, StatusResponse)| {
        // Omit the fields that were added in etcd 3.6, to keep the output stable.
        let status = StatusResponse {
            storage_version: String::new(),
            db_size_quota: 0,
            downgrade_info: None,
            ..status.clone()
        };
        json!({"Endpoint": endpoint, "Status": answer("StatusResponse", &status)})
    };
    answers.iter().map(one).collect()
}

pub fn health(healthy: &[(String, Duration)]) -> Value {
    let one = |(endpoint, took): &(String, Duration)| json!({"endpoint": endpoint, "health": true, "took": format!("{took:?}")});
    healthy.iter().map(one).collect()
}

pub fn hashes(answers: &[(String, HashKvResponse)]) -> Value {
    let one = |(endpoint, hash): &(String, HashKvResponse)| json!({"Endpoint": endpoint, "HashKV": answer("HashKVResponse", hash)});
    answers.iter().map(one).collect()
}

pub fn alarms(alarms: &[AlarmMember]) -> Value {
    let one = |alarm: &AlarmMember| json!({"memberID": alarm.member_id, "alarm": alarm.alarm});
    json!({"alarms": alarms.iter().map(one).collect::<Value>()})
}

pub fn timing(answer: &TimingResponse) -> Value {
    json!({
        "heartbeat_ns": answer.heartbeat_ns,
        "election_ns": answer.election_ns,
        "agreed": answer.agreed,
    })
}
