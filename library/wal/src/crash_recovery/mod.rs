//! Crash recovery: scans the segments at startup, truncates a torn write at the end of the log, and
//! rejects corruption.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::Identity;

use crate::body::{Body, decode_body};
use crate::error::{Corruption, Error, unless_corrupt};
use crate::fs::{Dir, File, IoError, if_exists};
use crate::log_state::LogState;
use crate::manifest::{self, LogOffset, SegmentList};
use crate::record::Record;
use crate::segment::{
    ALIGNMENT, BatchHeader, Chain, HEADER_BYTES, Segment, SegmentHeader, segment_name,
};
use crate::suffix::Suffix;

const WINDOW_BYTES: u64 = 1 << 20;
/// The offset of a segment's first batch.
const FIRST_BATCH: u64 = HEADER_BYTES as u64;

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
        write!(
            f,
            "truncated a torn write at byte {offset} of {file}; it was never acknowledged"
        )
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

/// The end of a segment's valid batches.
struct End {
    offset: u64,
    /// The location and the identity of the last one.
    newest: Option<(Range<u64>, Identity)>,
    torn: bool,
}

pub(crate) fn recover(
    dir: Dir<'_>,
    directory_id: u64,
    listed: SegmentList,
) -> Result<ScanResult, Error> {
    read_segments(dir, listed, &mut Scan::new(directory_id))
}

/// Returns the log up to the first corruption. An I/O error is not treated as corruption,
/// because the rest of the log may be intact.
pub(crate) fn readable_part(
    dir: Dir<'_>,
    directory_id: u64,
    listed: SegmentList,
) -> Result<LogState, Error> {
    let mut scan = Scan::new(directory_id);
    let found = unless_corrupt(read_segments(dir, listed, &mut scan))?;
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
    let start = LogOffset {
        segment: listed.first,
        offset: 0,
    };
    let mut from = start;
    while from.segment <= listed.last {
        let mut scan = Scan {
            skipped_bytes: from.offset,
            suffix: Some(empty.clone()),
            ..Scan::new(directory_id)
        };
        let rest = SegmentList {
            first: from.segment,
            ..listed
        };
        let Corruption { file, offset, .. } = match read_segments(dir, rest, &mut scan) {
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
            LogOffset {
                offset: offset + 1,
                ..found
            }
        } else {
            LogOffset {
                segment: segment + 1,
                offset: 0,
            }
        };
    }
    Ok(None)
}

fn read_segments(dir: Dir<'_>, listed: SegmentList, scan: &mut Scan) -> Result<ScanResult, Error> {
    let mut opened = Vec::new();
    for number in listed.first..=listed.last {
        opened.push(open_segment(dir, scan.directory_id, number)?);
    }
    // Only the newest segment may be preallocated and unused.
    let (newest, used) = match opened.pop() {
        Some((newest, None)) => (Some(newest), opened),
        Some(last) => {
            opened.push(last);
            (None, opened)
        }
        None => unreachable!("the manifest lists at least one segment"),
    };
    let used = require_headers(used)?;
    let mut held = Vec::new();
    let mut end = None;
    let mut spare = newest;
    let mut torn = None;
    let mut must_roll = false;
    for (place, (segment, header)) in used.iter().enumerate() {
        let stop = used.get(place + 1).map(|(_, next)| next.previous_end);
        let found = scan.segment(segment, header, stop, place == 0)?;
        torn = found.torn.then(|| Torn {
            file: segment.file.path().to_path_buf(),
            offset: found.offset,
        });
        must_roll = found.torn;
        // A segment is only preallocated after the first write to its predecessor is synced.
        if found.newest.is_none() && (stop.is_some() || spare.is_some()) {
            let what = "the segment is empty, but a later segment exists";
            return Err(segment.corruption(0, what).into());
        }
        let Some(newest) = found.newest else {
            // The segment's first write is torn, so the segment counts as unused.
            spare = Some(segment.clone());
            must_roll = true;
            break;
        };
        held.push(segment.clone());
        end = Some(newest);
    }
    let (Some(active), Some((newest_batch, identity))) = (held.last().cloned(), end) else {
        let file = dir.join(&segment_name(listed.first));
        return Err(Corruption::new(file, 0, "the first segment of the log is empty").into());
    };
    if let (Some(spare), None) = (&spare, &torn) {
        torn = scan.check_unused_segment(spare)?;
        must_roll |= torn.is_some();
    }
    // Check the length of the last used segment separately, because there is no later segment
    // header that would reveal a truncation.
    if let Some((segment, header)) = used.last() {
        check_length(segment, segment.bytes, header.bytes)?;
    }
    if let Some(spare) = &spare {
        check_length(spare, spare.bytes, listed.last_bytes)?;
    }
    check_synced(dir, listed.synced, &active, newest_batch.end)?;
    scan.check_log(&active)?;
    Ok(ScanResult {
        identity,
        log: std::mem::take(&mut scan.log),
        segments: held.into_iter().map(|held| (held.number, held)).collect(),
        active,
        end: newest_batch.end,
        chain: scan.chain,
        newest_batch,
        must_roll,
        torn,
        spare,
    })
}

