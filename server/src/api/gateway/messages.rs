//! Converts messages between JSON and protobuf.

use std::sync::Arc;

use axum::body::BodyDataStream;
use bytes::{BufMut, Bytes};
use futures_util::StreamExt;
use prost::Message;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions};
use tonic::Status;
use tonic::codec::{self, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::api::Api;
use crate::status::message_too_large;
use crate::work::Origin;

/// The size limit for parsing JSON inline. Larger documents are parsed on a blocking thread.
const SMALL_BYTES_MAX: usize = 32 << 10;

/// Serializes a message as JSON, using the field names from the `.proto` file.
pub fn to_json(message: &DynamicMessage) -> Vec<u8> {
    let mut text = serde_json::Serializer::new(Vec::new());
    let options = SerializeOptions::new().use_proto_field_name(true);
    let written = message.serialize_with_options(&mut text, &options);
    written.expect("etcd messages should be representable as JSON");
    text.into_inner()
}

/// The sequence of JSON objects in a request body. Each body frame is one object.
pub struct Messages {
    pub body: BodyDataStream,
    pub kind: MessageDescriptor,
    pub origin: Origin,
    /// The API, or `None` on a witness, whose port accepts only small requests.
    pub api: Option<Arc<Api>>,
}

impl Messages {
    /// Returns the next message encoded as protobuf, or `None` at the end of the body.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let text = self.body.next().await.transpose();
        let text = text.map_err(|error| Status::from_error(error.into_inner()))?;
        let Some(text) = text.filter(|text| !text.trim_ascii().is_empty()) else {
            return Ok(None);
        };
        let bytes = text.len();
        let kind = self.kind.clone();
        let read = move || from_json(kind, &text);
        let Some(api) = self.api.as_ref().filter(|_| bytes > SMALL_BYTES_MAX) else {
            return read().map(Some);
        };
        let message = api.work.decode(self.origin, bytes, read).await??;
        if message.len() > api.max_message_bytes {
            Err(message_too_large(message.len(), api.max_message_bytes))
        } else {
            Ok(Some(message))
        }
    }
}

fn from_json(kind: MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    let mut text = serde_json::Deserializer::from_slice(text);
    // etcd also ignores unknown fields.
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(kind, &mut text, &options);
    let message = message.map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(message.encode_to_vec().into())
}

/// A codec that passes encoded requests through and decodes responses of one type.
#[derive(Clone)]
pub struct Codec(pub MessageDescriptor);

impl codec::Codec for Codec {
    type Encode = Bytes;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for Codec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put(message);
        Ok(())
    }
}

impl Decoder for Codec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.0.clone(), from);
        let message = message.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Some(message))
    }
}
