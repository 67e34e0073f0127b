//! Crash recovery: scans the segments at startup, truncates a torn write at the end of the log, and
//! rejects corruption.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::body::{BadRecord, Record, decode_record};
use crate::disk::Disk;
use crate::error::{Corruption, OpenError, unless_corrupt};
use crate::identity::other_format;
use crate::log_state::{LogState, Run};
use crate::manifest::{LogOffset, SegmentList};
use crate::segment::{
    ALIGNMENT, BATCH_HEADER_BYTES, BatchHeader, Chain, HeaderState, SEGMENT_HEADER_BYTES, Segment,
    SegmentHeader, batch_bytes, segment_identity, segment_path,
};
use crate::suffix::Suffix;

const WINDOW_BYTES: u64 = 1 << 20;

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
    pub(crate) log: LogState,
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    /// The newest segment that holds a valid batch.
    pub(crate) active: Arc<Segment>,
    /// The end of its valid batches.
    pub(crate) end: u64,
    pub(crate) chain: Chain,
    /// The newest batch, if any. It may not have been synced.
    pub(crate) newest_batch: Option<std::ops::Range<u64>>,
    /// Whether the next batch must start a new segment, because a torn write follows `end`.
    pub(crate) must_roll: bool,
    pub(crate) torn: Option<Torn>,
    /// The preallocated segment that is still unused.
    pub(crate) spare: Option<Arc<Segment>>,
}

/// The end of a segment's valid batches.
struct End {
    offset: u64,
    newest: Option<std::ops::Range<u64>>,
    torn: bool,
}

pub(crate) fn recover(
    disk: &dyn Disk,
    dir: &Path,
    directory_id: u64,
    listed: SegmentList,
) -> Result<ScanResult, OpenError> {
    read_segments(disk, dir, listed, &mut Scan::new(directory_id))
}

/// Returns the log up to the first corruption. An I/O error is not treated as corruption,
/// because the rest of the log may be intact.
pub(crate) fn readable_part(
    disk: &dyn Disk,
    dir: &Path,
    directory_id: u64,
    listed: SegmentList,
) -> Result<LogState, OpenError> {
    let mut scan = Scan::new(directory_id);
    let found = unless_corrupt(read_segments(disk, dir, listed, &mut scan))?;
    Ok(found.map_or(scan.log, |found| found.log))
}