/// Returns an error if a segment's file is shorter than the `recorded` length. A crash cannot
/// shorten the file, because it is allocated and synced before the manifest lists it.
pub(crate) fn check_length(
    segment: &Segment,
    length: u64,
    recorded: u64,
) -> Result<(), Corruption> {
    if length < recorded {
        let what = format!("the file was truncated; expected at least {recorded} bytes");
        return Err(segment.corruption(length, what));
    }
    Ok(())
}

/// Rejects a log whose valid batches end before the last checkpoint.
fn check_synced(
    dir: Dir<'_>,
    synced: LogOffset,
    active: &Segment,
    end: u64,
) -> Result<(), Corruption> {
    let found = LogOffset {
        segment: active.number,
        offset: end,
    };
    if found < synced {
        let offset = if found.segment == synced.segment {
            end
        } else {
            0
        };
        let what = format!(
            "valid data ends here, but the file was synced up to byte {}",
            synced.offset
        );
        return Err(Corruption::new(
            dir.join(&segment_name(synced.segment)),
            offset,
            what,
        ));
    }
    Ok(())
}

type Opened = (Arc<Segment>, Option<SegmentHeader>);

/// Checks that every segment in `opened` has a header. Each of these segments is followed by a
/// later segment, which proves that its header was synced.
fn require_headers(opened: Vec<Opened>) -> Result<Vec<(Arc<Segment>, SegmentHeader)>, Error> {
    let used = opened.into_iter().map(|(segment, header)| {
        let Some(header) = header else {
            let what = "the header is missing, but a later segment exists";
            return Err(segment.corruption(0, what).into());
        };
        Ok((segment, header))
    });
    used.collect()
}

/// Opens a listed segment and reads its header, which is `None` if the segment is unused.
fn open_segment(dir: Dir<'_>, directory_id: u64, number: u64) -> Result<Opened, Error> {
    let name = segment_name(number);
    let Some(file) = if_exists(dir.open_file(&name))? else {
        let manifest = dir.join(manifest::NAME);
        let what = format!(
            "the segment is missing, but {} lists it",
            manifest.display()
        );
        return Err(Corruption::new(dir.join(&name), 0, what).into());
    };
    let bytes = file.length()?;
    let header = read_header(&file, number, directory_id)?;
    let segment = Arc::new(Segment {
        number,
        file,
        bytes,
    });
    Ok((segment, header))
}

