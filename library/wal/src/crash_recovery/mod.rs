//! Crash recovery: scans the segments at startup, truncates a torn write at the end of the log, and
//! rejects corruption.
//!
//! `batches.rs` reads the valid batches of a segment, and `verdict.rs` decides whether the bytes
//! after them are unused, torn or corrupt. This file replays the batches and checks the whole log.

mod batches;
mod verdict;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_core::Identity;

use self::batches::{Batch, Batches};
use self::verdict::loss_before_checkpoint;
use crate::body::{Body, decode_body};
use crate::error::{Corruption, Error, unless_corrupt};
use crate::fs::{Dir, File, if_exists};
use crate::log_state::LogState;
use crate::manifest::{self, LogOffset, SegmentList};
use crate::record::{InvalidRecord, Record};
use crate::segment::{Chain, HEADER_BYTES, Segment, SegmentHeader, segment_name};
use crate::suffix::Suffix;

/// A torn write that a crash left at the end of the log. The write was never acknowledged, and
/// crash recovery has truncated it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Torn {
    /// The segment's file.
    pub file: PathBuf,
    /// The offset of the torn write, in bytes.
    pub offset: u64,
}

impl fmt::Display for Torn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset } = self;
        let file = file.display();
        write!(f, "truncated a torn write at byte {offset} of {file}; it was never acknowledged")
    }
}

/// The result of crash recovery.
pub(crate) struct ScanResult {
    /// The identity in the newest batch.
    pub(crate) identity: Identity,
    pub(crate) log: LogState,
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    /// The newest segment that holds a valid batch.
    pub(crate) active: Arc<Segment>,
    /// The end of its valid batches.
    pub(crate) end: u64,
    pub(crate) chain: Chain,
    /// The newest batch. It may not have been synced.
    pub(crate) newest_batch: Range<u64>,
    /// Whether the next batch must start a new segment, because a torn write follows `end`.
    pub(crate) must_roll: bool,
    pub(crate) torn: Option<Torn>,
    /// The preallocated segment that is still unused.
    pub(crate) spare: Option<Arc<Segment>>,
}

pub(crate) fn recover(
    dir: Dir<'_>,
    directory_id: u64,
    listed: SegmentList,
) -> Result<ScanResult, Error> {
    Scan::new(directory_id).read_segments(dir, listed)
}

/// Returns the log up to the first corruption. An I/O error is not treated as corruption,
/// because the rest of the log may be intact.
pub(crate) fn readable_part(
    dir: Dir<'_>,
    directory_id: u64,
    listed: SegmentList,
) -> Result<LogState, Error> {
    let mut scan = Scan::new(directory_id);
    let found = unless_corrupt(scan.read_segments(dir, listed))?;
    Ok(found.map_or(scan.log, |found| found.log))
}

/// Replays the writes that follow the last corruption into a copy of `empty`, and returns it with
/// the log's identity. The end of the log is checked as in [`recover`]. Returns `None` if the log
/// is intact, or if its end is not.
pub(crate) fn intact_suffix(
    dir: Dir<'_>,
    directory_id: u64,
    listed: SegmentList,
    empty: &Suffix,
) -> Result<Option<(Identity, Suffix)>, Error> {
    let start = LogOffset { segment: listed.first, offset: 0 };
    let mut from = start;
    while from.segment <= listed.last {
        let mut scan = Scan {
            skipped_bytes: from.offset,
            suffix: Some(empty.clone()),
            ..Scan::new(directory_id)
        };
        let rest = SegmentList { first: from.segment, ..listed };
        let Corruption { file, offset, .. } = match scan.read_segments(dir, rest) {
            Ok(_) if from == start => break,
            Ok(found) => return Ok(scan.suffix.map(|suffix| (found.identity, suffix))),
            Err(Error::Corrupt(corruption)) => corruption,
            Err(error) => return Err(error),
        };
        let segment =
            (from.segment..=listed.last).find(|number| dir.join(&segment_name(*number)) == file);
        let Some(segment) = segment else { break };
        let found = LogOffset { segment, offset };
        // Corruption at offset zero concerns the whole segment.
        from = if offset > 0 && found >= from {
            LogOffset { offset: offset + 1, ..found }
        } else {
            LogOffset { segment: segment + 1, offset: 0 }
        };
    }
    Ok(None)
}