/// Replays the records that follow the last corruption into a copy of `empty`. The end of the log
/// is checked as in [`recover`]. Returns `None` if the log is intact, or if its end is not.
pub(crate) fn intact_suffix(
    disk: &dyn Disk,
    dir: &Path,
    directory_id: u64,
    listed: SegmentList,
    empty: &Suffix,
) -> Result<Option<Suffix>, OpenError> {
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
        let Corruption { file, offset, .. } = match read_segments(disk, dir, rest, &mut scan) {
            Ok(_) => return Ok(scan.suffix.filter(|_| from != start)),
            Err(OpenError::Corrupt(corruption)) => corruption,
            Err(error) => return Err(error),
        };
        let segment = (from.segment..=listed.last).find(|it| segment_path(dir, *it) == file);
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

fn read_segments(
    disk: &dyn Disk,
    dir: &Path,
    listed: SegmentList,
    scan: &mut Scan,
) -> Result<ScanResult, OpenError> {
    let mut opened = Vec::new();
    for number in listed.first..=listed.last {
        opened.push(open_segment(disk, dir, scan.directory_id, number)?);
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
    let (mut held, mut end, mut spare, mut torn) = (Vec::new(), None, newest, None);
    let mut must_roll = false;
    for (place, (segment, header)) in used.iter().enumerate() {
        let stop = used.get(place + 1).map(|(_, next)| next.previous_end);
        let found = scan.segment(segment, header, stop, place == 0)?;
        torn = found.torn.then(|| Torn {
            file: segment.path.clone(),
            offset: found.offset,
        });
        must_roll = found.torn;
        // A segment is only preallocated after the first write to its predecessor is synced.
        if found.newest.is_none() && (stop.is_some() || spare.is_some()) {
            let what = "the segment is empty, but a later segment exists";
            return Err(Corruption::new(&segment.path, 0, what).into());
        }
        if found.newest.is_none() {
            // The segment's first write is torn, so the segment counts as unused.
            spare = Some(segment.clone());
            must_roll = true;
            break;
        }
        held.push(segment.clone());
        end = Some(found);
    }
    let (Some(active), Some(end)) = (held.last().cloned(), end) else {
        let file = segment_path(dir, listed.first);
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
    check_synced(dir, listed.synced, &active, end.offset)?;
    scan.check_log(&active)?;
    Ok(ScanResult {
        log: std::mem::take(&mut scan.log),
        segments: held.into_iter().map(|held| (held.number, held)).collect(),
        active,
        end: end.offset,
        chain: scan.chain,
        newest_batch: end.newest,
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
        return Err(Corruption::new(&segment.path, length, what));
    }
    Ok(())
}

/// Rejects a log whose valid batches end before the last checkpoint.
fn check_synced(
    dir: &Path,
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
            segment_path(dir, synced.segment),
            offset,
            what,
        ));
    }
    Ok(())
}

type Opened = (Arc<Segment>, Option<SegmentHeader>);

/// Checks that every segment in `opened` has a header. Each of these segments is followed by a
/// later segment, which proves that its header was synced.
fn require_headers(opened: Vec<Opened>) -> Result<Vec<(Arc<Segment>, SegmentHeader)>, OpenError> {
    let used = opened.into_iter().map(|(segment, header)| {
        let Some(header) = header else {
            let what = "the header is missing, but a later segment exists";
            return Err(Corruption::new(&segment.path, 0, what).into());
        };
        Ok((segment, header))
    });
    used.collect()
}

/// Opens a listed segment and reads its header, which is `None` if the segment is unused.
fn open_segment(
    disk: &dyn Disk,
    dir: &Path,
    directory_id: u64,
    number: u64,
) -> Result<Opened, OpenError> {
    let path = segment_path(dir, number);
    let file = match disk.open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let what = format!(
                "the segment is missing, but {} lists it",
                dir.join("manifest").display()
            );
            return Err(Corruption::new(path, 0, what).into());
        }
        other => other.map_err(|error| OpenError::io(&path, error))?,
    };
    let bytes = file.length().map_err(|error| OpenError::io(&path, error))?;
    let segment = Arc::new(Segment {
        number,
        path,
        file,
        bytes,
    });
    let header = read_header(&segment, directory_id)?;
    Ok((segment, header))
}

pub(crate) fn read_header(
    segment: &Segment,
    directory_id: u64,
) -> Result<Option<SegmentHeader>, OpenError> {
    let mut header = [0; SEGMENT_HEADER_BYTES];
    let filled = segment
        .file
        .read_at(&mut header, 0)
        .map_err(|error| OpenError::io(&segment.path, error))?;
    let identity = segment_identity(directory_id, segment.number);
    match SegmentHeader::parse(&header[..filled], identity) {
        HeaderState::InUse(header) => Ok(Some(header)),
        HeaderState::Unused => Ok(None),
        HeaderState::Newer(version) => Err(other_format(&segment.path, version)),
    }
}

/// The state of a scan along the chain of batches.
struct Scan {
    log: LogState,
    chain: Chain,
    directory_id: u64,
    /// The length of the corrupt part at the start of the oldest segment.
    skipped_bytes: u64,
    /// Receives the records instead of `log`, if the scan may start after a corruption.
    suffix: Option<Suffix>,
}

