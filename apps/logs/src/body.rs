//! Reads request bodies with limits on size, memory and time.

use std::io::Read;
use std::time::Duration;

use apps_common::HTTP_TIMEOUT;
use axum::body::Body;
use axum::http::header::CONTENT_ENCODING;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use futures_util::StreamExt;
use tokio::time::timeout;

use crate::error::HttpError;
use crate::memory::MemoryPermit;

/// The timeout for receiving a message.
pub const IO_TIMEOUT: Duration = HTTP_TIMEOUT;
/// The maximum size of a push request in bytes, after decompression.
pub const BODY_BYTES_MAX: usize = 8 << 20;

/// Reads a whole request body. If the body uses gzip or deflate, this function decompresses it and
/// removes the `Content-Encoding` header.
///
/// # Errors
/// Returns an error if the body is too large, exceeds the memory budget, times out, or cannot be
/// decompressed.
pub async fn read(
    headers: &mut HeaderMap,
    body: Body,
    max_bytes: usize,
    permit: &mut MemoryPermit,
) -> Result<Vec<u8>, HttpError> {
    let body = receive(body, max_bytes, permit).await?;
    let mut rest = &body[..];
    let plain = match header_value(headers, CONTENT_ENCODING)? {
        // A gzip body may consist of several gzip members, and the `tower-http` decompression layer
        // would drop all members but the first.
        "gzip" => inflate(MultiGzDecoder::new(&mut rest), max_bytes, permit)?,
        "deflate" => inflate(ZlibDecoder::new(&mut rest), max_bytes, permit)?,
        _ => return Ok(body),
    };
    if !rest.is_empty() {
        return Err(HttpError::bad_request(
            "unexpected data after the compressed body",
        ));
    }
    headers.remove(CONTENT_ENCODING);
    Ok(plain)
}

fn inflate(
    mut decoder: impl Read,
    max_bytes: usize,
    permit: &mut MemoryPermit,
) -> Result<Vec<u8>, HttpError> {
    let mut chunk = [0; 16 << 10];
    let mut bytes = Vec::new();
    loop {
        match decoder.read(&mut chunk).map_err(HttpError::bad_request)? {
            0 => return Ok(bytes),
            count => append(&mut bytes, &chunk[..count], max_bytes, permit)?,
        }
    }
}

fn append(
    bytes: &mut Vec<u8>,
    chunk: &[u8],
    max_bytes: usize,
    permit: &mut MemoryPermit,
) -> Result<(), HttpError> {
    if bytes.len() + chunk.len() > max_bytes {
        return Err(too_large(max_bytes));
    }
    permit.grow(chunk.len()).map_err(HttpError::unavailable)?;
    bytes.extend_from_slice(chunk);
    Ok(())
}

async fn receive(
    body: Body,
    max_bytes: usize,
    permit: &mut MemoryPermit,
) -> Result<Vec<u8>, HttpError> {
    let read = async {
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.next().await {
            append(
                &mut bytes,
                &chunk.map_err(HttpError::bad_request)?,
                max_bytes,
                permit,
            )?;
        }
        Ok(bytes)
    };
    let timed_out = |_| {
        HttpError::new(
            StatusCode::REQUEST_TIMEOUT,
            "timed out reading the request body",
        )
    };
    timeout(IO_TIMEOUT, read).await.map_err(timed_out)?
}

/// Decompresses a Snappy body.
///
/// # Errors
/// Returns an error if the body is too large, exceeds the memory budget, or is not valid Snappy.
pub fn decompress(body: &[u8], permit: &mut MemoryPermit) -> Result<Vec<u8>, HttpError> {
    let bytes = snap::raw::decompress_len(body).map_err(HttpError::bad_request)?;
    if bytes > BODY_BYTES_MAX {
        return Err(too_large(BODY_BYTES_MAX));
    }
    permit.grow(bytes).map_err(HttpError::unavailable)?;
    let mut decoder = snap::raw::Decoder::new();
    decoder.decompress_vec(body).map_err(HttpError::bad_request)
}

/// Returns the value of a header, or an empty string if it is missing.
///
/// # Errors
/// Returns an error if the value is not visible ASCII.
pub fn header_value(headers: &HeaderMap, name: HeaderName) -> Result<&str, HttpError> {
    let value = headers.get(name).map(HeaderValue::to_str);
    value.unwrap_or(Ok("")).map_err(HttpError::bad_request)
}

fn too_large(max_bytes: usize) -> HttpError {
    HttpError::too_large(format!("request body too large (limit: {max_bytes} bytes)"))
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;
    use crate::memory::MemoryBudget;

    fn rejection(body: &[u8]) -> StatusCode {
        let error = decompress(body, &mut MemoryBudget::new().permit()).unwrap_err();
        error.into_response().status()
    }

    #[test]
    fn snappy_body_is_rejected_by_its_declared_length() {
        let four_gigabytes = b"\xff\xff\xff\xff\x0f";
        assert_eq!(rejection(four_gigabytes), StatusCode::PAYLOAD_TOO_LARGE);
    }

    #[test]
    fn invalid_snappy_body_is_rejected() {
        assert_eq!(rejection(b"\x03abc"), StatusCode::BAD_REQUEST);
    }
}