/// The state of a scan along the chain of batches.
#[derive(Default)]
struct Scan {
    log: LogState,
    chain: Chain,
    directory_id: u64,
    /// The length of the corrupt part at the start of the oldest segment.
    skipped_bytes: u64,
    /// Receives the writes instead of `log`, if the scan may start after a corruption.
    suffix: Option<Suffix>,
}

impl Scan {
    fn new(directory_id: u64) -> Self {
        Self { directory_id, ..Self::default() }
    }

    fn read_segments(&mut self, dir: Dir<'_>, listed: SegmentList) -> Result<ScanResult, Error> {
        let ListedSegments { used, mut spare } = open_segments(dir, self.directory_id, listed)?;
        let mut segments = BTreeMap::new();
        let mut newest = None;
        let mut torn = None;
        let mut has_empty_segment = false;
        for (index, (segment, header)) in used.iter().enumerate() {
            let recorded_end = used.get(index + 1).map(|(_, next)| next.previous_end);
            let end = self.read_segment(segment, header, recorded_end, index == 0)?;
            torn = end.torn;
            match end.last_batch {
                Some(batch) => {
                    segments.insert(segment.number, segment.clone());
                    newest = Some((segment.clone(), batch));
                }
                // A segment is only preallocated after the first write to its predecessor is
                // synced.
                None if recorded_end.is_some() || spare.is_some() => {
                    let reason = "the segment is empty, but a later segment exists";
                    return Err(segment.corruption(0, reason).into());
                }
                // The last segment's first write is torn, so the segment counts as unused.
                None => {
                    spare = Some(segment.clone());
                    has_empty_segment = true;
                }
            }
        }
        let Some((active, batch)) = newest else {
            let file = dir.join(&segment_name(listed.first));
            return Err(Corruption::new(file, 0, "the first segment of the log is empty").into());
        };
        if torn.is_none()
            && let Some(spare) = &spare
        {
            torn = Batches::new(spare, self.directory_id, self.chain, None).check_spare()?;
        }

        // Check the length of the last used segment separately, because there is no later segment
        // header that would reveal a truncation.
        if let Some((segment, header)) = used.last() {
            check_length(segment, segment.bytes, header.bytes)?;
        }
        if let Some(spare) = &spare {
            check_length(spare, spare.bytes, listed.last_bytes)?;
        }
        let newest_batch = batch.written_range();
        let end = LogOffset { segment: active.number, offset: newest_batch.end };
        check_checkpoint(dir, end, listed.synced)?;
        self.check_log(&active)?;
        Ok(ScanResult {
            identity: batch.identity,
            log: std::mem::take(&mut self.log),
            segments,
            active,
            end: end.offset,
            chain: self.chain,
            newest_batch,
            must_roll: has_empty_segment || torn.is_some(),
            torn,
            spare,
        })
    }

    /// Replays a segment's batches. If there is a next segment, `recorded_end` is the end that its
    /// header records for this segment.
    fn read_segment(
        &mut self,
        segment: &Segment,
        header: &SegmentHeader,
        recorded_end: Option<u64>,
        is_oldest: bool,
    ) -> Result<SegmentEnd, Error> {
        if !is_oldest && header.chain != self.chain {
            let reason = "the segment does not continue the previous one";
            return Err(segment.corruption(0, reason).into());
        }
        let mut batches = Batches::new(segment, self.directory_id, header.chain, recorded_end);
        if is_oldest && self.skipped_bytes > 0 {
            batches.skip_corruption(self.skipped_bytes)?;
        }
        let mut last_batch = None;
        for batch in &mut batches {
            let batch = batch?;
            let mut body = decode_body(batch.body.clone()).map_err(|error| {
                InvalidRecord::Value(error).at(segment.file.path(), batch.offset)
            })?;
            if batch.has_format_12 {
                body.mark_format_12();
            }
            self.replay(&batch, body, segment.number, is_oldest)
                .map_err(|reason| segment.corruption(batch.offset, reason))?;
            last_batch = Some(batch);
        }
        self.chain = batches.chain_end();
        let torn = batches.check_end(is_oldest)?;
        Ok(SegmentEnd { last_batch, torn })
    }

