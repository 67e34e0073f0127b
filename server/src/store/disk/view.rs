//! Reads and verifies the records of the store file.

use std::sync::Arc;

use redb::{Database, Range, ReadOnlyTable, ReadableTable};

use super::CorruptRecord;
use crate::store::error::StoreError;
use crate::store::health::{CatchDropPanic, Health};
use crate::store::record::{Record, Revision};
use crate::store::sum::Sum;

/// A consistent view of the file.
pub struct DiskView {
    pub(super) records: CatchDropPanic<ReadOnlyTable<(i64, u32), &'static [u8]>>,
    /// Keeps the database open, because redb cannot read from a closed file.
    pub(super) _database: Arc<CatchDropPanic<Database>>,
    pub(super) health: Arc<Health>,
}

impl DiskView {
    /// Reads a record that must exist.
    ///
    /// # Errors
    ///
    /// Returns an error if the record is missing or corrupt, or on an I/O error.
    pub fn record(&self, revision: Revision) -> Result<Record, StoreError> {
        let stored = self.health.attempt("read", || {
            let stored = self.records.get((revision.main, revision.sub))?;
            Ok(stored.map(|stored| Record::decode(revision, stored.value())))
        })?;
        match stored {
            Some(record) => record.ok_or_else(|| wrong_checksum(&self.health, revision)),
            None => Err(missing(&self.health, revision)),
        }
    }

    /// Returns the corrupt records with their unverified keys, and the checksum of the others.
    pub fn find_corrupt(&self) -> Result<(Vec<CorruptRecord>, Sum), StoreError> {
        self.health.attempt("read", || {
            let mut corrupt = Vec::new();
            let mut intact = Sum::default();
            for entry in self.records.iter()? {
                let (key, stored) = entry?;
                let (main, sub) = key.value();
                let stored = stored.value();
                let revision = Revision { main, sub };
                match Record::decode(revision, stored) {
                    Some(_) => intact.add(stored),
                    None => corrupt.push((revision, Record::unverified_key(stored).to_vec())),
                }
            }
            Ok((corrupt, intact))
        })
    }

    /// Iterates over all records, oldest first, verifying each.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn records(&self) -> Result<Records<'_>, StoreError> {
        self.records_from(Revision::default())
    }

    /// Iterates over the records starting at `revision`, verifying each.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn records_from(&self, revision: Revision) -> Result<Records<'_>, StoreError> {
        let range = self.health.attempt("read", || {
            let first = (revision.main, revision.sub);
            Ok(self.records.range(first..)?)
        })?;
        Ok(Records { range, last: Revision::default(), sum: Sum::default(), health: &self.health })
    }
}

/// The iterator returned by [`DiskView::records`]. Callers must stop at the first error.
pub struct Records<'a> {
    range: Range<'a, (i64, u32), &'static [u8]>,
    last: Revision,
    sum: Sum,
    health: &'a Health,
}

impl Records<'_> {
    /// Returns the checksum of the records read so far.
    pub fn checksum(&self) -> Sum {
        self.sum
    }

    fn read(&mut self) -> Result<Option<(Revision, Record)>, StoreError> {
        let range = &mut self.range;
        let sum = &mut self.sum;
        let stored = self.health.attempt("read", || {
            let Some(entry) = range.next() else {
                return Ok(None);
            };
            let (key, stored) = entry?;
            sum.add(stored.value());
            let (main, sub) = key.value();
            let revision = Revision { main, sub };
            Ok(Some((revision, Record::decode(revision, stored.value()))))
        })?;
        let Some((revision, record)) = stored else {
            return Ok(None);
        };
        let record = record.ok_or_else(|| wrong_checksum(self.health, revision))?;
        // When redb rewrites a corrupt page, the new page gets a valid checksum, so also check the
        // order of the records.
        if revision <= self.last {
            let text = format!("the record of revision {revision} is out of order");
            return Err(self.health.corrupt(text));
        }
        self.last = revision;
        Ok(Some((revision, record)))
    }
}

impl Iterator for Records<'_> {
    type Item = Result<(Revision, Record), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}

fn wrong_checksum(health: &Health, revision: Revision) -> StoreError {
    health.corrupt(format!("checksum mismatch in the record of revision {revision}"))
}

pub(super) fn missing(health: &Health, revision: Revision) -> StoreError {
    health.corrupt(format!("the record of revision {revision} is missing"))
}
