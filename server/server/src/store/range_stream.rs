//! A range in pieces, all at one revision. A client can read any number of keys so, while only one piece of them is in
//! memory.

use bytes::Bytes;
use little_raft_api::etcdserverpb::{RangeRequest, RangeResponse};

use super::Reader;
use super::disk::DiskView;
use super::error::Refusal;
use super::index::KeyRange;
use super::look::header;
use super::range::{Found, Horizon, limit};
use crate::command::Caller;

/// A piece ends once it has so many bytes.
pub const PIECE_BYTES: usize = 256 << 10;

/// A range that is read in pieces.
pub struct RangeStream {
    reader: Reader,
    /// The newest revision when it began.
    newest: i64,
    /// The request for the keys that are left. It names a revision.
    rest: RangeRequest,
    /// The number of keys that may still be returned.
    left: usize,
    /// The number of keys that were returned.
    count: i64,
}

/// The keys of the next piece.
struct Selected {
    found: Vec<Found>,
    /// The first key behind them, if there is one.
    next: Option<Bytes>,
    /// The number of keys behind them, if this is the last piece.
    not_returned: i64,
    view: DiskView,
}

impl Reader {
    /// Begins to read a range in pieces, at the newest revision or at the one that the request names. The caller needs the
    /// right to it only now.
    ///
    /// # Errors
    /// If the revision is compacted or in the future, or the caller may not read all of the range.
    pub fn range_stream(
        &self,
        caller: &Caller,
        request: RangeRequest,
    ) -> Result<RangeStream, Refusal> {
        let state = self.shared.read();
        let rights = state.auth.rights(caller)?;
        rights.read(&request.key, &request.range_end)?;
        let horizon = Horizon::at(&state.committed);
        Ok(RangeStream {
            reader: self.clone(),
            newest: horizon.revision,
            left: if request.count_only {
                0
            } else {
                limit(&request)
            },
            count: 0,
            rest: RangeRequest {
                revision: horizon.resolve(request.revision)?,
                ..request
            },
        })
    }
}

impl RangeStream {
    /// Returns the newest revision when it began.
    pub fn revision(&self) -> i64 {
        self.newest
    }

    /// Returns whether the rest of it takes long to read.
    pub fn is_long(&self) -> bool {
        self.reader.is_long_range(&self.rest)
    }

    /// Reads the next piece. The last one has a header, and the number of all keys in the range.
    ///
    /// # Errors
    /// If the revision has been compacted meanwhile, or the stored data is damaged.
    pub fn next(&mut self) -> Result<RangeResponse, Refusal> {
        let selected = self.select()?;
        let mut piece = RangeResponse::default();
        for found in selected.found {
            let kv = found.key_value(self.rest.keys_only, &selected.view)?;
            piece.kvs.push(kv);
        }
        self.left -= piece.kvs.len();
        self.count += piece.kvs.len() as i64;
        match selected.next {
            Some(next) if self.left > 0 => self.rest.key = next,
            next => {
                piece.header = header(self.newest);
                piece.more = next.is_some() && !self.rest.count_only;
                piece.count = self.count + selected.not_returned;
            }
        }
        Ok(piece)
    }

    fn select(&self) -> Result<Selected, Refusal> {
        let range = KeyRange {
            key: &self.rest.key,
            end: &self.rest.range_end,
        };
        let _turn = self.reader.shared.turn(&[range]);
        let state = self.reader.shared.read();
        let revision = Horizon::at(&state.committed).resolve(self.rest.revision)?;
        let mut keys = state.index.range(range, revision);
        let (mut found, mut bytes) = (Vec::new(), 0);
        let next = loop {
            let Some((key, version)) = keys.next() else {
                break None;
            };
            if found.len() == self.left || bytes >= PIECE_BYTES {
                break Some(Bytes::copy_from_slice(key));
            }
            let one = match self.rest.keys_only {
                true => Found::without_value(key, version),
                false => Found::new(&state, version),
            };
            bytes += one.bytes();
            found.push(one);
        };
        let not_returned = match next {
            Some(_) if found.len() == self.left => 1 + keys.count() as i64,
            _ => 0,
        };
        Ok(Selected {
            found,
            next,
            not_returned,
            // As for every read, the view is opened under the lock.
            view: self.reader.shared.disk.view()?,
        })
    }
}
