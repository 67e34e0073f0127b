//! The decision between a torn write and corruption, as pure functions.
//!
//! A torn write and a corrupt batch look the same. They differ only in whether the bytes were ever
//! synced, so invalid bytes are corrupt if and only if something else proves that they were. See
//! "Torn or corrupt" in `FORMAT.md`.

use std::fmt;

use crate::manifest::LogOffset;

/// The facts about an offset at which the chain of batches does not continue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence {
    pub(super) location: Location,
    /// The offset of an intact header of a later batch in the same segment.
    pub(super) later_batch: Option<u64>,
    pub(super) header: Header,
}

/// The location of the offset in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// Before the end that the next segment's header records.
    BeforeRecordedEnd,
    /// At the first batch of the oldest segment.
    StartOfLog,
    /// Anywhere else in the newest segment that has a header.
    Tail,
    /// At the first batch of a segment that appears to be unused.
    Spare,
}

/// The bytes at the offset, interpreted as a batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Header {
    /// The magic number is missing.
    Absent,
    /// The magic number is present, but the rest is invalid.
    Invalid,
    /// An intact header of another segment, which is stale data in a recycled file.
    Stale,
    /// An intact header of this segment, whose body or chain does not match.
    Intact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No write has reached the offset.
    Unused,
    /// A write was interrupted, and never acknowledged.
    Torn,
    /// Synced data was lost.
    Corrupt(Proof),
}

/// The proof that invalid bytes were synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    NextSegment,
    LogCreated,
    /// A batch is only written after its predecessor is synced, and one starts at this offset.
    LaterBatch(u64),
    /// Likewise, in a segment whose start is invalid.
    BatchInSpare(u64),
}

impl Evidence {
    pub(super) fn verdict(self) -> Verdict {
        match (self.location, self.later_batch, self.header) {
            (Location::BeforeRecordedEnd, ..) => Verdict::Corrupt(Proof::NextSegment),
            (Location::StartOfLog, ..) => Verdict::Corrupt(Proof::LogCreated),
            (Location::Tail, Some(offset), _) => Verdict::Corrupt(Proof::LaterBatch(offset)),
            (Location::Tail, None, Header::Intact | Header::Invalid) => Verdict::Torn,
            (Location::Tail, None, Header::Absent | Header::Stale) => Verdict::Unused,
            (Location::Spare, Some(offset), _) => Verdict::Corrupt(Proof::BatchInSpare(offset)),
            (Location::Spare, None, Header::Intact) => Verdict::Torn,
            (Location::Spare, None, _) => Verdict::Unused,
        }
    }

    /// Returns whether further facts cannot change the verdict.
    pub(super) fn is_conclusive(self) -> bool {
        matches!(self.verdict(), Verdict::Corrupt(_))
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NextSegment => f.write_str(
                "the batch is invalid, but was synced before the next segment was started",
            ),
            Self::LogCreated => {
                f.write_str("the first batch is invalid, but was synced when the log was created")
            }
            Self::LaterBatch(offset) => {
                write!(f, "the batch is invalid, but was synced before the batch at byte {offset}")
            }
            Self::BatchInSpare(offset) => write!(
                f,
                "the start of the segment is invalid, but was synced before the batch at byte \
                 {offset}"
            ),
        }
    }
}

/// Returns the start of the lost data in the checkpoint's segment, if the valid batches `end`
/// before the last `checkpoint`. The log is then corrupt, even if its end looks torn or unused.
pub(super) fn loss_before_checkpoint(end: LogOffset, checkpoint: LogOffset) -> Option<u64> {
    if end >= checkpoint {
        None
    } else if end.segment == checkpoint.segment {
        Some(end.offset)
    } else {
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::Header::{Absent, Intact, Invalid, Stale};
    use super::Location::{BeforeRecordedEnd, Spare, StartOfLog, Tail};
    use super::Proof::{BatchInSpare, LaterBatch, LogCreated, NextSegment};
    use super::Verdict::{Corrupt, Torn, Unused};
    use super::*;

    #[test]
    fn invalid_bytes_are_corrupt_only_with_proof_of_a_sync() {
        const ANY: &[Header] = &[Absent, Invalid, Stale, Intact];
        let table: [(Location, Option<u64>, &[Header], Verdict); 10] = [
            (BeforeRecordedEnd, None, ANY, Corrupt(NextSegment)),
            (BeforeRecordedEnd, Some(512), ANY, Corrupt(NextSegment)),
            (StartOfLog, None, ANY, Corrupt(LogCreated)),
            (StartOfLog, Some(512), ANY, Corrupt(LogCreated)),
            (Tail, Some(512), ANY, Corrupt(LaterBatch(512))),
            (Tail, None, &[Invalid, Intact], Torn),
            (Tail, None, &[Absent, Stale], Unused),
            (Spare, Some(512), ANY, Corrupt(BatchInSpare(512))),
            (Spare, None, &[Intact], Torn),
            (Spare, None, &[Absent, Invalid, Stale], Unused),
        ];
        for (location, later_batch, headers, expected) in table {
            for &header in headers {
                let evidence = Evidence { location, later_batch, header };
                assert_eq!(evidence.verdict(), expected, "{evidence:?}");
            }
        }
    }

    #[test]
    fn log_must_reach_its_checkpoint() {
        let at = |segment, offset| LogOffset { segment, offset };
        let checkpoint = at(5, 512);
        for (end, expected) in [
            (at(4, 1024), Some(0)),
            (at(5, 496), Some(496)),
            (at(5, 512), None),
            (at(5, 528), None),
            (at(6, 208), None),
        ] {
            assert_eq!(loss_before_checkpoint(end, checkpoint), expected, "{end:?}");
        }
    }
}
