//! Finds message boundaries in a request body.

use std::io::Read;

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use tonic::Status;

use crate::status::{message_too_large, rejected};
use crate::store::Rejection;

/// The size of the gRPC message prefix: a compression flag and a length.
pub(crate) const GRPC_HEADER_BYTES: usize = 5;
/// How many times larger a JSON message may be than the protobuf size limit. Base64 encoding alone
/// increases the size by a third.
const TEXT_FACTOR: usize = 2;

/// The framing of the messages in a body.
pub(crate) enum Framing {
    Grpc,
    /// gRPC messages that may be compressed.
    GrpcGzip,
    /// Concatenated JSON objects.
    Json(Json),
}

impl Framing {
    /// Returns the end of the first message in `bytes` if it is complete. The caller must then
    /// remove that message.
    ///
    /// # Errors
    ///
    /// Returns an etcd-compatible status if the message exceeds `max_bytes`.
    pub fn find_end(&mut self, bytes: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
        match self {
            Self::Grpc | Self::GrpcGzip => grpc_end(bytes, max_bytes),
            Self::Json(json) => json.find_end(bytes, TEXT_FACTOR * max_bytes),
        }
    }

    /// Decompresses a complete message if necessary, so that all later limits apply to its real
    /// size.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is corrupt, or the result would exceed `max_bytes`.
    pub fn decompress(&self, message: Bytes, max_bytes: usize) -> Result<Bytes, Status> {
        if !matches!((self, message.first()), (Self::GrpcGzip, Some(1))) {
            return Ok(message);
        }
        let mut plain = vec![0; GRPC_HEADER_BYTES];
        let decoder = MultiGzDecoder::new(&message[GRPC_HEADER_BYTES..]);
        let length = decoder
            .take(max_bytes as u64 + 1)
            .read_to_end(&mut plain)
            .map_err(|error| Status::internal(format!("cannot decompress the message: {error}")))?;
        if length > max_bytes {
            return Err(message_too_large(length, max_bytes));
        }
        plain[1..GRPC_HEADER_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
        Ok(plain.into())
    }
}

fn grpc_end(bytes: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
    let Some([_flag, length @ ..]) = bytes.first_chunk::<GRPC_HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if length > max_bytes {
        return Err(message_too_large(length, max_bytes));
    }
    Ok(Some(GRPC_HEADER_BYTES + length).filter(|end| *end <= bytes.len()))
}

/// An incremental scanner for the end of a JSON object.
#[derive(Default)]
pub(crate) struct Json {
    /// The number of bytes scanned so far.
    scanned: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Json {
    fn find_end(&mut self, text: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
        while let Some(byte) = text.get(self.scanned) {
            self.scanned += 1;
            match byte {
                _ if self.scanned > max_bytes => return Err(rejected(Rejection::TooLarge)),
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.in_string,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' => self.depth += 1,
                b'}' if self.depth > 1 => self.depth -= 1,
                b'}' => return Ok(Some(std::mem::take(self).scanned)),
                _ => {}
            }
        }
        Ok(None)
    }
}