/// Returns `None` for zeros, stale data in a recycled file, or a torn or corrupt header.
pub(crate) fn read_header(
    file: &File,
    number: u64,
    directory_id: u64,
) -> Result<Option<SegmentHeader>, IoError> {
    let header = SegmentHeader::from_record(&file.read_vec(0, HEADER_BYTES)?).ok();
    Ok(header.filter(|header| header.directory_id == directory_id && header.segment == number))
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
        Self {
            directory_id,
            ..Self::default()
        }
    }

    /// Replays a segment's batches. If there is a next segment, `stop` is the end offset that the
    /// next segment records for this segment.
    fn segment(
        &mut self,
        segment: &Segment,
        header: &SegmentHeader,
        stop: Option<u64>,
        oldest: bool,
    ) -> Result<End, Error> {
        if oldest {
            self.chain = header.chain;
        } else if self.chain != header.chain {
            let what = "the segment does not continue the previous one";
            return Err(segment.corruption(0, what).into());
        }
        let mut window = Window::new(segment);
        let mut offset = FIRST_BATCH;
        if oldest && self.skipped_bytes > 0 {
            offset = self.skip_corruption(&mut window)?;
        }
        let mut newest = None;
        let mut torn = false;
        while stop.is_none_or(|stop| offset < stop) {
            let Some((identity, body)) = self.next_batch(&mut window, offset)? else {
                torn = self.is_torn(&mut window, offset, stop.is_some(), oldest)?;
                break;
            };
            let end = offset + (HEADER_BYTES + body.len()).next_multiple_of(ALIGNMENT) as u64;
            self.replay(body, segment.number, offset, oldest)
                .map_err(|what| segment.corruption(offset, what))?;
            // The first batch was written together with the segment header.
            let start = if offset == FIRST_BATCH { 0 } else { offset };
            newest = Some((start..end, identity));
            offset = end;
        }
        Ok(End {
            offset,
            newest,
            torn,
        })
    }

    /// Continues the chain at the first batch after the corrupt part, and returns its offset.
    fn skip_corruption(&mut self, window: &mut Window<'_>) -> Result<u64, Error> {
        let from = self.skipped_bytes.next_multiple_of(ALIGNMENT as u64);
        let Some((offset, batch)) = self.later_batch(window, from)? else {
            return Err(window
                .segment
                .corruption(0, "no intact batch follows")
                .into());
        };
        self.chain = batch.chain;
        Ok(offset)
    }

    /// Returns the batch header in `bytes` if it is intact and belongs to `segment`.
    fn batch_header(&self, bytes: &[u8], segment: &Segment) -> Option<BatchHeader> {
        let header = BatchHeader::from_record(bytes).ok()?;
        let is_own = header.identity.directory_id == self.directory_id;
        (is_own && header.segment == segment.number).then_some(header)
    }

    /// Adds the batch at `offset` to the chain and returns its identity and body, if it is intact
    /// and continues the chain.
    fn next_batch(
        &mut self,
        window: &mut Window<'_>,
        offset: u64,
    ) -> Result<Option<(Identity, Bytes)>, Error> {
        let segment = window.segment;
        let header = self.batch_header(window.header_at(offset)?, segment);
        let Some(header) = header.filter(|header| header.chain == self.chain) else {
            return Ok(None);
        };
        let body = window.at(offset + HEADER_BYTES as u64, u64::from(header.length))?;
        let chain = self.chain.extended(body);
        if body.len() != header.length as usize || chain.checksum != header.checksum {
            return Ok(None);
        }
        self.chain = chain;
        Ok(Some((header.identity, Bytes::copy_from_slice(body))))
    }

    /// Classifies the bytes at `offset`, which do not continue the chain of batches. Returns a
    /// corruption error if there is evidence that the bytes were synced. Otherwise, returns `true`
    /// for a torn write and `false` for unused space.
    fn is_torn(
        &self,
        window: &mut Window<'_>,
        offset: u64,
        followed: bool,
        oldest: bool,
    ) -> Result<bool, Error> {
        let path = window.segment.file.path();
        if followed {
            let what = "the batch is invalid, but was synced before the next segment was started";
            return Err(Corruption::new(path, offset, what).into());
        }
        if oldest && offset == FIRST_BATCH {
            let what = "the first batch is invalid, but was synced when the log was created";
            return Err(Corruption::new(path, offset, what).into());
        }
        if let Some((later_batch, _)) = self.later_batch(window, offset + ALIGNMENT as u64)? {
            let path = window.segment.file.path();
            let what = format!(
                "the batch is invalid, but was synced before the batch at byte {later_batch}"
            );
            return Err(Corruption::new(path, offset, what).into());
        }
        let segment = window.segment;
        let bytes = window.header_at(offset)?;
        // An intact header of another segment is stale data in a recycled file.
        let is_stale =
            BatchHeader::from_record(bytes).is_ok() && self.batch_header(bytes, segment).is_none();
        Ok(bytes.starts_with(BatchHeader::KIND) && !is_stale)
    }

    /// Searches the rest of the segment for a later batch, whose header proves that all earlier
    /// batches were synced.
    fn later_batch(
        &self,
        window: &mut Window<'_>,
        from: u64,
    ) -> Result<Option<(u64, BatchHeader)>, Error> {
        let segment = window.segment;
        let mut offset = from;
        while offset + HEADER_BYTES as u64 <= segment.bytes {
            let bytes = window.at(offset, WINDOW_BYTES)?;
            let places = bytes.windows(HEADER_BYTES).step_by(ALIGNMENT);
            let count = places.len();
            for (place, bytes) in places.enumerate() {
                let header = self.batch_header(bytes, segment);
                if let Some(header) = header.filter(|later| later.chain.next > self.chain.next) {
                    return Ok(Some((offset + (place * ALIGNMENT) as u64, header)));
                }
            }
            offset += (count.max(1) * ALIGNMENT) as u64;
        }
        Ok(None)
    }

    /// Checks a segment that is listed in the manifest and appears to be unused. If the segment
    /// nevertheless contains a batch after its start, then the segment was used and its start is
    /// corrupt.
    fn check_unused_segment(&self, segment: &Segment) -> Result<Option<Torn>, Error> {
        let mut window = Window::new(segment);
        if let Some((later_batch, _)) = self.later_batch(&mut window, FIRST_BATCH)? {
            let what = format!(
                "the start of the segment is invalid, but was synced before the batch at byte \
                 {later_batch}"
            );
            return Err(segment.corruption(0, what).into());
        }
        let first = self.batch_header(window.header_at(FIRST_BATCH)?, segment);
        Ok(first.map(|_| Torn {
            file: segment.file.path().to_path_buf(),
            offset: 0,
        }))
    }

    /// Applies the body of the batch at `offset`, or returns a description of its corruption.
    fn replay(
        &mut self,
        body: Bytes,
        segment: u64,
        offset: u64,
        oldest: bool,
    ) -> Result<(), String> {
        let Body { opening, writes } =
            decode_body(body).map_err(|error| format!("invalid batch: {error}"))?;
        if opening.is_some() != (offset == FIRST_BATCH) {
            return Err("the log state is missing or misplaced".into());
        }
        if let Some(suffix) = &mut self.suffix {
            writes.iter().for_each(|(write, _)| suffix.apply(write));
            return Ok(());
        }
        match opening {
            Some(state) if oldest => self.log = state,
            Some(state) if !self.log.agrees(&state) => {
                return Err("the log state does not match the previous segments".into());
            }
            _ => {}
        }
        for (write, mut runs) in writes {
            if !self.log.can_apply(&write) {
                return Err("the entries are not contiguous with the preceding ones".into());
            }
            for run in &mut runs {
                run.locate(segment, offset + HEADER_BYTES as u64);
            }
            self.log.apply(&write, &runs);
        }
        Ok(())
    }

    /// Checks that the segments contain every entry after the log's base.
    fn check_log(&self, active: &Segment) -> Result<(), Error> {
        let first = self.log.base.position.index + 1;
        let front = self.log.runs.front();
        let held = front.is_some_and(|run| run.first <= first);
        if self.log.last >= first && !held {
            let what = format!("entries starting at {first} are missing from the segments");
            return Err(active.corruption(0, what).into());
        }
        Ok(())
    }
}

