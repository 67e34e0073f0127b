//! The OTLP log messages, limited to the fields that are used. Names and tags follow the OTLP
//! specification. Strings are decoded as bytes, because one invalid string must not fail the
//! request.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::{Message, Oneof};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::line::MALFORMED_TIME;
use crate::text::{json_text, lossy};

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    pub resource_logs: Vec<ResourceLogs>,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResourceLogs {
    #[prost(message, optional, tag = "1")]
    pub resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub scope_logs: Vec<ScopeLogs>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<KeyValue>,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScopeLogs {
    #[prost(message, optional, tag = "1")]
    pub scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    #[serde(deserialize_with = "records")]
    pub log_records: Vec<LogRecord>,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Scope {
    #[prost(bytes = "vec", tag = "1")]
    #[serde(deserialize_with = "bytes")]
    pub name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    #[serde(deserialize_with = "bytes")]
    pub version: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub attributes: Vec<KeyValue>,
    #[prost(uint32, tag = "4")]
    pub dropped_attributes_count: u32,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogRecord {
    #[prost(fixed64, tag = "1")]
    #[serde(deserialize_with = "time")]
    pub time_unix_nano: u64,
    #[prost(fixed64, tag = "11")]
    #[serde(deserialize_with = "time")]
    pub observed_time_unix_nano: u64,
    #[prost(uint32, tag = "2")]
    pub severity_number: u32,
    #[prost(bytes = "vec", tag = "3")]
    #[serde(deserialize_with = "bytes")]
    pub severity_text: Vec<u8>,
    #[prost(message, optional, tag = "5")]
    pub body: Option<AnyValue>,
    #[prost(message, repeated, tag = "6")]
    pub attributes: Vec<KeyValue>,
    #[prost(uint32, tag = "7")]
    pub dropped_attributes_count: u32,
    #[prost(fixed32, tag = "8")]
    pub flags: u32,
    #[prost(bytes = "vec", tag = "9")]
    #[serde(deserialize_with = "id")]
    pub trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "10")]
    #[serde(deserialize_with = "id")]
    pub span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "12")]
    #[serde(deserialize_with = "bytes")]
    pub event_name: Vec<u8>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    #[serde(deserialize_with = "bytes")]
    pub key: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    pub value: Option<AnyValue>,
}

#[derive(Message, Deserialize)]
#[serde(from = "JsonValue")]
pub struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub value: Option<Value>,
}

#[derive(Oneof)]
pub enum Value {
    #[prost(bytes, tag = "1")]
    Text(Vec<u8>),
    #[prost(bool, tag = "2")]
    Bool(bool),
    #[prost(int64, tag = "3")]
    Int(i64),
    #[prost(double, tag = "4")]
    Double(f64),
    #[prost(message, tag = "5")]
    Array(Array),
    #[prost(message, tag = "6")]
    Map(Map),
    #[prost(bytes, tag = "7")]
    Bytes(Vec<u8>),
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Array {
    #[prost(message, repeated, tag = "1")]
    pub values: Vec<AnyValue>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Map {
    #[prost(message, repeated, tag = "1")]
    pub values: Vec<KeyValue>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial_success: Option<PartialSuccess>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub rejected_log_records: i64,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// The JSON form of a value, which has at most one of these fields.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonValue {
    string_value: Option<String>,
    bool_value: Option<bool>,
    int_value: Option<Json>,
    double_value: Option<Json>,
    array_value: Option<Array>,
    kvlist_value: Option<Map>,
    /// Base64, which is stored without decoding.
    bytes_value: Option<String>,
}

impl From<JsonValue> for AnyValue {
    fn from(json: JsonValue) -> Self {
        let values = [
            json.string_value
                .or(json.bytes_value)
                .map(|text| Value::Text(text.into())),
            json.bool_value.map(Value::Bool),
            json.int_value.or(json.double_value).map(number),
            json.array_value.map(Value::Array),
            json.kvlist_value.map(Value::Map),
        ];
        let value = values.into_iter().flatten().next();
        Self { value }
    }
}

impl AnyValue {
    /// Converts the value to text for a line or label. Strings are unchanged, and arrays and maps
    /// become JSON.
    pub fn into_text(self) -> String {
        json_text(self.into_json())
    }

    fn into_json(self) -> Json {
        let pair = |pair: KeyValue| (lossy(pair.key), pair.value.unwrap_or_default().into_json());
        match self.value {
            None => Json::Null,
            Some(Value::Text(text)) => lossy(text).into(),
            Some(Value::Bool(boolean)) => boolean.into(),
            Some(Value::Int(number)) => number.into(),
            Some(Value::Double(number)) if !number.is_finite() => number.to_string().into(),
            // Loki formats whole numbers without a decimal point.
            Some(Value::Double(number)) if number as i64 as f64 == number => (number as i64).into(),
            Some(Value::Double(number)) => number.into(),
            Some(Value::Array(array)) => array.values.into_iter().map(Self::into_json).collect(),
            Some(Value::Map(map)) => map.values.into_iter().map(pair).collect(),
            Some(Value::Bytes(bytes)) => STANDARD.encode(bytes).into(),
        }
    }
}

/// Parses a number, which may be quoted. A value that is not a number is kept as a string, so that
/// one invalid attribute does not fail the whole request.
fn number(json: Json) -> Value {
    let text = json_text(json);
    let number = text.parse().map(Value::Int);
    let number = number.or_else(|_| text.parse().map(Value::Double));
    number.unwrap_or(Value::Text(text.into()))
}

/// Parses a timestamp in nanoseconds, which may be quoted.
fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Ok(json_text(Json::deserialize(deserializer)?)
        .parse()
        .unwrap_or(MALFORMED_TIME))
}

fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    Ok(json_text(Json::deserialize(deserializer)?).into())
}

/// Parses a trace or span ID. One that is not hexadecimal is read as Base64, which generic
/// protobuf libraries produce, or else as raw bytes.
fn id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = bytes(deserializer)?;
    let id = hex::decode(&text).or_else(|_| STANDARD.decode(&text));
    Ok(id.unwrap_or(text))
}

/// Parses each record separately, so that validation rejects only the malformed ones.
fn records<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<LogRecord>, D::Error> {
    let malformed = |_| LogRecord {
        time_unix_nano: MALFORMED_TIME,
        ..LogRecord::default()
    };
    let parse = |record: &RawValue| serde_json::from_str(record.get()).unwrap_or_else(malformed);
    Ok(Vec::<&RawValue>::deserialize(deserializer)?
        .into_iter()
        .map(parse)
        .collect())
}
