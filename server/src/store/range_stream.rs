//! Reads a range in chunks at a single revision, so that a client can read any number of keys with
//! only one chunk in memory.

use bytes::Bytes;
use littleraft_api::etcdserverpb::{RangeRequest, RangeResponse};

use super::Reader;
use super::disk::DiskView;
use super::error::Rejection;
use super::index::KeyRange;
use super::lookup::header;
use super::range::{Horizon, SelectedVersion, limit};
use crate::command::Caller;

/// The target size of a chunk in bytes.
pub const CHUNK_BYTES: usize = 256 << 10;

/// An iterator over the chunks of a range. The last chunk has a header and the total number of keys
/// in the range. The iterator ends with an error if the revision has since been compacted or the
/// store is corrupt.
pub struct RangeStream {
    reader: Reader,
    /// The store's revision when the stream was opened.
    revision: i64,
    /// The request for the remaining keys, pinned to a revision.
    rest: RangeRequest,
    /// The number of keys that may still be returned.
    remaining: usize,
    /// The number of keys that were returned.
    count: i64,
    is_finished: bool,
}

/// The keys of the next chunk.
struct ChunkKeys {
    found: Vec<SelectedVersion>,
    /// The first key after this chunk, if any.
    next: Option<Bytes>,
    /// The number of keys in the range that follow this chunk. Set only for the last chunk.
    not_returned: i64,
    view: DiskView,
}

impl Reader {
    /// Opens a chunked read at the requested revision, or at the latest revision by default.
    /// Permissions are checked only when the read is opened.
    ///
    /// # Errors
    ///
    /// Returns an error if the revision is compacted or in the future, or the caller may not read
    /// the entire range.
    pub fn range_stream(
        &self,
        caller: &Caller,
        request: RangeRequest,
    ) -> Result<RangeStream, Rejection> {
        let state = self.shared.read();
        let effective_permissions = state.auth.effective_permissions(caller)?;
        effective_permissions.read(&request.key, &request.range_end)?;
        let horizon = Horizon::at(&state.committed);
        Ok(RangeStream {
            reader: self.clone(),
            revision: horizon.revision,
            remaining: if request.count_only { 0 } else { limit(&request) },
            count: 0,
            is_finished: false,
            rest: RangeRequest { revision: horizon.resolve(request.revision)?, ..request },
        })
    }
}

impl RangeStream {
    /// Returns the store's revision when the stream was opened.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns whether the remaining range is expensive to read.
    pub fn is_long(&self) -> bool {
        self.reader.is_long_range(&self.rest)
    }

    fn read_chunk(&mut self) -> Result<RangeResponse, Rejection> {
        let selected = self.select()?;
        let mut chunk = RangeResponse::default();
        for found in selected.found {
            let kv = found.key_value(self.rest.keys_only, &selected.view)?;
            chunk.kvs.push(kv);
        }
        self.remaining -= chunk.kvs.len();
        self.count += chunk.kvs.len() as i64;
        match selected.next {
            Some(next) if self.remaining > 0 => self.rest.key = next,
            next => {
                chunk.header = header(self.revision);
                chunk.more = next.is_some() && !self.rest.count_only;
                chunk.count = self.count + selected.not_returned;
            }
        }
        Ok(chunk)
    }

    fn select(&self) -> Result<ChunkKeys, Rejection> {
        let range = KeyRange { key: &self.rest.key, end: &self.rest.range_end };
        let _permit = self.reader.shared.scan_permit(&[range]);
        let state = self.reader.shared.read();
        let revision = Horizon::at(&state.committed).resolve(self.rest.revision)?;
        let mut keys = state.index.range(range, revision);
        let mut found = Vec::new();
        let mut bytes = 0;
        let next = loop {
            let Some((key, version)) = keys.next() else {
                break None;
            };
            if found.len() == self.remaining || bytes >= CHUNK_BYTES {
                break Some(Bytes::copy_from_slice(key));
            }
            let selected = if self.rest.keys_only {
                SelectedVersion::without_value(key, version)
            } else {
                SelectedVersion::new(&state, version)
            };
            bytes += selected.bytes();
            found.push(selected);
        };
        let not_returned = match next {
            Some(_) if found.len() == self.remaining => 1 + keys.count() as i64,
            _ => 0,
        };
        Ok(ChunkKeys {
            found,
            next,
            not_returned,
            // As for every read, the view is opened under the lock.
            view: self.reader.shared.disk.view()?,
        })
    }
}

impl Iterator for RangeStream {
    type Item = Result<RangeResponse, Rejection>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_finished {
            return None;
        }
        let result = self.read_chunk();
        let has_more = result.as_ref().is_ok_and(|chunk| chunk.header.is_none());
        self.is_finished = !has_more;
        Some(result)
    }
}