/// A sliding read buffer over a segment.
struct Window<'a> {
    segment: &'a Segment,
    begin: u64,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    fn new(segment: &'a Segment) -> Self {
        Self {
            segment,
            begin: 0,
            bytes: Vec::new(),
        }
    }

    fn header_at(&mut self, offset: u64) -> Result<&[u8], Error> {
        self.at(offset, HEADER_BYTES as u64)
    }

    /// Returns `length` bytes at `offset`, or fewer at the end of the file. The allocation never
    /// exceeds the file's length.
    fn at(&mut self, offset: u64, length: u64) -> Result<&[u8], Error> {
        let offset = offset.min(self.segment.bytes);
        let end = (offset + length).min(self.segment.bytes);
        if offset < self.begin || end > self.begin + self.bytes.len() as u64 {
            let wanted = length.max(WINDOW_BYTES).min(self.segment.bytes - offset);
            self.bytes.resize(wanted as usize, 0);
            let filled = self.segment.file.read_at(&mut self.bytes, offset)?;
            self.bytes.truncate(filled);
            self.begin = offset;
        }
        let held = self.bytes.len();
        let from = ((offset - self.begin) as usize).min(held);
        let to = ((end - self.begin) as usize).min(held);
        Ok(&self.bytes[from..to])
    }
}