impl Scan {
    fn new(directory_id: u64) -> Self {
        Self {
            log: LogState::default(),
            chain: Chain {
                next: 0,
                checksum: 0,
            },
            directory_id,
            skipped_bytes: 0,
            suffix: None,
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
    ) -> Result<End, OpenError> {
        if oldest {
            self.chain = header.chain;
        } else if self.chain != header.chain {
            let what = "the segment does not continue the previous one";
            return Err(Corruption::new(&segment.path, 0, what).into());
        }
        let identity = segment_identity(self.directory_id, segment.number);
        let mut window = Window::new(segment);
        let mut offset = SEGMENT_HEADER_BYTES as u64;
        if oldest && self.skipped_bytes > 0 {
            offset = self.skip_corruption(&mut window, identity)?;
        }
        let mut newest = None;
        while stop.is_none_or(|stop| offset < stop) {
            let Some((header, body)) = self.batch_at(&mut window, identity, offset)? else {
                let torn = self.is_torn(&mut window, identity, offset, stop.is_some(), oldest)?;
                return Ok(End {
                    offset,
                    newest,
                    torn,
                });
            };
            let first = offset == SEGMENT_HEADER_BYTES as u64;
            if header.opening != first {
                let what = "the log state record is missing or misplaced";
                return Err(Corruption::new(&segment.path, offset, what).into());
            }
            let end = offset + batch_bytes(body.len()) as u64;
            newest = Some(if first { 0 } else { offset }..end);
            let place = BatchLocation {
                segment,
                body: offset + BATCH_HEADER_BYTES as u64,
                oldest,
            };
            self.replay(body, &place)?;
            self.chain = Chain {
                next: header.number + 1,
                checksum: header.checksum,
            };
            offset = end;
        }
        Ok(End {
            offset,
            newest,
            torn: false,
        })
    }

    /// Continues the chain at the first batch after the corrupt part, and returns its offset.
    fn skip_corruption(
        &mut self,
        window: &mut Window<'_>,
        identity: u64,
    ) -> Result<u64, OpenError> {
        let from = self.skipped_bytes.next_multiple_of(ALIGNMENT as u64);
        let Some((offset, batch)) = self.later_batch(window, identity, from)? else {
            return Err(Corruption::new(&window.segment.path, 0, "no intact batch follows").into());
        };
        self.chain = Chain {
            next: batch.number,
            checksum: batch.previous,
        };
        Ok(offset)
    }

    /// Returns the batch at `offset` if it is intact and continues the chain.
    fn batch_at(
        &self,
        window: &mut Window<'_>,
        identity: u64,
        offset: u64,
    ) -> Result<Option<(BatchHeader, Bytes)>, OpenError> {
        let header = BatchHeader::parse(window.at(offset, BATCH_HEADER_BYTES as u64)?, identity);
        let Some(header) = header else {
            return Ok(None);
        };
        let body = offset + BATCH_HEADER_BYTES as u64;
        let continues = header.number == self.chain.next && header.previous == self.chain.checksum;
        // Reject a length beyond the end of the file before allocating for it.
        if !continues || body + u64::from(header.length) > window.segment.bytes {
            return Ok(None);
        }
        let bytes = window.at(body, u64::from(header.length))?;
        let whole =
            bytes.len() == header.length as usize && crc32c::crc32c(bytes) == header.body_checksum;
        Ok(whole.then(|| (header, Bytes::copy_from_slice(bytes))))
    }

    /// Classifies the bytes at `offset`, which do not continue the chain of batches. Returns a
    /// corruption error if there is evidence that the bytes were synced. Otherwise, returns `true`
    /// for a torn write and `false` for unused space.
    fn is_torn(
        &self,
        window: &mut Window<'_>,
        identity: u64,
        offset: u64,
        followed: bool,
        oldest: bool,
    ) -> Result<bool, OpenError> {
        let path = &window.segment.path;
        if followed {
            let what = "the batch is invalid, but was synced before the next segment was started";
            return Err(Corruption::new(path, offset, what).into());
        }
        if oldest && offset == SEGMENT_HEADER_BYTES as u64 {
            let what = "the first batch is invalid, but was synced when the log was created";
            return Err(Corruption::new(path, offset, what).into());
        }
        if let Some((later_batch, _)) =
            self.later_batch(window, identity, offset + ALIGNMENT as u64)?
        {
            let path = &window.segment.path;
            let what = format!(
                "the batch is invalid, but was synced before the batch at byte {later_batch}"
            );
            return Err(Corruption::new(path, offset, what).into());
        }
        let bytes = window.at(offset, BATCH_HEADER_BYTES as u64)?;
        Ok(BatchHeader::looks_like_torn_batch(bytes, identity))
    }

    /// Searches the rest of the segment for a later batch, whose header proves that all earlier
    /// batches were synced.
    fn later_batch(
        &self,
        window: &mut Window<'_>,
        identity: u64,
        from: u64,
    ) -> Result<Option<(u64, BatchHeader)>, OpenError> {
        let header_bytes = BATCH_HEADER_BYTES as u64;
        let mut offset = from;
        while offset + header_bytes <= window.segment.bytes {
            let bytes = window.at(offset, WINDOW_BYTES)?;
            let places =
                (0..(bytes.len() + 1).saturating_sub(BATCH_HEADER_BYTES)).step_by(ALIGNMENT);
            let count = places.len();
            for place in places {
                let header = BatchHeader::parse(&bytes[place..], identity);
                if let Some(header) = header.filter(|it| it.number > self.chain.next) {
                    return Ok(Some((offset + place as u64, header)));
                }
            }
            offset += (count.max(1) * ALIGNMENT) as u64;
        }
        Ok(None)
    }

    /// Checks a segment that is listed in the manifest and appears to be unused. If the segment
    /// nevertheless contains a batch after its start, then the segment was used and its start is
    /// corrupt.
    fn check_unused_segment(&self, segment: &Segment) -> Result<Option<Torn>, OpenError> {
        let identity = segment_identity(self.directory_id, segment.number);
        let mut window = Window::new(segment);
        let first = SEGMENT_HEADER_BYTES as u64;
        if let Some((later_batch, _)) = self.later_batch(&mut window, identity, first)? {
            let what = format!(
                "the start of the segment is invalid, but was synced before the batch at byte \
                 {later_batch}"
            );
            return Err(Corruption::new(&segment.path, 0, what).into());
        }
        let bytes = window.at(first, BATCH_HEADER_BYTES as u64)?;
        // A batch header from another segment is stale data in a recycled file.
        Ok(BatchHeader::names_segment(bytes, identity).then(|| Torn {
            file: segment.path.clone(),
            offset: 0,
        }))
    }

    fn replay(&mut self, mut body: Bytes, place: &BatchLocation<'_>) -> Result<(), OpenError> {
        let total = body.len();
        while !body.is_empty() {
            let offset = place.body + (total - body.len()) as u64;
            let corrupt = |what: String| Corruption::new(&place.segment.path, offset, what);
            let record = decode_record(&mut body, total).map_err(|bad| match bad {
                BadRecord::Decode(error) => corrupt(format!("invalid record: {error}")),
                BadRecord::Entry(offset) => Corruption::new(
                    &place.segment.path,
                    place.body + offset,
                    "an entry does not match its checksum",
                ),
            })?;
            self.apply(record, place)
                .map_err(|what| corrupt(what.to_owned()))?;
        }
        Ok(())
    }

    fn apply(&mut self, record: Record, place: &BatchLocation<'_>) -> Result<(), &'static str> {
        if let Some(suffix) = &mut self.suffix {
            suffix.apply(record);
            return Ok(());
        }
        match record {
            Record::Opening(state) if place.oldest => self.log = state,
            Record::Opening(state) => {
                if !self.log.agrees(&state) {
                    return Err(
                        "the log state at the start of the segment does not match the \
                         previous segments",
                    );
                }
            }
            Record::Write {
                hard_state,
                base,
                entries,
                mut runs,
            } => {
                runs.iter_mut().for_each(|run| place.locate(run));
                if !self.log.can_append_after(base.as_ref(), &entries) {
                    return Err(
                        "the entries in this record are not contiguous with the preceding log \
                         entries",
                    );
                }
                self.log.apply(hard_state, base.as_ref(), &entries, &runs);
            }
        }
        Ok(())
    }

    /// Checks that the segments contain every entry after the log's base.
    fn check_log(&self, active: &Segment) -> Result<(), OpenError> {
        let first = self.log.base.position.index + 1;
        let front = self.log.runs.front();
        let held = front.is_some_and(|run| run.first <= first);
        if self.log.last >= first && !held {
            let what = format!("entries starting at {first} are missing from the segments");
            return Err(Corruption::new(&active.path, 0, what).into());
        }
        Ok(())
    }
}

/// The location of a batch's body.
struct BatchLocation<'a> {
    segment: &'a Segment,
    body: u64,
    oldest: bool,
}

impl BatchLocation<'_> {
    fn locate(&self, run: &mut Run) {
        run.span.segment = self.segment.number;
        run.span.offset += self.body;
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

    /// Returns `length` bytes at `offset`, or fewer at the end of the file. The allocation never
    /// exceeds the file's length.
    fn at(&mut self, offset: u64, length: u64) -> Result<&[u8], OpenError> {
        let offset = offset.min(self.segment.bytes);
        let end = (offset + length).min(self.segment.bytes);
        if offset < self.begin || end > self.begin + self.bytes.len() as u64 {
            let wanted = length.max(WINDOW_BYTES).min(self.segment.bytes - offset);
            self.bytes.resize(wanted as usize, 0);
            let filled = self
                .segment
                .file
                .read_at(&mut self.bytes, offset)
                .map_err(|error| OpenError::io(&self.segment.path, error))?;
            self.bytes.truncate(filled);
            self.begin = offset;
        }
        let held = self.bytes.len();
        let from = ((offset - self.begin) as usize).min(held);
        let to = ((end - self.begin) as usize).min(held);
        Ok(&self.bytes[from..to])
    }
}
