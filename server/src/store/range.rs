//! Range requests: key selection, sorting and limits.

use bytes::Bytes;
use littleraft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use littleraft_api::etcdserverpb::{RangeRequest, RangeResponse};
use littleraft_api::mvccpb::KeyValue;

use super::budget::Budget;
use super::checkpoint::Checkpoint;
use super::disk::DiskView;
use super::error::{Rejection, StoreError};
use super::index::{KeyRange, Version};
use super::lookup::header;
use super::record::{HEADER_BYTES, Record, Revision};
use super::state::State;

/// The revisions that a reader can see.
#[derive(Clone, Copy, Debug)]
pub struct Horizon {
    /// The latest revision.
    pub revision: i64,
    /// The latest revision that a request may specify. Within a write transaction, it is less than
    /// `revision`.
    pub max_requestable: i64,
    /// The oldest revision that can still be read.
    pub compacted: i64,
}

impl Horizon {
    /// Returns the revisions visible at `checkpoint`.
    pub fn at(checkpoint: &Checkpoint) -> Self {
        Self {
            revision: checkpoint.revision,
            max_requestable: checkpoint.revision,
            compacted: checkpoint.compacted,
        }
    }

    /// Returns the revision to read for the requested revision `requested`. A value below 1 means
    /// the latest revision.
    pub fn resolve(self, requested: i64) -> Result<i64, Rejection> {
        if requested > self.max_requestable {
            return Err(Rejection::FutureRevision);
        }
        let revision = if requested <= 0 { self.revision } else { requested };
        if revision < self.compacted {
            return Err(Rejection::Compacted);
        }
        Ok(revision)
    }
}

/// A key version selected by a request.
pub struct SelectedVersion {
    version: Version,
    /// The key, if the request is keys-only. In that case, the record does not have to be read.
    key: Option<Box<[u8]>>,
    /// The record, if it has already been read or was still in memory when selected.
    record: Option<Box<Record>>,
}

/// The keys that a request selected, in order. Their values can be read without holding the store's
/// lock.
pub struct Selection {
    request: RangeRequest,
    found: Vec<SelectedVersion>,
    more: bool,
    count: i64,
}

/// The result of a range request.
#[derive(Debug, Default, PartialEq)]
pub struct RangeResult {
    /// The keys with their values, up to the limit.
    pub kvs: Vec<KeyValue>,
    /// Whether the limit excluded some keys.
    pub more: bool,
    /// The number of keys in the range, regardless of filters and limit.
    pub count: i64,
}

impl RangeResult {
    /// Converts the result to a range response at `revision`, for use in a transaction response.
    pub fn response(self, revision: i64) -> RangeResponse {
        let Self { kvs, more, count } = self;
        RangeResponse { header: header(revision), kvs, more, count }
    }
}

impl Selection {
    /// Selects keys at the requested revision, or at the latest revision of `horizon` by default.
    ///
    /// # Errors
    ///
    /// Returns an error if the revision is compacted or in the future.
    pub fn new(state: &State, request: &RangeRequest, horizon: Horizon) -> Result<Self, Rejection> {
        let revision = horizon.resolve(request.revision)?;
        let range = KeyRange { key: &request.key, end: &request.range_end };
        let max_count = keys_to_select(request);
        let mut selection =
            Self { request: request.clone(), found: Vec::new(), more: false, count: 0 };
        let needs_value = !request.keys_only || selection.is_by_value();
        for (key, version) in state.index.range(range, revision) {
            selection.count += 1;
            if selection.found.len() < max_count && matches_filters(request, &version) {
                selection.found.push(if needs_value {
                    SelectedVersion::new(state, version)
                } else {
                    SelectedVersion::without_value(key, version)
                });
            }
        }
        Ok(selection)
    }

    /// Returns the number of selected keys.
    pub fn len(&self) -> usize {
        self.found.len()
    }

    /// Determines which keys to read and charges `budget` for them.
    ///
    /// # Errors
    ///
    /// Returns an error if the budget is exceeded.
    pub fn choose(mut self, budget: &Budget) -> Result<Self, Rejection> {
        if !self.is_by_value() {
            self.sort_and_truncate();
        }
        for found in &self.found {
            budget.charge_read(&found.version)?;
        }
        Ok(self)
    }

    /// Reads the chosen keys.
    ///
    /// # Errors
    ///
    /// Returns an error if a record is unreadable or corrupt.
    pub fn read(mut self, view: &DiskView) -> Result<RangeResult, StoreError> {
        if self.is_by_value() {
            self.sort_by_value_and_limit(view)?;
        }
        let mut kvs = Vec::with_capacity(self.found.len());
        for found in self.found {
            kvs.push(found.key_value(self.request.keys_only, view)?);
        }
        Ok(RangeResult { kvs, more: self.more, count: self.count })
    }