    /// Applies the body of a batch, or returns a description of its corruption.
    fn replay(
        &mut self,
        batch: &Batch,
        Body { opening, writes }: Body,
        segment: u64,
        is_oldest: bool,
    ) -> Result<(), String> {
        if opening.is_some() != batch.is_first() {
            return Err("the log state is missing or misplaced".into());
        }
        if let Some(suffix) = &mut self.suffix {
            writes.iter().for_each(|(write, _)| suffix.apply(write));
            return Ok(());
        }
        match opening {
            Some(state) if is_oldest => self.log = state,
            Some(state) if !self.log.matches(&state) => {
                return Err("the log state does not match the previous segments".into());
            }
            _ => {}
        }
        for (write, mut runs) in writes {
            if !self.log.can_apply(&write) {
                return Err("the entries are not contiguous with the preceding ones".into());
            }
            for run in &mut runs {
                run.locate(segment, batch.offset + HEADER_BYTES as u64);
            }
            self.log.apply(&write, &runs);
        }
        Ok(())
    }

    /// Checks that the segments contain every entry after the log's base.
    fn check_log(&self, active: &Segment) -> Result<(), Error> {
        let first = self.log.base.position.index + 1;
        let front = self.log.runs.front();
        let is_covered = front.is_some_and(|run| run.first <= first);
        if self.log.last >= first && !is_covered {
            let reason = format!("entries starting at {first} are missing from the segments");
            return Err(active.corruption(0, reason).into());
        }
        Ok(())
    }
}

/// The end of a segment's valid batches.
struct SegmentEnd {
    last_batch: Option<Batch>,
    torn: Option<Torn>,
}

/// The open segments that the manifest lists.
struct ListedSegments {
    /// The segments that have a header, oldest first.
    used: Vec<(Arc<Segment>, SegmentHeader)>,
    /// The newest segment, if it has no header.
    spare: Option<Arc<Segment>>,
}

fn open_segments(
    dir: Dir<'_>,
    directory_id: u64,
    listed: SegmentList,
) -> Result<ListedSegments, Error> {
    let opened = (listed.first..=listed.last)
        .map(|number| open_segment(dir, directory_id, number))
        .collect::<Result<Vec<_>, _>>()?;
    let mut used = Vec::new();
    let mut spare = None;
    for (segment, header) in opened {
        match header {
            Some(header) => used.push((segment, header)),
            None if segment.number == listed.last => spare = Some(segment),
            // A later segment proves that this header was synced.
            None => {
                let reason = "the header is missing, but a later segment exists";
                return Err(segment.corruption(0, reason).into());
            }
        }
    }
    Ok(ListedSegments { used, spare })
}

/// Opens a listed segment and reads its header, which is `None` if the segment is unused.
fn open_segment(
    dir: Dir<'_>,
    directory_id: u64,
    number: u64,
) -> Result<(Arc<Segment>, Option<SegmentHeader>), Error> {
    let name = segment_name(number);
    let Some(file) = if_exists(dir.open_file(&name))? else {
        let manifest = dir.join(manifest::NAME);
        let reason = format!("the segment is missing, but {} lists it", manifest.display());
        return Err(Corruption::new(dir.join(&name), 0, reason).into());
    };
    let bytes = file.length()?;
    let header = read_header(&file, number, directory_id)?;
    let segment = Arc::new(Segment { number, file, bytes });
    Ok((segment, header))
}

/// Returns `None` for zeros, stale data in a recycled file, or a torn or corrupt header.
pub(crate) fn read_header(
    file: &File,
    number: u64,
    directory_id: u64,
) -> Result<Option<SegmentHeader>, Error> {
    let bytes = file.read_vec(0, HEADER_BYTES)?;
    let header = unless_corrupt(SegmentHeader::read(&bytes, file.path(), 0))?;
    Ok(header.filter(|header| header.directory_id == directory_id && header.segment == number))
}

/// Returns an error if a segment's file is shorter than the `recorded` length. A crash cannot
/// shorten the file, because it is allocated and synced before the manifest lists it.
pub(crate) fn check_length(
    segment: &Segment,
    length: u64,
    recorded: u64,
) -> Result<(), Corruption> {
    if length < recorded {
        let reason = format!("the file was truncated; expected at least {recorded} bytes");
        return Err(segment.corruption(length, reason));
    }
    Ok(())
}

/// Rejects a log whose valid batches `end` before the last `checkpoint`.
fn check_checkpoint(dir: Dir<'_>, end: LogOffset, checkpoint: LogOffset) -> Result<(), Corruption> {
    let Some(offset) = loss_before_checkpoint(end, checkpoint) else {
        return Ok(());
    };
    let file = dir.join(&segment_name(checkpoint.segment));
    let synced = checkpoint.offset;
    let reason = format!("valid data ends here, but the file was synced up to byte {synced}");
    Err(Corruption::new(file, offset, reason))
}
