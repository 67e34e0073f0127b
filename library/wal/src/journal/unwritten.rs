//! The newest batches of a log, which only memory and the journal have.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::fs::IoError;
use crate::manifest::LogOffset;
use crate::run::Span;
use crate::segment::Segment;

/// A batch stays here until it is durable in its segment.
#[derive(Default)]
pub(crate) struct Unwritten {
    /// Never held during I/O.
    batches: Mutex<Option<Batches>>,
    /// Held during a write and its fsync, because the kernel reports an error to only one of two
    /// concurrent fsyncs.
    syncing: Mutex<()>,
}

/// Consecutive batches, of which there is at least one.
#[derive(Clone)]
struct Batches {
    segment: Arc<Segment>,
    offset: u64,
    bytes: Vec<u8>,
}

impl Unwritten {
    pub(crate) fn push(&self, segment: &Arc<Segment>, offset: u64, batch: &[u8]) {
        let mut batches = self.batches.lock();
        let new = || Batches { segment: segment.clone(), offset, bytes: Vec::new() };
        let batches = batches.get_or_insert_with(new);
        assert_eq!(batches.offset + batches.bytes.len() as u64, offset, "batch should be next");
        batches.bytes.extend_from_slice(batch);
    }

    /// Returns the position of the first batch.
    pub(crate) fn start(&self) -> Option<LogOffset> {
        let batches = self.batches.lock();
        let Batches { segment, offset, .. } = batches.as_ref()?;
        Some(LogOffset { segment: segment.number, offset: *offset })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.batches.lock().as_ref().map_or(0, |batches| batches.bytes.len())
    }

    /// Returns the end of `span` that its segment does not have yet.
    pub(crate) fn read(&self, span: Span) -> Vec<u8> {
        let batches = self.batches.lock();
        let batches = batches.as_ref().filter(|batches| batches.segment.number == span.segment);
        batches.map_or_default(|Batches { offset, bytes, .. }| {
            let [start, end] = [span.offset, span.end()].map(|at| at.saturating_sub(*offset));
            bytes[start as usize..end as usize].to_vec()
        })
    }

    /// Makes the batches durable in their segment.
    ///
    /// After a failure, the next call writes them again from memory, so it does not depend on the
    /// page cache.
    pub(crate) fn sync(&self) -> Result<(), IoError> {
        let _syncing = self.syncing.lock();
        let Some(written) = self.batches.lock().clone() else { return Ok(()) };
        written.segment.file.write_at(&written.bytes, written.offset)?;
        written.segment.file.sync_data()?;

        let mut batches = self.batches.lock();
        let all = batches.take().expect("only a sync should remove batches");
        let count = written.bytes.len();
        if all.bytes.len() > count {
            let (offset, bytes) = (all.offset + count as u64, all.bytes[count..].to_vec());
            *batches = Some(Batches { offset, bytes, ..all });
        }
        Ok(())
    }
}