    fn is_by_value(&self) -> bool {
        self.request.sort_target == SortTarget::Value as i32
    }

    /// Sorts the keys by value and applies the limit. Sorting has to read all values, and their
    /// total size may far exceed the size of the response. To bound memory use, the number of
    /// entries held at any time is at most about twice the limit.
    fn sort_by_value_and_limit(&mut self, view: &DiskView) -> Result<(), StoreError> {
        let buffered_max = limit(&self.request).saturating_mul(2);
        let all = std::mem::take(&mut self.found);
        let count = all.len();
        for mut found in all {
            found.record = Some(found.take_record(view)?.into());
            self.found.push(found);
            if self.found.len() > buffered_max {
                self.sort_and_truncate();
            }
        }
        self.sort_and_truncate();
        self.more = count > self.found.len();
        Ok(())
    }

    /// Sorts the keys and applies the limit.
    fn sort_and_truncate(&mut self) {
        self.sort();
        let limit = limit(&self.request);
        self.more = !self.request.count_only && self.found.len() > limit;
        self.found.truncate(limit);
    }

    fn sort(&mut self) {
        let target = SortTarget::try_from(self.request.sort_target).unwrap_or(SortTarget::Key);
        let descending = self.request.sort_order == SortOrder::Descend as i32;
        let by = |number: fn(&Version) -> i64| {
            move |a: &SelectedVersion, b: &SelectedVersion| {
                let (a, b) = if descending { (b, a) } else { (a, b) };
                number(&a.version).cmp(&number(&b.version))
            }
        };
        let found = &mut self.found;
        match target {
            // The index already yields the keys in this order.
            SortTarget::Key if !descending => {}
            SortTarget::Key => found.reverse(),
            SortTarget::Version => found.sort_by(by(|version| version.version)),
            SortTarget::Create => found.sort_by(by(|version| version.create)),
            SortTarget::Mod => found.sort_by(by(|version| version.revision().main)),
            SortTarget::Value if !descending => found.sort_by(|a, b| a.value().cmp(b.value())),
            SortTarget::Value => found.sort_by(|a, b| b.value().cmp(a.value())),
        }
    }
}

impl SelectedVersion {
    pub fn new(state: &State, version: Version) -> Self {
        let record = state.recent(version.revision()).cloned();
        Self { version, key: None, record: record.map(Box::new) }
    }

    /// Creates an entry for a keys-only request, which the index alone can answer.
    pub fn without_value(key: &[u8], version: Version) -> Self {
        Self { version, key: Some(key.into()), record: None }
    }

    /// Returns the approximate size of this key in the response.
    pub fn bytes(&self) -> usize {
        let key = self.key.as_ref();
        key.map_or(self.version.bytes as usize, |key| HEADER_BYTES + key.len())
    }

    /// Reads the record. `view` must have been opened when the version was selected.
    pub fn record(mut self, view: &DiskView) -> Result<(Revision, Record), StoreError> {
        Ok((self.version.revision(), self.take_record(view)?))
    }

    fn take_record(&mut self, view: &DiskView) -> Result<Record, StoreError> {
        match self.record.take() {
            Some(record) => Ok(*record),
            None => view.record(self.version.revision()),
        }
    }

    fn value(&self) -> &[u8] {
        self.record.as_ref().map_or(&[], |record| &record.value)
    }

    /// Reads the key and value. `view` must have been opened when the version was selected.
    pub fn key_value(mut self, keys_only: bool, view: &DiskView) -> Result<KeyValue, StoreError> {
        if let Some(key) = self.key {
            return Ok(self.version.without_value(key.into()));
        }
        let record = self.take_record(view)?;
        let mut kv = record.into_key_value(self.version.revision());
        if keys_only {
            kv.value = Bytes::new();
        }
        Ok(kv)
    }
}

/// Returns the maximum number of keys in the response.
pub fn limit(request: &RangeRequest) -> usize {
    match usize::try_from(request.limit) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(limit) => limit,
    }
}

/// Returns how many keys to select. The limit can be applied during selection only if the response
/// is in key order. One extra key is selected to detect whether the range has more keys than the
/// limit.
pub fn keys_to_select(request: &RangeRequest) -> usize {
    if request.count_only {
        return 0;
    }
    let in_key_order = request.sort_target == SortTarget::Key as i32
        && request.sort_order != SortOrder::Descend as i32;
    if in_key_order { limit(request).saturating_add(1) } else { usize::MAX }
}

/// Returns whether a version passes the request's filters.
pub fn matches_filters(request: &RangeRequest, version: &Version) -> bool {
    let within =
        |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    within(version.revision().main, request.min_mod_revision, request.max_mod_revision)
        && within(version.create, request.min_create_revision, request.max_create_revision)
}
