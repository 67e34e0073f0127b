//! Encodes query results as JSON. A result counts toward the memory budget until it has been sent.

use std::io::{self, Write};

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;

use crate::error::HttpError;
use crate::logs::{RESULT_BYTES_MAX, SelectError};
use crate::memory::MemoryPermit;

/// Returns Loki's response to a successful query.
///
/// # Errors
/// See [`encode`].
pub fn success(data: impl Serialize, permit: MemoryPermit) -> Result<Response, HttpError> {
    #[derive(Serialize)]
    struct Success<T> {
        status: &'static str,
        data: T,
    }
    let status = "success";
    let body = encode(&Success { status, data }, permit)?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

/// Returns the JSON of `value`, which holds `permit` until it is dropped.
///
/// # Errors
/// Returns an error if the JSON is too large or exceeds the memory budget.
pub fn encode(value: &impl Serialize, mut permit: MemoryPermit) -> Result<Bytes, HttpError> {
    let mut json = Limited(Vec::new());
    // Results have only string keys, so only the writer can fail.
    serde_json::to_writer(&mut json, value).map_err(|_| SelectError::TooLarge)?;
    permit.grow(json.0.len()).map_err(HttpError::unavailable)?;
    Ok(Bytes::from_owner(Charged {
        json: json.0,
        _permit: permit,
    }))
}

/// A buffer with a size limit. Limiting the lines is not enough, because escapes make their text up
/// to six times longer.
struct Limited(Vec<u8>);

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > RESULT_BYTES_MAX {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Charged {
    json: Vec<u8>,
    _permit: MemoryPermit,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::to_raw_value;

    use super::*;
    use crate::memory::MemoryBudget;

    #[test]
    fn encoded_size_is_limited() {
        let escaped = to_raw_value(&"\0".repeat(RESULT_BYTES_MAX / 6_000)).unwrap();
        let encode = |count| encode(&vec![&escaped; count], MemoryBudget::new().permit());
        assert!(encode(999).is_ok() && encode(1_001).is_err());
    }
}
